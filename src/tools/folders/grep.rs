//! `keva grep`: searches the names and the values of keys for a text.

use std::borrow::Cow;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use memchr::memmem::Finder;

use crate::client::Client;
use crate::client::folder::StoredKey;
use crate::client::listing::Listing;
use crate::common::config::pattern_hint;
use crate::tools::failure::Failure;
use crate::tools::keys::listing::{Format, print_listing};
use crate::tools::mistakes::force::Force;
use crate::tools::terminal::diff::{as_text, visible};
use crate::tools::terminal::output::print;
use crate::tools::terminal::table::quoted;

/// The arguments of `keva grep`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
It prints KEY: LINE for each line of a value that has the text, and the key alone if only its name has it.

Examples:
  keva grep db1.example.com
  keva grep -il password prod/

Exit codes:
  0  a key has the text
  1  no key has it
  2  the search failed")]
pub struct Grep {
    /// The text to find, exactly as it is written
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    text: String,

    /// Search only keys that begin with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,

    /// Ignore the difference between capital and small letters
    #[arg(short, long)]
    ignore_case: bool,

    /// Print only the keys, and no value
    #[arg(short = 'l', long)]
    keys_only: bool,

    #[command(flatten)]
    force: Force,
}

/// The output format that prints the keys and lines with the text.
struct Matches<'a> {
    options: &'a Grep,
    finder: Finder<'a>,
    has_match: bool,
}

impl Grep {
    /// Prints the matches, and fails without a message if there are none.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        self.force.refuse(pattern_hint(&self.prefix))?;
        let text = self.folded(&self.text);
        let mut matches = Matches { options: self, finder: Finder::new(&*text), has_match: false };
        print_listing(&mut client, Listing { with_values: true, ..Listing::of(&self.prefix) }, &mut matches)?;
        if matches.has_match { Ok(()) } else { Err(Failure::silent_no()) }
    }

    fn folded<'a>(&self, text: &'a str) -> Cow<'a, str> {
        if self.ignore_case { text.to_lowercase().into() } else { text.into() }
    }
}

impl Matches<'_> {
    fn is_in(&self, text: &str) -> bool {
        self.finder.find(self.options.folded(text).as_bytes()).is_some()
    }

    /// The output for one key. It is empty if the key lacks the text.
    fn lines_of(&self, stored: &StoredKey) -> String {
        let is_in_value = self.is_in(&String::from_utf8_lossy(&stored.value));
        if !is_in_value && !self.is_in(&stored.key) {
            return String::new();
        }
        let key = quoted(&stored.key);
        if !is_in_value || self.options.keys_only {
            return key + "\n";
        }
        let Some(value) = as_text(&stored.value) else { return key + ": (a binary value)\n" };

        let mut text = String::new();
        for line in value.lines().filter(|line| self.is_in(line)) {
            text.extend([&key, ": ", &visible(line), "\n"]);
        }
        // A text with a line end is in no single line.
        if text.is_empty() { key + "\n" } else { text }
    }
}

impl Format for Matches<'_> {
    type Line = StoredKey;

    fn key(&mut self, stored: &StoredKey, _: &str, out: &mut Vec<u8>) {
        let lines = self.lines_of(stored);
        self.has_match |= !lines.is_empty();
        out.extend_from_slice(lines.as_bytes());
    }

    fn print(&mut self, out: &[u8]) -> Result<(), Failure> {
        print(out)
    }
}
