//! The keys of several prefixes, all at one revision.
//!
//! A token may have the right to read each prefix, and none for what they have in common. So each is read by itself. A
//! watch then replays the changes of the earlier ones, up to the revision of the last.

use std::ops::ControlFlow;

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind};
use crate::client::watch::key_set::{Collected, Collector, KeySet};
use crate::client::watch::progress::{EventKind, WatchProgress};
use crate::client::watch::stream::{Event, Watched};

/// How often the layers are read before the client gives up.
const ROUNDS_MAX: usize = 20;

impl Call<'_> {
    /// Reads the keys of at least one prefix as one set. With `is_stale`, a node answers from its local state.
    pub(crate) fn read_layers(&mut self, prefixes: &[String], is_stale: bool) -> Result<KeySet, Error> {
        for _ in 0..ROUNDS_MAX {
            if let Some(set) = self.try_layers(prefixes, is_stale)? {
                return Ok(set);
            }
        }
        let reason = "the nodes could not show all layers at one revision; see keva status, and try again";
        Err(Error::new(ErrorKind::NotApplied, reason))
    }

    fn try_layers(&mut self, prefixes: &[String], is_stale: bool) -> Result<Option<KeySet>, Error> {
        let mut sets = Vec::new();
        for prefix in prefixes {
            sets.push(self.first_set(prefix, is_stale)?);
        }
        let top = sets.pop().expect("a command has a prefix");
        for (set, prefix) in sets.iter_mut().zip(prefixes) {
            if !self.advance_set(set, prefix, top.revision, is_stale)? {
                return Ok(None);
            }
        }
        top.joined_with(sets).map(Some)
    }

    /// Brings the set of a prefix to `revision`. Returns `false` if the node has not replayed the changes up to there, or
    /// if the prefix had a mark then.
    fn advance_set(
        &mut self,
        set: &mut KeySet,
        prefix: &str,
        revision: u64,
        is_stale: bool,
    ) -> Result<bool, Error> {
        if set.revision >= revision {
            return Ok(set.revision == revision);
        }

        let mut progress = WatchProgress::between(set.revision, revision);
        let mut collector = Collector::default();
        let mut is_replayed = true;
        let flow =
            self.read_stream(Watched::Prefix(prefix), is_stale, &mut progress, |event: Event<'_>| {
                let change = event.decode()?;
                is_replayed = change.kind != EventKind::Reset;
                if !is_replayed || change.revision > revision {
                    return Ok::<_, Error>(ControlFlow::Break(()));
                }
                if let Some(Collected::Whole(update)) = collector.add(change)? {
                    set.apply(update)?;
                }
                Ok(ControlFlow::Continue(()))
            })?;
        Ok(flow.is_break() && is_replayed && !collector.has_marks())
    }
}
