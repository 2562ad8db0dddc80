//! `keva history`.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use clap::{Args, value_parser};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::client::history::{HistoryChange, Previous, Query, Scope};
use crate::client::{Call, Client};
use crate::common::config::units::{parse_bytes, show_bytes};
use crate::common::rollout::is_stop_key;
use crate::common::util::columns::aligned;
use crate::tools::failure::Failure;
use crate::tools::history::change_diff::Differ;
use crate::tools::history::changes::{TTL_NOTE, nothing_found, scope_of, warn_of_dropped};
use crate::tools::history::filter::Filter;
use crate::tools::history::large_change;
use crate::tools::history::moment::Moment;
use crate::tools::next_command;
use crate::tools::terminal::output::{has_colours, print, print_json, print_line, warn};
use crate::tools::terminal::table::{UNKNOWN, counted, quoted};

const COLUMNS: [&str; 7] = ["REVISION", "TIME", "WRITER", "CHANGE", "SIZE", "BEFORE", "KEY"];

/// The arguments of `keva history`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
The newest change comes first. The history of a key needs the right to write that key. Keys that always had \
a time to live have none. keva status shows how far back the history reaches.

Examples:
  keva history app/db --diff
  keva history --prefix app/ --limit 20
  keva history --since 1d --writer deploy
  keva history --keep 32MiB --access-file root.access

Exit codes:
  0  at least one change was found, or the size was set
  1  the history has no such change, or the command failed")]
pub struct History {
    /// The key [default: all keys that you may write]
    #[arg(conflicts_with = "prefix")]
    key: Option<String>,

    /// Show the changes of all keys that begin with this prefix, even of deleted ones
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,

    /// Show only what the write with this revision changed
    #[arg(long, value_name = "REVISION", value_parser = value_parser!(u64).range(1..))]
    rev: Option<u64>,

    /// Show only the changes since this time: how long ago, as in 10m or 1d, or a time with its zone, as in
    /// 2026-12-26T08:00:00Z
    #[arg(long, value_name = "TIME", value_parser = Moment::parse_start)]
    since: Option<Moment>,

    /// Show only the changes by this writer: the name of a token, or the IP address of a client without one
    #[arg(long, value_name = "NAME", value_parser = writer)]
    writer: Option<String>,

    /// Show only the newest N changes
    #[arg(long, value_name = "N")]
    limit: Option<NonZeroUsize>,

    /// Show the lines that each change removed and added
    #[arg(long, conflicts_with = "json")]
    diff: bool,

    /// Print each change as one line of JSON
    #[arg(long)]
    json: bool,

    /// Set how much history the cluster keeps: 8MiB at first, at most 256MiB; 0 drops all and keeps none
    #[arg(long, value_name = "SIZE", value_parser = size)]
    #[arg(conflicts_with_all = ["key", "prefix", "rev", "since", "writer", "limit", "diff", "json"])]
    keep: Option<u64>,
}

fn size(text: &str) -> Result<u64, String> {
    let bytes = parse_bytes(text).map_err(|error| format!("it {error}; write 512KiB, 32MiB or 0"))?;
    if bytes > 0 && !text.contains(char::is_alphabetic) {
        return Err(String::from("it is a size, not a number of changes; write 512KiB, 32MiB or 0"));
    }
    Ok(bytes)
}

fn writer(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Err(String::from("it is empty; is a variable not set?"));
    }
    Ok(text.to_owned())
}

