//! Distinguishes keys that clients hold, such as locks, from plain values. A time to live proves nothing, however short
//! it is: a cached page has one too.

use std::fmt;

use crate::client::listing::Preview;
use crate::common::util::holder_name::{is_held_value, is_holder_name};

/// How clients use an existing key, as far as a listing shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Usage {
    /// The key is a lock with a holder's value, or belongs to a job that runs.
    Locked,
    Awaited,
    Renewed,
    /// `keva once` has noted a run in the key.
    JobRun,
    Expiring,
    Permanent,
}

impl Usage {
    pub(crate) fn of(preview: &Preview) -> Usage {
        let has_ttl = preview.listed.ttl.is_some();
        let is_renewed = preview.listed.renewed;
        let value = preview.text.as_deref().unwrap_or_default();
        let names_process = has_ttl && is_holder_name(value);
        if (has_ttl && is_held_value(value)) || (names_process && is_renewed) {
            Usage::Locked
        } else if preview.is_awaited {
            Usage::Awaited
        } else if names_process {
            Usage::JobRun
        } else if !has_ttl {
            Usage::Permanent
        } else if is_renewed {
            Usage::Renewed
        } else {
            Usage::Expiring
        }
    }

    /// Whether a second holder could start beside the first if the key were deleted.
    pub(crate) fn is_held(self) -> bool {
        matches!(self, Usage::Locked | Usage::Awaited)
    }

    /// Whether a push, an import or a restore must leave the key to its client.
    pub(super) fn is_held_or_renewed(self) -> bool {
        self.is_held() || self == Usage::Renewed
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Usage::Locked => "a lock or a running job holds it",
            Usage::Awaited => "clients wait in its queue",
            Usage::Renewed => "a client renews it",
            Usage::JobRun => "keva once has noted a run in it",
            Usage::Expiring => "it has a time to live",
            Usage::Permanent => "it never expires",
        })
    }
}
