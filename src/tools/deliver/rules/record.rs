//! The *record* of a host: a lasting key which says that a rollout must reach that host, even while it does not report.
//!
//! The record of a service stays until the service is uninstalled, because a host that reboots stops it too. Any other
//! process deletes its record at a clean exit.

use std::time::Duration;

use serde_json::json;

use crate::client::call::Call;
use crate::client::error::{Error, if_condition_met};
use crate::client::host::Host;
use crate::client::keys::{Put, Versions};
use crate::client::listing::Listing;
use crate::client::lock::own_name;
use crate::common::limits::TTL_MS_MAX;
use crate::common::rollout::{FOLDER, Member, RECORD_FOLDER};
use crate::common::util::holder_name::plain_name;
use crate::tools::deliver::rules::keys::Rollout;

/// The longest time to live. A record is not meant to expire, but only keys with a TTL stay out of the history, and so
/// out of `keva undo`.
const RECORD_TTL: Duration = Duration::from_millis(TTL_MS_MAX);

/// The record of this host in one rollout: the key `rollout/PREFIX/expected/HOST:SERVICE`. Without a service, a checksum
/// of the member's path takes the place of its name.
#[derive(Debug)]
pub(crate) struct HostRecord {
    key: String,
    value: Vec<u8>,
}

impl HostRecord {
    pub(crate) fn new(
        rollout: &Rollout,
        host: &dyn Host,
        service: Option<&str>,
        member: &Member,
    ) -> HostRecord {
        let mut value = json!(member);
        let name = if let Some(service) = service {
            record_name(host, service)
        } else {
            // A process that ends must not delete the record of one that has replaced it.
            value["process"] = json!(own_name(host));
            record_name(host, &format!("{:08x}", crc32c::crc32c(member.path.as_bytes())))
        };
        HostRecord { key: rollout.record_folder() + &name, value: value.to_string().into_bytes() }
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

    /// Deletes the record, unless another process has written it since.
    pub(crate) fn delete(&self, call: &mut Call<'_>) -> Result<(), Error> {
        if let Some(item) = call.get(&self.key)?
            && item.value == self.value
        {
            if_condition_met(call.delete(&self.key, Some(item.revision), Versions::Keep))?;
        }
        Ok(())
    }

    /// Deletes this host's records of `service` from all rollouts that the client may write. The service may have
    /// followed another prefix earlier.
    pub(crate) fn delete_all(call: &mut Call<'_>, service: &str) -> Result<(), Error> {
        let ending = format!("/{RECORD_FOLDER}{}", record_name(call.host(), service));
        for right in call.rights()?.write {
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
