//! `keva keys`.

use std::io::{IsTerminal as _, Write as _, stdout};

use clap::Args;

use crate::client::Client;
use crate::client::listing::{ListedKey, Listing};
use crate::common::config::pattern_hint;
use crate::tools::failure::Failure;
use crate::tools::keys::listing::{Format, print_listing};
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::spelling::literal_arguments;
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

    /// Show one level: for each folder and key, the number of keys, the bytes of their names and values, and its
    /// name, separated by tabs
    #[arg(long, conflicts_with_all = ["count", "long", "writers", "json"])]
    folders: bool,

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

/// The output format that prints a line for each folder and key of one level. A listing is sorted, so the keys of a
/// folder follow one another.
struct Level<'a> {
    prefix: &'a str,
    lines: Lines<'a>,
    /// The folder or key whose line is not printed yet.
    current: Option<Total>,
}

/// A folder or a key, with its number of keys and their bytes.
struct Total {
    name: String,
    keys: u64,
    bytes: u64,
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
        if literal_arguments() == 0 {
            self.force.refuse(pattern_hint(prefix))?;
        }
        if self.count {
            return print(&client.call().count(prefix, self.json)?);
        }
        if self.json {
            print_listing(&mut client, Listing::of(prefix), &mut JsonObject::default())?;
            return print(b"],\"next\":null}\n");
        }

        let mut lines = Lines { options: self, is_terminal: stdout().is_terminal(), left_out: 0 };
        if self.folders {
            let mut level = Level { prefix, lines, current: None };
            print_listing(&mut client, Listing::of(prefix), &mut level)?;
            let mut last_line = Vec::new();
            level.end_total(&mut last_line);
            print(&last_line)?;
            lines = level.lines;
        } else {
            print_listing(&mut client, Listing::of(prefix), &mut lines)?;
        }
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

impl Lines<'_> {
    /// Names the columns for a user at a terminal. Each heading ends before the same tab stop as its usual values.
    fn write_headings(&self, out: &mut Vec<u8>) {
        let Keys { long, writers, folders, null, .. } = *self.options;
        let columns =
            [(folders, "KEYS\tBYTES\t"), (long, "REV\tBYTES\tTTL\t"), (writers, "WRITTEN\t\t\tWRITER\t")];
        let headings: String =
            columns.into_iter().filter(|(is_shown, _)| *is_shown).map(|(_, text)| text).collect();
        if self.is_terminal && !null && (long || folders) {
            writeln!(out, "{headings}NAME").expect("writing to memory cannot fail");
        }
    }

    fn end(&self) -> char {
        if self.options.null { '\0' } else { '\n' }
    }

    /// Ends a line with the name of a key or a folder.
    fn write_name(&self, name: &str, out: &mut Vec<u8>) {
        if self.is_terminal {
            out.extend_from_slice(name.replace(char::is_control, "?").as_bytes());
        } else {
            out.extend_from_slice(name.as_bytes());
        }
        out.push(self.end() as u8);
    }
}

impl Format for Lines<'_> {
    type Line = ListedKey;

    fn begin(&mut self, _: u64, out: &mut Vec<u8>) {
        self.write_headings(out);
    }

    fn key(&mut self, fields: &ListedKey, _: &str, out: &mut Vec<u8>) {
        let ListedKey { key, revision, size, ttl, writer, written, .. } = fields;
        if key.contains(self.end()) {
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
        self.write_name(key, out);
    }

    fn print(&mut self, out: &[u8]) -> Result<(), Failure> {
        print(out)
    }
}

impl Level<'_> {
    /// Appends the line of the current folder or key.
    fn end_total(&mut self, out: &mut Vec<u8>) {
        let Some(Total { name, keys, bytes }) = self.current.take() else { return };
        if name.contains(self.lines.end()) {
            self.lines.left_out += keys;
            return;
        }
        write!(out, "{keys}\t{bytes}\t").expect("writing to memory cannot fail");
        self.lines.write_name(&name, out);
    }
}

impl Format for Level<'_> {
    type Line = ListedKey;

    fn begin(&mut self, _: u64, out: &mut Vec<u8>) {
        self.lines.write_headings(out);
    }

    fn key(&mut self, fields: &ListedKey, _: &str, out: &mut Vec<u8>) {
        let key = fields.key.as_str();
        let name = match key[self.prefix.len()..].find('/') {
            Some(slash) => &key[..=self.prefix.len() + slash],
            None => key,
        };
        if self.current.as_ref().is_some_and(|total| total.name != name) {
            self.end_total(out);
        }

        let total = self.current.get_or_insert_with(|| Total { name: name.to_owned(), keys: 0, bytes: 0 });
        total.keys += 1;
        total.bytes += key.len() as u64 + fields.size;
    }

    fn print(&mut self, out: &[u8]) -> Result<(), Failure> {
        print(out)
    }
}

impl Format for JsonObject {
    type Line = ListedKey;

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
