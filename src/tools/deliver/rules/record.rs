//! The *record* of a host: a lasting key which says that a rollout must reach that host, even while it does not report.

use std::time::Duration;

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::host::Host;
use crate::client::keys::{Put, Versions};
use crate::client::listing::Listing;
use crate::common::limits::TTL_MS_MAX;
use crate::common::rollout::{FOLDER, Member, RECORD_FOLDER};
use crate::common::util::holder_name::plain_name;
use crate::tools::deliver::rules::keys::Rollout;

/// The longest time to live. A record is not meant to expire, but only keys with a TTL stay out of the history, and so
/// out of `keva undo`.
const RECORD_TTL: Duration = Duration::from_millis(TTL_MS_MAX);

/// The record of this host in one rollout: the key `rollout/PREFIX/expected/HOST:SERVICE`.
#[derive(Debug)]
pub(crate) struct HostRecord {
    key: String,
    value: Vec<u8>,
}

impl HostRecord {
    pub(crate) fn new(rollout: &Rollout, host: &dyn Host, service: &str, member: &Member) -> HostRecord {
        HostRecord {
            key: rollout.record_folder() + &record_name(host, service),
            value: serde_json::to_vec(member).expect("it has only text"),
        }
    }

    /// Writes the record, unless the cluster has it.
    pub(crate) fn keep(&self, call: &mut Call<'_>) -> Result<(), Error> {
        if call.get(&self.key)?.is_some_and(|item| item.value == self.value) {
            return Ok(());
        }
        call.store(Put { ttl: Some(RECORD_TTL), ..Put::new(&self.key, self.value.clone()) })?;
        // Until a key with a time to live is renewed, the leader logs the time each minute. That does little harm, so a
        // failure is ignored.
        let _ = call.renew(&self.key, RECORD_TTL, None);
        Ok(())
    }

    /// Deletes this host's records of `service` from all rollouts that the client may write. The service may have
    /// followed another prefix earlier.
    pub(crate) fn delete_all(call: &mut Call<'_>, service: &str) -> Result<(), Error> {
        let ending = format!("/{RECORD_FOLDER}{}", record_name(call.host(), service));
        for right in call.writable_prefixes()? {
            let prefix = if FOLDER.starts_with(&right) { FOLDER } else { &right };
            if !prefix.starts_with(FOLDER) {
                continue;
            }
            let mut keys = Vec::new();
            call.each_key(Listing::of(prefix), |listed| {
                if listed.key.ends_with(&ending) {
                    keys.push(listed.key);
                }
                Ok::<(), Error>(())
            })?;
            for key in keys {
                call.delete(&key, None, Versions::Keep)?;
            }
        }
        Ok(())
    }
}

impl Rollout {
    pub(super) fn record_folder(&self) -> String {
        self.folder() + RECORD_FOLDER
    }
}

fn record_name(host: &dyn Host, service: &str) -> String {
    format!("{}:{service}", plain_name(&host.name()))
}
