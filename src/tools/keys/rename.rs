//! `keva rename`.
//!
//! A rename reads the keys, and then moves them in one transaction. That runs only if they are unchanged, and the new
//! name is still free. Otherwise the rename begins again.

use std::time::Duration;

use clap::Args;
use serde_json::Value;

use crate::client::listing::{Listing, ValuedKey};
use crate::client::transaction::{Condition, Operation, PrefixState};
use crate::client::{Client, Error, Refusal};
use crate::common::content_type::guessed_content_type;
use crate::common::limits::{TRANSACTION_OPERATIONS_MAX, VALUE_BYTES_MAX};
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
    /// Whether a key has a time to live. The history does not record such keys, so `keva undo` would not move them back.
    has_ttl: bool,
}

impl Rename {
    /// Renames a key or a folder.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        self.check_names()?;
        for _ in 0..ATTEMPTS_MAX {
            let Move { conditions, operations, has_ttl } =
                if self.is_folder() { self.plan_folder(&mut client)? } else { self.plan_key(&mut client)? };
            // The conditions also keep a lock from being taken after this look.
            if !self.force.is_given() {
                self.force.refuse(self.suspicions(&mut client, &operations[1..])?)?;
            }

            match client.call().write_transaction(conditions, &operations) {
                Ok(revision) => return self.report(operations.len() - 1, revision.filter(|_| !has_ttl)),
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

    fn check_names(&self) -> Result<(), Failure> {
        if self.old.is_empty() || self.new.is_empty() {
            return Err(Failure::usage("a name is empty; check your variables"));
        }
        if self.is_folder() != self.new.ends_with('/') {
            return Err(Failure::usage(format!(
                "only one name ends with a slash; give two folders, as in app/ shop/, or two whole keys{}",
                pattern_advice(&self.old)
            )));
        }

        // The new name is then taken too, but the advice to delete it would lose the keys.
        if self.old == self.new {
            return Err(Failure::usage("both names are the same; check your variables"));
        }
        if self.is_folder() && self.old.starts_with(&self.new) {
            return Err(Failure::usage(format!(
                "{} contains {}, and the new folder must have no keys; rename the folder to a free name first",
                quoted(&self.new),
                quoted(&self.old)
            )));
        }
        Ok(())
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
            has_ttl: ttl.is_some(),
        })
    }

    fn plan_folder(&self, client: &mut Client) -> Result<Move, Failure> {
        let (old, new) = (&self.old, &self.new);
        let is_taken = client.call().probe(new)?.has_keys;
        let mut operations = vec![Operation::delete_prefix(old)];
        let mut bytes = 0;
        let mut has_ttl = false;
        let revision = client.call().each_valued_key(Listing::of(old), |listed| {
            has_ttl |= listed.ttl.is_some();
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
            return Err(Failure::no(format!(
                "{} has keys; delete them first, or choose another name",
                quoted(new)
            )));
        }
        let empty = PrefixState { revision, count: 0 };
        Ok(Move {
            conditions: vec![PrefixState { revision, count }.to_json(old), empty.to_json(new)],
            operations,
            has_ttl,
        })
    }

    /// The put of a folder's key under its new name.
    fn put_of(&self, listed: ValuedKey) -> Result<Operation, Failure> {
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
        if error.is_refused(Refusal::ValueTooLarge) || error.is_refused(Refusal::TooLarge) {
            return self.too_large();
        }
        error.into()
    }

    fn too_large(&self) -> Failure {
        Failure::not_served(format!(
            "nothing was renamed, because {} does not fit one transaction: that has at most {KEYS_MAX} keys, and 1 MiB \
             or max_value_size. Rename it in parts, or stop its writers and copy it: see keva help import",
            quoted(&self.old)
        ))
    }

    /// Prints the result, and how to take it back. `revision` is the one that `keva undo` can do that with.
    fn report(&self, count: usize, revision: Option<u64>) -> Result<(), Failure> {
        let keys = counted(count as u64, "key");
        print_line(match revision {
            Some(revision) => {
                format!("renamed {keys} at revision {revision}; to undo: keva undo --rev {revision}")
            }
            None => format!(
                "renamed {keys}; to undo: keva rename {} {}",
                shell_word(&self.new),
                shell_word(&self.old)
            ),
        })
    }
}
