//! `keva put`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args, value_parser};

use crate::client::Client;
use crate::client::error::if_condition_met;
use crate::client::keys::{self, Item, NewValue};
use crate::common::content_type::guessed_content_type;
use crate::common::limits::SLOTS_MAX;
use crate::tools::duration::{duration_or_zero, ttl};
use crate::tools::failure::Failure;
use crate::tools::mistakes::files::CredentialFinder;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::spelling::{literal_arguments, unfinished_key};
use crate::tools::terminal::input::{read_input, refuse_empty};
use crate::tools::terminal::output::{print, print_line};
use crate::tools::terminal::table::quoted;

/// The maximum number of attempts of `--if-changed`, if other clients keep writing the key in between.
const COMPARISONS_MAX: usize = 100;

/// The arguments of `keva put`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(group = ArgGroup::new("turn").args(["if_absent", "slots"]).multiple(true))]
pub struct Put {
    /// The key
    key: String,

    /// The value; write -- before one that begins with a dash [default: read standard input]
    #[arg(conflicts_with = "file", allow_negative_numbers = true)]
    value: Option<String>,

    /// Read the value from this file
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,

    /// Allow an empty file or empty standard input; by default they are refused, because they usually mean
    /// that an earlier command failed. '' as VALUE always works
    #[arg(long)]
    allow_empty: bool,

    /// Append to the current value
    #[arg(long)]
    append: bool,

    /// Add this integer to the current value, and print the sum
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    #[arg(conflicts_with_all = ["value", "file", "append"])]
    add: Option<i64>,

    /// Time to live: the key expires after this time [default: never, even if it had a time to live; --add and
    /// --append keep it]
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    ttl: Option<Duration>,

    /// Keep the key's time to live; a new key never expires
    #[arg(long, conflicts_with_all = ["ttl", "if_absent", "if_changed", "slots", "wait"])]
    keep_ttl: bool,

    /// Write only if the key still has this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "if_absent")]
    if_rev: Option<u64>,

    /// Write only if the key does not exist
    #[arg(long)]
    if_absent: bool,

    /// Write only if that changes the key, and print "written" or "unchanged"
    #[arg(long, conflicts_with_all = ["append", "add", "ttl", "if_absent", "slots", "wait"])]
    if_changed: bool,

    /// Write only if the key exists, or if fewer than N keys begin with its part up to the last slash
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(SLOTS_MAX)))]
    #[arg(conflicts_with_all = ["if_rev", "add", "append"])]
    slots: Option<u32>,

    /// With --if-absent or --slots: wait in the queue for up to this time, until the key can be written
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    #[arg(requires = "turn", conflicts_with_all = ["if_rev", "add", "append"])]
    wait: Option<Duration>,

    #[command(flatten)]
    force: Force,
}

impl Put {
    /// Sets a value, appends to it, or adds a number to it.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        if self.ttl.is_none() {
            client.ask_for_records();
        }
        let value = match self.add {
            Some(number) => {
                self.force.refuse(self.mistaken_key())?;
                NewValue::Add(number)
            }
            None => {
                let bytes = self.value()?;
                self.force.refuse(self.suspicions(&client, &bytes))?;
                if self.if_changed {
                    let has_written = self.put_if_changed(&mut client, &bytes)?;
                    return print_line(if has_written { "written" } else { "unchanged" });
                }
                if self.append { NewValue::Append(bytes) } else { NewValue::Set(bytes) }
            }
        };
        let put = keys::Put {
            key: &self.key,
            value,
            content_type: None,
            ttl: self.ttl,
            keeps_ttl: self.keep_ttl,
            if_revision: self.if_rev,
            if_absent: self.if_absent,
            slots: self.slots,
        };

        if let Some(wait) = self.wait {
            client.call().put_queued(&put, wait)?;
        } else if self.add.is_some() {
            let mut sum = client.call().put(put)?.sum;
            sum.push(b'\n');
            print(&sum)?;
        } else {
            client.call().store(put)?;
        }
        Ok(())
    }

    /// Writes the value unless the key has it already, and returns whether it has written. The client compares, because
    /// a transaction could compare neither large values nor content types.
    fn put_if_changed(&self, client: &mut Client, value: &[u8]) -> Result<bool, Failure> {
        for _ in 0..COMPARISONS_MAX {
            let item = client.call().get(&self.key)?;
            let revision = item.as_ref().map(|item| item.revision);
            let is_allowed = self.if_rev.is_none() || self.if_rev == revision;
            if is_allowed && item.is_some_and(|item| stays_the_same(&item, value)) {
                return Ok(false);
            }

            let if_revision = self.if_rev.or(revision);
            let put = keys::Put {
                if_revision,
                if_absent: if_revision.is_none(),
                ..keys::Put::new(&self.key, value)
            };
            let result = client.call().store(put);
            if self.if_rev.is_some() {
                result?;
                return Ok(true);
            }
            if if_condition_met(result)?.is_some() {
                return Ok(true);
            }
        }
        Err(Failure::no(format!(
            "nothing was written, because other clients keep changing {}; try again, or leave out --if-changed",
            quoted(&self.key)
        )))
    }

    fn mistaken_key(&self) -> Option<String> {
        let arguments = if self.value.is_some() { 2 } else { 1 };
        if literal_arguments() == arguments { None } else { unfinished_key(&self.key) }
    }

    fn suspicions(&self, client: &Client, value: &[u8]) -> Vec<String> {
        let mut suspicions = Vec::new();
        // Consul marks a folder with such a key and no value.
        if !value.is_empty() {
            suspicions.extend(self.mistaken_key());
        }

        if literal_arguments() == 0
            && let Some(advice) = self.value.as_deref().and_then(advice_for_input)
        {
            suspicions.push(advice.to_owned());
        }

        let name = self.file.as_deref().unwrap_or(Path::new(&self.key));
        if let Some(credential) = CredentialFinder::new(client).recognize(name, value) {
            suspicions.push(format!(
                "the value is {}, and every reader of {} would get it",
                credential.text(),
                quoted(&self.key)
            ));
        }
        suspicions
    }

    /// The value from the command line, the file or standard input.
    fn value(&self) -> Result<Vec<u8>, Failure> {
        if let Some(value) = &self.value {
            return Ok(value.clone().into_bytes());
        }

        let value = read_input(self.file.as_deref())?;
        if !self.allow_empty && !self.append {
            refuse_empty(&value, &self.key)?;
        }
        Ok(value)
    }
}

/// Advice for a value of `-` or `@FILE`. Keva takes these literally, but other tools read standard input or the file.
fn advice_for_input(value: &str) -> Option<&'static str> {
    if value == "-" {
        return Some(
            "the value is a dash; to store standard input, give no value; to store a dash, write -- before it",
        );
    }
    if Path::new(value.strip_prefix('@')?).is_file() {
        return Some("the value is the name of a file; to store its content, use --file");
    }
    None
}

/// Whether a put of `value` would leave the key as it is. A put also removes the time to live and a stored content
/// type.
fn stays_the_same(item: &Item, value: &[u8]) -> bool {
    item.value == value
        && item.ttl.is_none()
        && item.content_type.as_deref() == Some(guessed_content_type(value))
}
