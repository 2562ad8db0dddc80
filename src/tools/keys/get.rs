//! `keva get`.

use std::io::{IsTerminal as _, stdout};
use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::client::Client;
use crate::client::listing::{ListedKey, Listing, ValuedKey};
use crate::client::scan::Targets;
use crate::common::config::pattern_hint;
use crate::common::mark;
use crate::common::util::text::for_terminal;
use crate::tools::duration::duration;
use crate::tools::failure::Failure;
use crate::tools::history::past::{PastFolder, folder_at, key_at};
use crate::tools::history::rewind::Target;
use crate::tools::keys::listing::{Format, print_listing};
use crate::tools::mistakes::folders::folder_hint;
use crate::tools::mistakes::force::Force;
use crate::tools::terminal::output::{print, print_json, print_line, warn};

/// The arguments of `keva get`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct Get {
    /// The key
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    key: Option<String>,

    /// Print all keys that begin with this prefix, with their values, one line of JSON each
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["revision", "wait"])]
    prefix: Option<String>,

    /// With --prefix, end with a line that counts the keys; keva import --delete needs it
    #[arg(long, requires = "prefix", conflicts_with = "key")]
    with_count: bool,

    /// Print the key's revision instead of its value, for use with --if-rev
    #[arg(long)]
    revision: bool,

    /// Read from one node without asking the other nodes; the value may be out of date
    #[arg(long)]
    stale: bool,

    /// Print this value if the key does not exist; if no node answers, the command still fails
    #[arg(long, value_name = "VALUE", conflicts_with_all = ["prefix", "stale", "revision"])]
    #[arg(allow_hyphen_values = true)]
    default: Option<String>,

    /// How long to wait for the key to exist [default: do not wait]
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "stale")]
    wait: Option<Duration>,

    /// Print the key or the prefix as it was at this revision or time: 12, 10m for ten minutes ago, yesterday,
    /// 2026-12-26, 08:00, or 2026-12-26T08:00:00Z; a day means its beginning
    #[arg(long, value_name = "WHEN", value_parser = Target::parse, conflicts_with_all = ["default", "wait"])]
    at: Option<Target>,

    #[command(flatten)]
    force: Force,
}

impl Get {
    /// Prints a key's value or revision, or all keys with a prefix.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        match &self.key {
            Some(key) => self.print_one(&mut client, key),
            None => self.print_all(&mut client),
        }
    }

    fn print_one(&self, client: &mut Client, key: &str) -> Result<(), Failure> {
        let found = match (self.at, self.wait) {
            (Some(target), _) => Some(key_at(client, key, target, self.stale)?),
            (None, Some(wait)) => client.call().wait_for(key, wait)?,
            (None, None) if self.stale => client.call().get_stale(key)?,
            (None, None) => client.call().get(key)?,
        };

        match (found, &self.default) {
            (Some(item), _) if self.revision => print_line(item.revision),
            (Some(item), _) => print_value(&item.value),
            (None, Some(default)) => print_value(default.as_bytes()),
            (None, None) => {
                let hint = folder_hint(client, key);
                Err(Failure::no(format!("there is no key \"{key}\"{hint}")))
            }
        }
    }

    /// Prints all keys with the prefix, and their values.
    fn print_all(&self, client: &mut Client) -> Result<(), Failure> {
        let prefix = self.prefix.as_deref().unwrap_or_default();
        self.force.refuse(pattern_hint(prefix))?;
        let mut lines = JsonLines::default();
        let revision = if let Some(target) = self.at {
            self.print_past(folder_at(client, prefix, target)?, &mut lines)?
        } else {
            let listing = Listing { with_values: true, is_stale: self.stale, ..Listing::of(prefix) };
            if self.with_count && !self.stale {
                outwait_marks(client, prefix)?;
            }
            print_listing(client, listing, &mut lines)?
        };
        if self.with_count {
            if let Some(folder) = &lines.marked {
                return Err(Failure::not_served(format!("discard the output: {}", mark::describe(folder))));
            }
            // This line proves that no key with the prefix was cut off or filtered out.
            let closing = json!({"count": lines.count, "prefix": prefix, "revision": revision});
            print_json(format!("{closing}\n").as_bytes())?;
        }
        Ok(())
    }

    /// Prints a past folder, and returns its revision. A folder that lacks keys is a failure, unless forced. It is not
    /// printed with a closing count, which proves to `keva import --delete` that no key is missing.
    fn print_past(&self, folder: PastFolder, lines: &mut JsonLines) -> Result<u64, Failure> {
        let left_out = folder.left_out.describe("key");
        if self.with_count
            && let Some(keys) = &left_out
        {
            self.force.refuse([format!(
                "the export would lack {keys} with a time to live, because the history may lack their changes, and keva import \
                 --delete would delete them; to take changes back, use keva undo --to"
            )])?;
        }

        let mut out = Vec::new();
        for key in folder.keys {
            serde_json::to_writer(&mut out, &key).expect("writing to memory cannot fail");
            out.push(b'\n');
            lines.count += 1;
        }
        print_json(&out)?;

        if let Some(keys) = left_out {
            let problem = format!("left out {keys} with a time to live: the history may lack their changes");
            if !self.force.is_given() {
                return Err(Failure::failed(format!("{problem}; add --force to accept that")));
            }
            warn(&problem);
        }
        Ok(folder.revision)
    }
}

/// Waits until no folder with this prefix is in the middle of a large change.
fn outwait_marks(client: &mut Client, prefix: &str) -> Result<(), Failure> {
    let mut candidates = Vec::new();
    client.call().scan_keys(prefix, Targets::All, |page| {
        candidates.extend(page.into_iter().filter(|listed| listed.size == 0 && listed.key.ends_with('/')));
    })?;

    let mut call = client.call();
    let mut deadline = call.mark_deadline();
    for ListedKey { key, .. } in candidates {
        if call.get(&key)?.is_some_and(|item| mark::is_mark(&key, item.content_type.as_deref())) {
            call.outwait_mark(&key, &mut deadline)?;
        }
    }
    Ok(())
}

/// The output format that prints each key as a line of JSON.
#[derive(Default)]
struct JsonLines {
    count: u64,
    /// A folder whose mark was among the keys.
    marked: Option<String>,
}

impl Format for JsonLines {
    type Line = ListedKey;

    fn key(&mut self, listed: &ListedKey, json: &str, out: &mut Vec<u8>) {
        if listed.key.ends_with('/')
            && let Ok(ValuedKey { key, content_type, .. }) = serde_json::from_str(json)
            && mark::is_mark(&key, content_type.as_deref())
        {
            self.marked = Some(key);
        }
        self.count += 1;
        out.extend_from_slice(json.as_bytes());
        out.push(b'\n');
    }

    fn print(&mut self, out: &[u8]) -> Result<(), Failure> {
        print_json(out)
    }
}

/// Prints a value unchanged. A terminal gets it without control characters, and with a newline so that the
/// prompt starts on its own line.
fn print_value(value: &[u8]) -> Result<(), Failure> {
    if !stdout().is_terminal() {
        return print(value);
    }
    let text = for_terminal(&String::from_utf8_lossy(value));
    print_line(text.strip_suffix('\n').unwrap_or(&text))
}
