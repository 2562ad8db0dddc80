//! `keva delete`.

use clap::Args;

use crate::client::Client;
use crate::client::history::Scope;
use crate::client::keys::Versions;
use crate::client::listing::Listing;
use crate::common::config::pattern_hint;
use crate::tools::failure::Failure;
use crate::tools::keys::delete_mistakes::{folder_as_key, mistyped_name};
use crate::tools::mistakes::dry_run::WriteCheck;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::held::held_below;
use crate::tools::mistakes::names::empty_prefix;
use crate::tools::mistakes::slash::PrefixReach;
use crate::tools::terminal::output::{print_line, warn};
use crate::tools::terminal::table::{counted, quoted};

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

    #[command(flatten)]
    force: Force,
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
        if !self.force.is_given() {
            let suspicions = Vec::from_iter(folder_as_key(client, key)?);
            self.refuse(client, Scope::Key(key), suspicions)?;
        }
        if self.dry_run {
            return self.show_key(client, key);
        }
        client.call().delete(key, self.if_rev, self.versions())?;
        Ok(())
    }

    fn delete_prefix(&self, client: &mut Client, prefix: &str) -> Result<(), Failure> {
        if prefix.is_empty() {
            return Err(Failure::usage(
                "the prefix is missing or empty; to delete every key use DELETE /v1/storage/keys?all",
            ));
        }
        if !self.force.is_given() {
            let mut suspicions = Vec::new();
            suspicions.extend(empty_prefix(prefix));
            suspicions.extend(pattern_hint(prefix));
            suspicions.extend(PrefixReach::in_cluster(client, prefix)?.suspicion("leave out --prefix"));
            suspicions.extend(held_below(client, prefix)?);
            self.refuse(client, Scope::Prefix(prefix), suspicions)?;
        }
        if self.dry_run {
            return self.show_prefix(client, prefix);
        }

        let deleted = client.call().delete_prefix(prefix, self.versions())?;
        let Some(count) = deleted else {
            warn("the keys were deleted, but the cluster no longer knows how many");
            return Ok(());
        };
        print_line(count)
    }

    /// Refuses the `suspicions`, and a typo after `--forget`.
    fn refuse(
        &self,
        client: &mut Client,
        scope: Scope<'_>,
        mut suspicions: Vec<String>,
    ) -> Result<(), Failure> {
        if self.forget {
            suspicions.extend(mistyped_name(client, scope)?);
        }
        self.force.refuse(suspicions)
    }

    /// Prints what the deletion of one key would do, for `--dry-run`.
    fn show_key(&self, client: &mut Client, key: &str) -> Result<(), Failure> {
        let revision = client.call().get(key)?.map(|item| item.revision);
        if let Some(required) = self.if_rev
            && revision != Some(required)
        {
            return Err(Failure::no(format!("the key {} is not at revision {required}", quoted(key))));
        }

        self.check_right(client, key)?;
        if revision.is_some() {
            print_line(format!("to delete  {}", quoted(key)))?;
        }
        print_total(u64::from(revision.is_some()))
    }

    /// Prints the keys that the deletion of a prefix would remove, for `--dry-run`.
    fn show_prefix(&self, client: &mut Client, prefix: &str) -> Result<(), Failure> {
        self.check_right(client, prefix)?;
        let mut count = 0;
        client.call().each_key(Listing::of(prefix), |listed| {
            count += 1;
            print_line(format!("to delete  {}", quoted(&listed.key)))
        })?;
        print_total(count)
    }

    fn check_right(&self, client: &mut Client, key_or_prefix: &str) -> Result<(), Failure> {
        let mut check = WriteCheck::new(client);
        check.add(key_or_prefix, 0);
        check.conclude(client, self.force)
    }

    fn versions(&self) -> Versions {
        if self.forget { Versions::Forget } else { Versions::Keep }
    }
}

fn print_total(count: u64) -> Result<(), Failure> {
    print_line(format!("{} to delete", counted(count, "key")))
}
