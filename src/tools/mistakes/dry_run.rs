//! Tells a dry run what the nodes would refuse, without a write that would raise the revision.

use crate::client::Client;
use crate::common::config::Rights;
use crate::tools::bulk::batches::too_large;
use crate::tools::bulk::plan::Plan;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// Collects the writes of a dry run, to tell whether the nodes would refuse one for its size or for a missing right.
pub(crate) struct WriteCheck {
    rights: Rights,
    first_forbidden: Option<String>,
    largest_key: String,
    largest_bytes: usize,
}

impl WriteCheck {
    pub(crate) fn new(client: &mut Client) -> WriteCheck {
        // The real run would report a failure; it proves nothing about the rights.
        let rights = client.call().rights().unwrap_or_else(|_| Rights::all());
        WriteCheck { rights, first_forbidden: None, largest_key: String::new(), largest_bytes: 0 }
    }

    pub(crate) fn add(&mut self, key: &str, value_bytes: usize) {
        if self.first_forbidden.is_none() && !self.rights.may_write(key) {
            self.first_forbidden = Some(key.to_owned());
        }
        if value_bytes > self.largest_bytes {
            self.largest_key = key.to_owned();
            self.largest_bytes = value_bytes;
        }
    }

    /// Checks the writes of a plan.
    pub(crate) fn of_plan(client: &mut Client, plan: &Plan<'_>) -> Result<(), Failure> {
        let mut check = WriteCheck::new(client);
        for step in plan.changes() {
            check.add(&step.key, step.value_bytes());
        }
        check.conclude(client)
    }

    /// Fails for a value that is too large. A missing right is only a warning, so that a token that may only read can
    /// show what another one would change.
    pub(crate) fn conclude(self, client: &mut Client) -> Result<(), Failure> {
        if let Some(key) = &self.first_forbidden {
            warn(&format!(
                "this client may not write {}, so the real run needs another access file",
                quoted(key)
            ));
        }
        if client.call().is_too_large(&self.largest_key, self.largest_bytes) {
            return Err(Failure::not_served(too_large(&self.largest_key)));
        }
        Ok(())
    }
}