impl History {
    /// Prints changes, or sets how many of them the cluster keeps.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        if let Some(bytes) = self.keep {
            return set_keep(&mut client, bytes);
        }

        let query = Query {
            scope: scope_of(self.key.as_deref(), self.prefix.as_deref()),
            revision: self.rev,
            limit: self.limit.map(NonZeroUsize::get),
            with_values: self.diff,
        };
        let mut filter = Filter::new(&mut client, self.since, self.writer.as_deref())?;
        let Printed { count, dropped } = if self.json {
            print_json_lines(&mut client, &query, &mut filter)?
        } else if self.diff {
            print_diffs(&mut client, &query, &mut filter)?
        } else {
            print_table(&mut client, &query, &mut filter)?
        };

        if count == 0 && filter.is_set() {
            return Err(filter.nothing_found(&mut client, &query));
        }
        if count == 0 {
            return Err(nothing_found(&query));
        }
        // A limit or a revision does not ask for all changes since the time.
        if query.limit != Some(count) && self.rev.is_none() {
            for gap in filter.gaps(&mut client) {
                warn(&gap);
            }
        }
        if let Some(revision) = self.rev
            && self.key.is_none()
            && dropped > 0
        {
            warn_of_dropped(revision, dropped);
        }
        Ok(())
    }
}

fn set_keep(client: &mut Client, bytes: u64) -> Result<(), Failure> {
    let keep = client.call().set_history_size(&show_bytes(bytes))?;
    if keep == 0 {
        return print_line("the cluster keeps no history: changes cannot be undone");
    }
    print_line(format!("the cluster keeps up to {} of history", show_bytes(keep)))
}

/// The number of changes that were printed, and the number of changes of the requested revision that the history has
/// dropped.
struct Printed {
    count: usize,
    dropped: u64,
}

