//! Tells the keys of users from those that Keva's own commands write.
//!
//! Running wrappers, such as `keva lock --service`, write their keys again within seconds, so those keys never show
//! that a cluster still has its data.

use std::convert::Infallible;

use crate::client::transaction::Operation;
use crate::common::rollout::{self, Trial};
use crate::common::services::{FOLDER, Fact};
use crate::common::util::holder_name::is_holder_name;

/// What has written a key, judged by its name and its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    /// A user or an application. Only these keys count as data.
    User,
    /// A wrapper, such as `keva lock --service`, that records that its host belongs to the service.
    Record,
    /// A wrapper that reports the state of its process, or a pause. Both hold only for the moment.
    Report,
    /// Probably a script that reports that it has finished. A user's setting such as `_services/web/timeout = 30s`
    /// looks the same.
    Ping,
    /// A host that takes part in a rollout.
    Rollout,
}

impl Origin {
    /// Determines what has written a key. Calls `read_value` only in the few cases in which the name is not enough.
    pub(crate) fn of<E>(
        key: &str,
        has_ttl: bool,
        read_value: impl FnOnce() -> Result<Vec<u8>, E>,
    ) -> Result<Origin, E> {
        if key.starts_with(FOLDER) {
            return Ok(match Fact::parse(key, &read_value()?) {
                Some(Fact::Record(_)) => Origin::Record,
                Some(Fact::Report(_) | Fact::Pause { .. }) => Origin::Report,
                Some(Fact::Ping(_)) => Origin::Ping,
                None => Origin::User,
            });
        }

        let is_of_rollout = if rollout::is_stop_key(key) {
            serde_json::from_slice::<Trial>(&read_value()?).is_ok()
        } else if rollout::is_rollout_lock_key(key) {
            has_ttl && str::from_utf8(&read_value()?).is_ok_and(is_holder_name)
        } else {
            has_ttl && (rollout::is_report_key(key) || rollout::is_record_key(key))
        };
        Ok(if is_of_rollout { Origin::Rollout } else { Origin::User })
    }

    /// Like [`Origin::of`], for a key whose value is known.
    pub(crate) fn of_value(key: &str, has_ttl: bool, value: &[u8]) -> Origin {
        let Ok(origin) = Origin::of(key, has_ttl, || Ok::<_, Infallible>(value.to_vec()));
        origin
    }

    /// Determines what has written the key in a line of a backup. A value that cannot be decoded counts as a user's.
    pub(crate) fn of_line(line: &Operation) -> Origin {
        let read_value = || line.decode_put().map(|fields| fields.value);
        Origin::of(&line.key, line.has_ttl, read_value).unwrap_or(Origin::User)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const STOP: &str = r#"{"host":"host1","path":"/etc/app","hash":"h","turn":"t"}"#;

    #[test]
    fn a_key_that_only_has_a_name_like_those_of_keva_is_data() {
        let holder = format!("host1:7:{:032x}", 1);
        let report = format!("rollout/app/hosts/{holder}");
        let ttl = Some(Duration::from_secs(9));
        for (key, value, ttl, expected) in [
            ("app/timeout", "30s", None, Origin::User),
            ("_services/web/timeout", "30s", None, Origin::Ping),
            ("_services/web/port", "80", None, Origin::User),
            (&report, "{}", ttl, Origin::Rollout),
            (&report, "{}", None, Origin::User),
            ("rollout/app/expected/host1:app", "{}", ttl, Origin::Rollout),
            ("rollout/app/turn", &holder, ttl, Origin::Rollout),
            ("rollout/app/turn", "left", ttl, Origin::User),
            ("rollout/app/stop", STOP, None, Origin::Rollout),
            ("rollout/app/stop", "until Monday", None, Origin::User),
        ] {
            let line = Operation::put(key, value.as_bytes(), None, ttl);
            assert_eq!(Origin::of_line(&line), expected, "{key} = {value}");
        }
    }
}
