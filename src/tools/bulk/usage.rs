//! Distinguishes keys that clients hold, such as locks, from plain values. A time to live alone proves nothing: a
//! certificate may have one too.

use std::fmt;
use std::time::Duration;

use crate::client::listing::Preview;
use crate::common::util::holder_name::is_holder_name;

/// How clients use an existing key, as far as a listing shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Usage {
    Awaited,
    Renewed,
    /// The key has a value of the kind that `keva lock` and `keva once` write.
    Locked,
    /// The key expires after this time, and shows no other sign of use.
    Expiring(Duration),
    Permanent,
}

impl Usage {
    /// Whether the key is in use, or expires within `lock_ttl_max`.
    pub(crate) fn may_be_held(self, lock_ttl_max: Duration) -> bool {
        match self {
            Usage::Awaited | Usage::Renewed | Usage::Locked => true,
            Usage::Expiring(left) => left <= lock_ttl_max,
            Usage::Permanent => false,
        }
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Usage::Awaited => f.write_str("clients wait in its queue"),
            Usage::Renewed => f.write_str("a client renews it"),
            Usage::Locked => f.write_str("it is the key of a keva lock or keva once"),
            Usage::Expiring(left) => write!(f, "it expires in {} s, so it may be a lock", left.as_secs()),
            Usage::Permanent => f.write_str("it never expires"),
        }
    }
}

pub(crate) fn usage_of(preview: &Preview) -> Usage {
    if preview.is_awaited {
        return Usage::Awaited;
    }

    let Some(seconds) = preview.listed.ttl else { return Usage::Permanent };
    if preview.text.as_deref().is_some_and(is_holder_name) {
        Usage::Locked
    } else if preview.listed.renewed {
        Usage::Renewed
    } else {
        Usage::Expiring(Duration::from_secs(seconds))
    }
}