/// A change that can be filtered, either parsed or as raw JSON.
trait ChangeForm: DeserializeOwned {
    fn passes(&self, filter: &mut Filter<'_>) -> bool;
}

impl ChangeForm for HistoryChange {
    fn passes(&self, filter: &mut Filter<'_>) -> bool {
        filter.accepts(&self.key, self.writer.as_deref(), self.written.as_deref())
    }
}

impl ChangeForm for Value {
    fn passes(&self, filter: &mut Filter<'_>) -> bool {
        let key = self["key"].as_str().unwrap_or_default();
        filter.accepts(key, self["writer"].as_str(), self["written"].as_str())
    }
}

/// Reads the history page by page, and calls `take` with the changes that pass the filter. Returns how many changes of
/// the requested revision the history has dropped.
fn each_page<C: ChangeForm>(
    client: &mut Client,
    query: &Query<'_>,
    filter: &mut Filter<'_>,
    take: impl FnMut(&mut Call<'_>, Vec<C>) -> Result<(), Failure>,
) -> Result<u64, Failure> {
    if !filter.is_set() {
        return Ok(client.call().each_history_page(query, take)?.dropped);
    }
    Ok(client.call().each_selected_page(query, Some(&mut |change: &C| change.passes(filter)), take)?.dropped)
}

fn print_json_lines(
    client: &mut Client,
    query: &Query<'_>,
    filter: &mut Filter<'_>,
) -> Result<Printed, Failure> {
    let mut count = 0;
    let dropped = each_page(client, query, filter, |_, changes: Vec<Value>| {
        count += changes.len();
        let lines: String = changes.iter().map(|change| format!("{change}\n")).collect();
        print_json(lines.as_bytes())
    })?;
    Ok(Printed { count, dropped })
}

fn print_diffs(client: &mut Client, query: &Query<'_>, filter: &mut Filter<'_>) -> Result<Printed, Failure> {
    let mut differ = Differ::new(query.scope, has_colours());
    let mut count = 0;
    let dropped = each_page(client, query, filter, |call, changes: Vec<HistoryChange>| {
        differ.describe_page(call, &changes, |texts| {
            let gap = if count == 0 { "" } else { "\n" };
            count += texts.len();
            print(format!("{gap}{}", texts.join("\n")).as_bytes())
        })
    })?;
    Ok(Printed { count, dropped })
}

/// Prints the changes as a table, with suggestions for the next command. Reads all pages first, because the widest cell
/// decides the width of its column.
fn print_table(client: &mut Client, query: &Query<'_>, filter: &mut Filter<'_>) -> Result<Printed, Failure> {
    let mut changes = Vec::new();
    let dropped = each_page(client, query, filter, |_, page: Vec<HistoryChange>| {
        changes.extend(page);
        Ok(())
    })?;
    if changes.is_empty() {
        return Ok(Printed { count: 0, dropped });
    }

    let mut rows = vec![COLUMNS.map(String::from)];
    rows.extend(changes.iter().map(cells));
    let mut text = aligned(&rows);

    let suggestions = match query.scope {
        Scope::Key(_) if large_change::is_of_mark(client, &changes[0])? => {
            let command = large_change::way_back(client, &changes[0])?;
            Vec::from_iter(command.map(|command| [String::from("to take the large change back:"), command]))
        }
        Scope::Key(_) => suggest_for_key(&changes[0]),
        Scope::Prefix(_) | Scope::All => suggest_for_writes(&changes, query.scope),
    };
    if !suggestions.is_empty() {
        text.push('\n');
        text += &aligned(&suggestions);
    }
    print(text.as_bytes())?;
    if let (Scope::Key(key), [_]) = (query.scope, &changes[..])
        && let Ok(Some(item)) = client.call().single_round().get(key)
        && item.ttl.is_some()
    {
        warn(TTL_NOTE);
    }
    Ok(Printed { count: changes.len(), dropped })
}

/// A change's text in each of the [`COLUMNS`].
fn cells(change: &HistoryChange) -> [String; COLUMNS.len()] {
    let or_unknown = |cell: Option<String>| cell.unwrap_or_else(|| UNKNOWN.to_owned());
    let before = match &change.previous {
        // The key's previous change is not recorded.
        Previous::Unknown => String::from("unknown"),
        Previous::Absent => UNKNOWN.to_owned(),
        Previous::NotKept { revision } => format!("revision {revision}, not kept"),
        Previous::Kept(old) => format!("revision {}, {}", old.revision, counted(old.size, "byte")),
    };
    [
        change.revision.to_string(),
        or_unknown(change.written.as_deref().map(quoted)),
        or_unknown(change.writer.as_deref().map(quoted)),
        change.verb().to_owned(),
        or_unknown(change.size.map(|size| size.to_string())),
        before,
        quoted(&change.key),
    ]
}

/// Suggests commands that show the old value and undo a change of one key. Each row is a purpose and its command.
fn suggest_for_key(change: &HistoryChange) -> Vec<[String; 2]> {
    let mut suggestions = Vec::new();
    if let Previous::Kept(old) = &change.previous {
        let purpose = format!("to see the value before revision {}:", change.revision);
        suggestions.push([purpose, next_command::get_at(old.revision, &change.key)]);
    }
    if change.can_be_undone() {
        let purpose = format!("to undo revision {}:", change.revision);
        suggestions.push([purpose, next_command::undo(change.revision, Scope::Key(&change.key))]);
    }
    suggestions
}

/// The commands that preview an undo of the newest write, and of the largest one: an accident is usually one
/// of these.
fn suggest_for_writes(changes: &[HistoryChange], scope: Scope<'_>) -> Vec<[String; 2]> {
    let mut keys_by_revision: BTreeMap<u64, u64> = BTreeMap::new();
    for change in changes.iter().filter(|change| change.can_be_undone() && !is_stop_key(&change.key)) {
        *keys_by_revision.entry(change.revision).or_default() += 1;
    }
    let Some((&newest, _)) = keys_by_revision.last_key_value() else { return Vec::new() };
    let (&largest, _) = keys_by_revision.iter().max_by_key(|(_, keys)| **keys).expect("there is a newest");

    // The table may show only a part of a write, and the write may itself be an undo.
    let preview = |revision| next_command::undo(revision, scope) + " --dry-run";
    let mut suggestions = vec![[format!("to preview an undo of revision {newest}:"), preview(newest)]];
    if largest != newest {
        suggestions
            .push([format!("and of revision {largest}, which changed the most keys:"), preview(largest)]);
    }
    suggestions
}
