//! Renews the time to live of a key, for both locks and `keva hold`.

use std::time::Duration;

use crate::client::call::Call;
use crate::client::error::{Error, Refusal};
use crate::client::host::BootTime;

/// The result of a request to renew a key's time to live.
pub(super) enum Renewal {
    /// The key lasts for its TTL from this time, or longer.
    Since(BootTime),
    /// The key is gone, or has another revision.
    Changed,
}

pub(super) fn renew(call: &mut Call<'_>, key: &str, ttl: Duration, revision: u64) -> Result<Renewal, Error> {
    let sent_at = call.now();
    match call.renew(key, ttl, Some(revision)) {
        Ok(()) => Ok(Renewal::Since(sent_at)),
        Err(error) if error.is_refused(Refusal::ConditionFailed) => Ok(Renewal::Changed),
        Err(error) => Err(error),
    }
}
