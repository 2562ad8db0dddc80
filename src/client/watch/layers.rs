//! The keys of several prefixes, all at one revision.
//!
//! A token may have the right to read each prefix, and none for what they have in common. So each is read by itself,
//! and the earlier ones are read again to see that they have not changed meanwhile.

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind};
use crate::client::watch::key_set::KeySet;

/// How often the layers are read before the client gives up.
const ROUNDS_MAX: usize = 20;

impl Call<'_> {
    /// Reads the keys of at least one prefix as one set. With `is_stale`, a node answers from its local state.
    pub(crate) fn read_layers(&mut self, prefixes: &[String], is_stale: bool) -> Result<KeySet, Error> {
        let (top, bases) = prefixes.split_last().expect("a command has a prefix");
        let mut before = self.read_each(bases, is_stale)?;
        for _ in 0..ROUNDS_MAX {
            let set = self.first_set(top, is_stale)?;
            if before.iter().all(|base| base.revision == set.revision) {
                return set.joined_with(before);
            }
            let after = self.read_each(bases, is_stale)?;
            if before.iter().zip(&after).all(|(before, after)| before.values == after.values) {
                return set.joined_with(after);
            }
            before = after;
        }
        let reason = "the keys of an earlier layer keep changing; move the keys that change often out of it";
        Err(Error::new(ErrorKind::NotApplied, reason))
    }

    fn read_each(&mut self, prefixes: &[String], is_stale: bool) -> Result<Vec<KeySet>, Error> {
        prefixes.iter().map(|prefix| self.first_set(prefix, is_stale)).collect()
    }
}
