//! `keva keys`.

use std::io::{IsTerminal as _, Write as _, stdout};

use clap::Args;

use crate::client::Client;
use crate::client::listing::{ListedKey, Listing};
use crate::common::config::pattern_hint;
use crate::tools::failure::Failure;
use crate::tools::keys::listing::{Format, print_listing};
use crate::tools::mistakes::force::Force;
use crate::tools::terminal::output::{print, print_json};
use crate::tools::terminal::table::UNKNOWN;

/// The arguments of `keva keys`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct Keys {
    /// List only keys that begin with this prefix; same as --prefix PREFIX
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,

    #[arg(long = "prefix", value_name = "PREFIX", conflicts_with = "prefix", hide = true)]
    same_prefix: Option<String>,

    /// End each key with a NUL byte, for xargs -0; without this option, keys that contain a newline are
    /// skipped and the exit code is 1
    #[arg(short = '0', long)]
    null: bool,

    /// Print only the number of keys
    #[arg(long, conflicts_with_all = ["null", "long", "writers"])]
    count: bool,

    /// Print revision, size in bytes, seconds to live (- if unlimited) and key, separated by tabs
    #[arg(short, long)]
    long: bool,

    /// Print the time of the last write and the writer (- if unknown) before the key, separated by tabs
    #[arg(long)]
    writers: bool,

    /// Print the JSON from GET /v1/storage/keys, with all pages joined into one
    #[arg(long, conflicts_with_all = ["null", "long", "writers"])]
    json: bool,

    #[command(flatten)]
    force: Force,
}

/// The output format that prints a line of text for each key.
struct Lines<'a> {
    options: &'a Keys,
    /// Whether the output is a terminal. Control characters are then replaced, because a key may contain escape
    /// sequences.
    is_terminal: bool,
    /// The number of keys that contain the separator. A script would read each of them as two keys.
    left_out: u64,
}

/// The output format that prints all keys as one JSON object. It has the revision of the first keys, so a watch from
/// there misses no change. After a failure the object stays open, so that a part of the keys cannot be mistaken for all
/// of them.
#[derive(Default)]
struct JsonObject {
    has_keys: bool,
}

impl Keys {
    /// Prints the keys with a prefix, or their number.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let prefix = self.same_prefix.as_ref().unwrap_or(&self.prefix);
        self.force.refuse(pattern_hint(prefix))?;
        if self.count {
            return print(&client.call().count(prefix, self.json)?);
        }
        if self.json {
            print_listing(&mut client, Listing::of(prefix), &mut JsonObject::default())?;
            return print(b"],\"next\":null}\n");
        }

        let mut lines = Lines { options: self, is_terminal: stdout().is_terminal(), left_out: 0 };
        print_listing(&mut client, Listing::of(prefix), &mut lines)?;
        let left_out = lines.left_out;
        if left_out == 0 {
            return Ok(());
        }

        let why = if self.null {
            "a NUL byte in them; shells cannot handle them, but GET /v1/storage/keys shows them"
        } else {
            "a newline in them; --null shows them"
        };
        Err(Failure::failed(format!("left out {left_out} keys that have {why}")))
    }
}

impl Format for Lines<'_> {
    fn key(&mut self, fields: &ListedKey, _: &str, out: &mut Vec<u8>) {
        let ListedKey { key, revision, size, ttl, writer, written, .. } = fields;
        let end = if self.options.null { '\0' } else { '\n' };
        if key.contains(end) {
            self.left_out += 1;
            return;
        }

        if self.options.long {
            let ttl = match ttl {
                Some(seconds) => seconds.to_string(),
                None => String::from("-"),
            };
            write!(out, "{revision}\t{size}\t{ttl}\t").expect("writing to memory cannot fail");
        }
        if self.options.writers {
            for cell in [written, writer] {
                let cell = cell.as_deref().unwrap_or(UNKNOWN).replace(char::is_control, "?");
                write!(out, "{cell}\t").expect("writing to memory cannot fail");
            }
        }
        if self.is_terminal {
            out.extend_from_slice(key.replace(char::is_control, "?").as_bytes());
        } else {
            out.extend_from_slice(key.as_bytes());
        }
        out.push(end as u8);
    }

    fn print(&mut self, out: &[u8]) -> Result<(), Failure> {
        print(out)
    }
}

impl Format for JsonObject {
    fn begin(&mut self, revision: u64, out: &mut Vec<u8>) {
        write!(out, "{{\"revision\":{revision},\"keys\":[").expect("writing to memory cannot fail");
    }

    fn key(&mut self, _: &ListedKey, json: &str, out: &mut Vec<u8>) {
        if self.has_keys {
            out.push(b',');
        }
        out.extend_from_slice(json.as_bytes());
        self.has_keys = true;
    }

    fn print(&mut self, out: &[u8]) -> Result<(), Failure> {
        print_json(out)
    }
}
