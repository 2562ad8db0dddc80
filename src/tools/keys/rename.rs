//! `keva rename`.
//!
//! A rename reads the keys, and then moves them in one transaction. That runs only if they are unchanged, and the new
//! name is still free. Otherwise the rename begins again.
//!
//! Nothing reserves the old names, so a client that writes one afterwards creates that key again.

use std::time::Duration;

use clap::Args;
use serde_json::Value;

use crate::client::listing::{Listing, ValuedKey};
use crate::client::transaction::{Condition, Operation, PrefixState};
use crate::client::{Client, Error, Refusal};
use crate::common::content_type::guessed_content_type;
use crate::common::limits::{TRANSACTION_OPERATIONS_MAX, VALUE_BYTES_MAX};
use crate::common::mark;
use crate::common::util::shell::shell_word;
use crate::tools::failure::Failure;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::held::{GuardedKeys, held_below, held_key};
use crate::tools::mistakes::spelling::{literal_arguments, mistaken_prefix, pattern_advice};
use crate::tools::terminal::output::print_line;
use crate::tools::terminal::table::{counted, quoted};

/// The maximum number of attempts, if other clients keep changing the keys in between.
const ATTEMPTS_MAX: usize = 20;
/// The maximum number of keys of a folder. One operation of the transaction deletes the old ones.
const KEYS_MAX: usize = TRANSACTION_OPERATIONS_MAX - 1;
/// The least time to live of a renamed key. A key with no time left exists until the cluster deletes it.
const TTL_MIN: Duration = Duration::from_millis(1);

/// The arguments of `keva rename`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
The rename is one transaction: it moves all keys, or changes nothing. Values, content types and times to live stay.

Examples:
  keva rename app/colour app/color
  keva rename staging/ production/")]
pub struct Rename {
    /// The key, or a folder with a slash at its end
    old: String,

    /// The new name, which must not exist yet; for a folder, with a slash at its end
    new: String,

    #[command(flatten)]
    force: Force,
}

/// The transaction of a rename.
struct Move {
    conditions: Vec<Value>,
    /// The deletion of the old keys, and then a put for each new one.
    operations: Vec<Operation>,
}

