//! `keva delete`.

use clap::Args;

use crate::client::Client;
use crate::client::history::{Changes, Query, Scope};
use crate::client::keys::{Deleted, Versions};
use crate::client::listing::Listing;
use crate::common::limits::VERSION_OVERHEAD_BYTES;
use crate::tools::failure::Failure;
use crate::tools::mistakes::dry_run::WriteCheck;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::held::held_below;
use crate::tools::mistakes::lookup::look_before;
use crate::tools::mistakes::slash::PrefixReach;
use crate::tools::mistakes::spelling::{folder_as_key, literal_arguments, mistaken_prefix};
use crate::tools::terminal::output::{print_line, warn};
use crate::tools::terminal::table::{counted, quoted};

/// The arguments of `keva delete`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct Delete {
    /// The key; without --forget, it is not an error if the key does not exist
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    key: Option<String>,

    /// Delete all keys that begin with this prefix, and print their number
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,

    /// Delete only if the key still has this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "prefix")]
    if_rev: Option<u64>,

    /// Also drop the earlier values from the history, even of keys that are deleted already; this cannot be
    /// undone. It fails if neither the keys nor the history have the name. Copies remain in files for a while: see
    /// keva help security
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
        client.ask_for_records();
        match (&self.key, &self.prefix) {
            (Some(key), _) => self.delete_key(&mut client, key),
            (None, Some(prefix)) => self.delete_prefix(&mut client, prefix),
            (None, None) => unreachable!("the parser requires one of them"),
        }
    }

    fn delete_key(&self, client: &mut Client, key: &str) -> Result<(), Failure> {
        // Consul marks a folder with a key of that name.
        if let Some(suspicion) = folder_as_key(key)
            && literal_arguments() == 0
            && !has_keys(client, Scope::Key(key))?
        {
            self.force.refuse([suspicion])?;
        }

        let is_unknown = self.forgets_unknown_name(client, Scope::Key(key))?;
        if self.dry_run {
            self.show_key(client, key)?;
        } else {
            client.call().delete(key, self.if_rev, self.versions())?;
        }
        if is_unknown { Err(unknown_name(key)) } else { Ok(()) }
    }

    fn delete_prefix(&self, client: &mut Client, prefix: &str) -> Result<(), Failure> {
        if prefix.is_empty() {
            return Err(Failure::usage(
                "the prefix is missing or empty; to delete every key use DELETE /v1/storage/keys?all",
            ));
        }
        if !self.force.is_given() {
            let mut reach = PrefixReach::new(prefix);
            let held = held_below(client, prefix, |key| reach.add(key))?;
            let suspicions = [mistaken_prefix(prefix), reach.suspicion("leave out --prefix"), held];
            self.force.refuse(suspicions.into_iter().flatten())?;
        }

        let is_unknown = self.forgets_unknown_name(client, Scope::Prefix(prefix))?;
        if self.dry_run {
            self.show_prefix(client, prefix)?;
        } else if let Some(Deleted { count, revision }) =
            client.call().delete_prefix(prefix, self.versions())?
        {
            if count > 0 && !self.forget {
                warn_if_dropped(client, prefix, count, revision);
            }
            print_line(count)?;
        } else {
            warn("the keys were deleted, but the cluster no longer knows how many");
        }
        if is_unknown { Err(unknown_name(prefix)) } else { Ok(()) }
    }

    /// Whether `--forget` is given for a name that neither the keys nor the history have. After a typo, the user must not
    /// believe that a secret is gone. The erasure is still sent, because the nodes' files may have older values.
    fn forgets_unknown_name(&self, client: &mut Client, scope: Scope<'_>) -> Result<bool, Failure> {
        if !self.forget || self.force.is_given() || has_keys(client, scope)? {
            return Ok(false);
        }
        match client.call().has_changes(scope) {
            // The history needs the right to write. The deletion or its dry run says that it is missing.
            Err(error) if error.is_denied() => Ok(false),
            has_changes => Ok(!has_changes?),
        }
    }

    /// Prints what the deletion of one key would do, for `--dry-run`.
    fn show_key(&self, client: &mut Client, key: &str) -> Result<(), Failure> {
        let revision = client.call().get(key)?.map(|item| item.revision);
        if let Some(required) = self.if_rev
            && revision != Some(required)
        {
            return Err(Failure::no(format!("the key {} is not at revision {required}", quoted(key))));
        }

        check_right(client, key)?;
        if revision.is_some() {
            print_line(format!("to delete  {}", quoted(key)))?;
        }
        print_total(u64::from(revision.is_some()))
    }

    /// Prints the keys that the deletion of a prefix would remove, for `--dry-run`.
    fn show_prefix(&self, client: &mut Client, prefix: &str) -> Result<(), Failure> {
        check_right(client, prefix)?;
        let history = client.call().newest_change(Scope::Prefix(prefix));
        let room =
            history.ok().and_then(|history| history.extent.room).filter(|room| *room > 0 && !self.forget);
        let mut count = 0;
        let mut cost = 0;
        let mut kept = 0;
        client.call().each_key(Listing::of(prefix), |listed| {
            count += 1;
            cost += VERSION_OVERHEAD_BYTES + 2 * listed.key.len() as u64 + listed.size;
            if room.is_none_or(|room| cost <= room) {
                kept += 1;
            }
            print_line(format!("to delete  {}", quoted(&listed.key)))
        })?;
        if kept < count {
            warn(&format!(
                "this deletion exceeds the history, so keva undo could bring back only about {kept} of the {count} keys; \
                 make a backup first"
            ));
        }
        print_total(count)
    }

    fn versions(&self) -> Versions {
        if self.forget { Versions::Forget } else { Versions::Keep }
    }
}

/// Warns if the history has only a part of the deletion of `count` keys at `revision`. The keys are deleted, so a failure
/// to find that out is none of the command.
fn warn_if_dropped(client: &mut Client, prefix: &str, count: u64, revision: u64) {
    let query =
        Query { scope: Scope::Prefix(prefix), revision: Some(revision), limit: Some(1), with_values: false };
    if let Ok(Changes { extent, .. }) = client.call().history(&query)
        && extent.dropped > 0
    {
        warn(&format!(
            "this deletion has exceeded the history, so keva undo --rev {revision} --force can bring back at most {} of \
             the {count} keys",
            count.saturating_sub(extent.dropped)
        ));
    }
}

fn check_right(client: &mut Client, key_or_prefix: &str) -> Result<(), Failure> {
    let mut check = WriteCheck::new(client);
    check.add(key_or_prefix, 0);
    check.conclude(client)
}

/// Whether the key exists, or a key with the prefix.
fn has_keys(client: &mut Client, scope: Scope<'_>) -> Result<bool, Failure> {
    let (Scope::Key(name) | Scope::Prefix(name)) = scope else { unreachable!("a deletion has a name") };
    let is_prefix = matches!(scope, Scope::Prefix(_));
    let first = look_before(&mut client.call(), Listing::limited(name, 1))?;
    Ok(first.iter().any(|listed| is_prefix || listed.key == name))
}

fn unknown_name(name: &str) -> Failure {
    Failure::no(format!(
        "neither the keys nor the history have {}; check the name. If it is right, the nodes erase any old value that \
         their files still have, and --force accepts it",
        quoted(name)
    ))
}

fn print_total(count: u64) -> Result<(), Failure> {
    print_line(format!("{} to delete", counted(count, "key")))
}
