//! `keva delete`.

use std::io::{IsTerminal as _, stderr};

use clap::Args;

use crate::cli::failure::Failure;
use crate::cli::keys::delete_mistakes::{warn_of_other_keys, warn_of_remaining_keys, warn_unless_known};
use crate::cli::mistakes::dry_run::WriteCheck;
use crate::cli::mistakes::names::{warn_of_empty_prefix, warn_of_pattern};
use crate::cli::terminal::output::{print_line, warn};
use crate::cli::terminal::table::{counted, quoted};
use crate::client::history::Scope;
use crate::client::keys::Versions;
use crate::client::listing::Listing;
use crate::client::{Client, Error, ErrorKind};

/// The arguments of `keva delete`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct Delete {
    /// The key; it is not an error if the key does not exist
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    key: Option<String>,

    /// Delete all keys that begin with this prefix, and print their number
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,

    /// Delete only if the key still has this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "prefix")]
    if_rev: Option<u64>,

    /// Also drop the earlier values from the history, even of keys that are deleted already; this cannot be
    /// undone. Copies remain in files for a while: see keva help security
    #[arg(long)]
    forget: bool,

    /// Print the keys that would be deleted, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl Delete {
    /// Deletes one key or all keys with a prefix.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        match (&self.key, &self.prefix) {
            (Some(key), _) => self.delete_key(&mut client, key),
            (None, Some(prefix)) => self.delete_prefix(&mut client, prefix),
            (None, None) => unreachable!("the parser requires one of them"),
        }
    }

    fn delete_key(&self, client: &mut Client, key: &str) -> Result<(), Failure> {
        if self.forget {
            warn_unless_known(client, Scope::Key(key))?;
        }
        if self.dry_run {
            self.show_key(client, key)?;
        } else {
            client.call().delete(key, self.if_rev, self.versions()).map_err(explain)?;
        }
        // A script may well delete `user/1` and keep `user/1/name`. It gets no warning, and no second request.
        if key.ends_with(['*', '/']) || self.dry_run || stderr().is_terminal() {
            warn_of_remaining_keys(client, key);
        }
        Ok(())
    }

    fn delete_prefix(&self, client: &mut Client, prefix: &str) -> Result<(), Failure> {
        if prefix.is_empty() {
            return Err(Failure::usage(
                "the prefix is missing or empty; to delete every key use DELETE /v1/storage/keys?all",
            ));
        }
        warn_of_empty_prefix(prefix);
        warn_of_other_keys(client, prefix)?;
        if self.forget {
            warn_unless_known(client, Scope::Prefix(prefix))?;
        }
        warn_of_pattern(prefix);
        if self.dry_run {
            return show_prefix(client, prefix);
        }

        let deleted = client.call().delete_prefix(prefix, self.versions()).map_err(explain)?;
        let Some(count) = deleted else {
            warn("the keys were deleted, but the cluster no longer knows how many");
            return Ok(());
        };
        print_line(count)
    }

    /// Prints what the deletion of one key would do, for `--dry-run`.
    fn show_key(&self, client: &mut Client, key: &str) -> Result<(), Failure> {
        let revision = client.call().get(key)?.map(|item| item.revision);
        if let Some(required) = self.if_rev
            && revision != Some(required)
        {
            return Err(Failure::no(format!("the key {} is not at revision {required}", quoted(key))));
        }

        if revision.is_some() {
            print_line(format!("to delete  {}", quoted(key)))?;
        }
        finish_dry_run(client, key, u64::from(revision.is_some()))
    }

    fn versions(&self) -> Versions {
        if self.forget { Versions::Forget } else { Versions::Keep }
    }
}

fn explain(error: Error) -> Failure {
    if error.kind == ErrorKind::NeedsUpgrade {
        return Failure::not_served(format!("nothing was deleted, because of --forget: {error}"));
    }
    error.into()
}

/// Prints the keys that the deletion of a prefix would remove, for `--dry-run`.
fn show_prefix(client: &mut Client, prefix: &str) -> Result<(), Failure> {
    let mut count = 0;
    client.call().each_key(Listing::of(prefix), |listed| {
        count += 1;
        print_line(format!("to delete  {}", quoted(&listed.key)))
    })?;
    finish_dry_run(client, prefix, count)
}

fn finish_dry_run(client: &mut Client, key_or_prefix: &str, count: u64) -> Result<(), Failure> {
    let mut check = WriteCheck::new(client);
    check.add(key_or_prefix, 0);
    check.finish(client);
    print_line(format!("{} to delete", counted(count, "key")))
}