impl Rename {
    /// Renames a key or a folder.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        check_two_names(&self.old, &self.new)?;
        client.ask_for_records();
        for _ in 0..ATTEMPTS_MAX {
            let Move { conditions, operations } =
                if self.is_folder() { self.plan_folder(&mut client)? } else { self.plan_key(&mut client)? };
            // The conditions also keep a lock from being taken after this look.
            if !self.force.is_given() {
                self.force.refuse(self.suspicions(&mut client, &operations[1..])?)?;
            }

            match client.call().write_transaction(conditions, &operations) {
                Ok(revision) => return self.report(operations.len() - 1, revision),
                Err(error) if error.is_refused(Refusal::ConditionFailed) => {}
                Err(error) => return Err(self.explain(error)),
            }
        }
        Err(Failure::not_served(format!(
            "nothing was renamed, because other clients keep changing {}; stop them, or try again",
            quoted(&self.old)
        )))
    }

    fn is_folder(&self) -> bool {
        self.old.ends_with('/')
    }

    fn plan_key(&self, client: &mut Client) -> Result<Move, Failure> {
        let (old, new) = (&self.old, &self.new);
        let is_taken = client.call().get(new)?.is_some();
        let Some(item) = client.call().get(old)? else {
            let hint = "to rename a folder, end both names with a slash";
            return Err(Failure::no(format!("there is no key {}; {hint}", quoted(old))));
        };
        if is_taken {
            return Err(Failure::no(format!(
                "{} exists; delete it first, or choose another name",
                quoted(new)
            )));
        }

        let content_type =
            item.content_type.as_deref().filter(|name| *name != guessed_content_type(&item.value));
        let ttl = item.ttl.map(|ttl| ttl.max(TTL_MIN));
        Ok(Move {
            conditions: vec![Condition::Revision(item.revision).to_json(old), Condition::Absent.to_json(new)],
            operations: vec![Operation::delete(old), Operation::put(new, &item.value, content_type, ttl)],
        })
    }

    fn plan_folder(&self, client: &mut Client) -> Result<Move, Failure> {
        let (old, new) = (&self.old, &self.new);
        let is_taken = self.is_folder_taken(client)?;
        let mut operations = vec![Operation::delete_prefix(old)];
        let mut bytes = 0;
        let revision = client.call().each_valued_key(Listing::of(old), |listed| {
            let put = self.put_of(listed)?;
            bytes += put.json().len();
            if operations.len() > KEYS_MAX || bytes > VALUE_BYTES_MAX {
                return Err(self.too_large());
            }
            operations.push(put);
            Ok(())
        })?;

        let count = operations.len() - 1;
        if count == 0 {
            return Err(Failure::no(format!("there is no key in {}{}", quoted(old), pattern_advice(old))));
        }
        if is_taken {
            let which =
                if old.starts_with(new) { format!(" outside {}", quoted(old)) } else { String::new() };
            return Err(Failure::no(format!(
                "{} has keys{which}; delete those first, or choose another name",
                quoted(new)
            )));
        }
        // A folder that moves up is all that its new folder has.
        let new_state = PrefixState { revision, count: if old.starts_with(new) { count } else { 0 } };
        Ok(Move {
            conditions: vec![PrefixState { revision, count }.to_json(old), new_state.to_json(new)],
            operations,
        })
    }

    /// Whether the new folder has keys, apart from those that move up into it.
    fn is_folder_taken(&self, client: &mut Client) -> Result<bool, Failure> {
        if !self.old.starts_with(&self.new) {
            return Ok(client.call().probe(&self.new)?.has_keys);
        }
        // `0` is the character after the slash.
        let after_old = format!("{}0", &self.old[..self.old.len() - 1]);
        let before = Listing { end: Some(self.old.clone()), ..Listing::limited(&self.new, 1) };
        let after = Listing { start: Some(after_old), ..Listing::limited(&self.new, 1) };
        Ok(!client.call().first_page(before)?.is_empty() || !client.call().first_page(after)?.is_empty())
    }

    /// The put of a folder's key under its new name.
    fn put_of(&self, listed: ValuedKey) -> Result<Operation, Failure> {
        if mark::is_mark(&listed.key, listed.content_type.as_deref()) {
            return Err(Failure::not_served(format!("nothing was renamed: {}", mark::describe(&listed.key))));
        }
        let key = listed.key.replacen(&self.old, &self.new, 1);
        let value = listed.value.decode().map_err(Failure::failed)?;
        let ttl = listed.ttl.map(|seconds| Duration::from_secs(seconds).max(TTL_MIN));
        Ok(Operation::put(&key, &value, listed.content_type.as_deref(), ttl))
    }

    fn suspicions(&self, client: &mut Client, puts: &[Operation]) -> Result<Vec<String>, Failure> {
        let mut suspicions = Vec::new();
        if literal_arguments() == 0 {
            suspicions.extend(mistaken_prefix(&self.new));
        }
        if self.is_folder() {
            suspicions.extend(held_below(client, &self.old, |_| {})?);
        } else {
            suspicions.extend(held_key(client, &self.old)?);
        }

        let mut guarded = GuardedKeys::default();
        for put in puts {
            guarded.add(&put.key);
        }
        suspicions.extend(guarded.suspicion(client)?);
        Ok(suspicions)
    }

    /// The failure for a refused transaction, in the terms of this command.
    fn explain(&self, error: Error) -> Failure {
        if error.is_too_large() {
            return self.too_large();
        }
        error.into()
    }

    fn too_large(&self) -> Failure {
        Failure::not_served(format!(
            "nothing was renamed, because {} does not fit one transaction: that has at most {KEYS_MAX} keys, and 4 MiB \
             or max_value_size. Rename it in parts, or stop its writers and use keva copy",
            quoted(&self.old)
        ))
    }

    /// Prints the result, and the opposite rename. Unlike `keva undo`, that needs no history.
    fn report(&self, count: usize, revision: Option<u64>) -> Result<(), Failure> {
        let keys = counted(count as u64, "key");
        let when = revision.map_or(String::new(), |revision| format!(" at revision {revision}"));
        let force = if self.force.is_given() { " --force" } else { "" };
        let is_odd =
            self.old.starts_with('-') || self.new.starts_with('-') || mistaken_prefix(&self.old).is_some();
        let separator = if is_odd { " --" } else { "" };
        print_line(format!(
            "renamed {keys}{when}; to undo: keva rename{force}{separator} {} {}",
            shell_word(&self.new),
            shell_word(&self.old)
        ))
    }
}

/// Checks the two names of a rename or a copy: both are keys or both are folders, and they differ.
pub(crate) fn check_two_names(old: &str, new: &str) -> Result<(), Failure> {
    if old.is_empty() || new.is_empty() {
        return Err(Failure::usage("a name is empty; check your variables"));
    }
    if old.ends_with('/') != new.ends_with('/') {
        return Err(Failure::usage(format!(
            "only one name ends with a slash; give two folders, as in app/ shop/, or two whole keys{}",
            pattern_advice(old)
        )));
    }

    // The new name is then taken too, but the advice to delete it would lose the keys.
    if old == new {
        return Err(Failure::usage("both names are the same; check your variables"));
    }
    Ok(())
}
