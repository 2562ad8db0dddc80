//! `keva tree`: shows keys as a tree of folders.

use std::mem;
use std::num::NonZeroUsize;

use clap::Args;

use crate::client::listing::{ListedKey, Listing, parent_folder};
use crate::client::listing_stream::ListingSink;
use crate::client::watch::check_set_size;
use crate::client::{Client, Error};
use crate::common::config::pattern_hint;
use crate::tools::failure::Failure;
use crate::tools::mistakes::force::Force;
use crate::tools::terminal::output::print;
use crate::tools::terminal::table::{counted, quoted};

/// The arguments of `keva tree`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct Tree {
    /// Show only keys that begin with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,

    /// Show only this many levels; a folder on the last one has its number of keys
    #[arg(short = 'L', long, value_name = "LEVELS")]
    depth: Option<NonZeroUsize>,

    #[command(flatten)]
    force: Force,
}

/// A folder or a key of the tree.
struct Row {
    /// The number of folders between it and the top.
    level: usize,
    /// The name of a folder ends with a slash.
    name: String,
    /// The keys that are not shown, because they are below the last level.
    hidden_keys: u64,
    has_later_sibling: bool,
}

/// Turns a listing into rows. A listing is sorted, so the keys of a folder follow one another.
struct Rows<'a> {
    top: &'a str,
    levels_max: usize,
    rows: Vec<Row>,
    /// The positions of the rows that lead to the last key, from the top.
    path: Vec<usize>,
    keys: u64,
    bytes: usize,
}

impl Tree {
    /// Prints the tree.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        self.force.refuse(pattern_hint(&self.prefix))?;
        let top = parent_folder(&self.prefix);
        let levels_max = self.depth.map_or(usize::MAX, NonZeroUsize::get);
        let mut rows = Rows { top, levels_max, rows: Vec::new(), path: Vec::new(), keys: 0, bytes: 0 };
        client.call().stream_keys(Listing::of(&self.prefix), &mut rows)?;
        print(rows.text().as_bytes())
    }
}

impl ListingSink for Rows<'_> {
    type Line = ListedKey;
    type Error = Error;

    fn begin(&mut self, _: u64) {}

    fn key(&mut self, listed: ListedKey, _: &str) {
        self.keys += 1;
        let names = listed.key[self.top.len()..].split_inclusive('/');
        for (level, name) in names.enumerate() {
            if level == self.levels_max {
                self.rows[self.path[level - 1]].hidden_keys += 1;
                break;
            }
            if let Some(sibling) = self.path.get(level).map(|position| &mut self.rows[*position]) {
                if sibling.name == name {
                    continue;
                }
                sibling.has_later_sibling = true;
            }
            self.path.truncate(level);
            self.path.push(self.rows.len());
            self.rows.push(Row { level, name: name.to_owned(), hidden_keys: 0, has_later_sibling: false });
            self.bytes += mem::size_of::<Row>() + name.len();
        }
    }

    fn flush(&mut self) -> Result<(), Error> {
        check_set_size(self.bytes)
    }
}

impl Rows<'_> {
    fn text(&self) -> String {
        let mut text = if self.top.is_empty() { String::from(".\n") } else { quoted(self.top) + "\n" };
        let mut indents: Vec<&str> = Vec::new();
        for row in &self.rows {
            indents.truncate(row.level);
            text.extend(indents.iter().copied());
            text.push_str(if row.has_later_sibling { "├── " } else { "└── " });
            text += &quoted(&row.name);
            if row.hidden_keys > 0 {
                text += &format!("  ({})", counted(row.hidden_keys, "key"));
            }
            text.push('\n');
            indents.push(if row.has_later_sibling { "│   " } else { "    " });
        }
        text + &format!("\n{}\n", counted(self.keys, "key"))
    }
}
