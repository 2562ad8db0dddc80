//! `keva once --every 10s --service job -- COMMAND`, as in `cli/lock/once`.

use std::time::Duration;

use keva::client::Client;
use keva::client::host::Host as _;
use keva::client::lock::LockKey;
use keva::services::Reason;

use super::SECOND_US;
use super::unit::Condition;
use super::wrapper::{JobCall, Outcome, Wrapper};
use crate::workloads::real_clients::host::{Shared, SimHost};
use crate::workloads::real_clients::jobs::effect_of;

pub(super) const PERIOD_US: u64 = 10 * SECOND_US;
pub(super) const LIMIT_US: u64 = 2 * PERIOD_US;
/// No run of the simulator lasts this long.
const KEY_TTL: Duration = Duration::from_secs(3600);
const RUN_TIME: Duration = Duration::from_secs(2);

pub(super) fn call(host: &SimHost, mut client: Client, shared: &Shared<Wrapper>) {
    let period = host.true_time() / PERIOD_US;
    // The names of periods sort by time.
    let name = format!("{period:04}");
    let mut key = LockKey::new(host, &format!("job/{name}"), KEY_TTL);
    shared.lock().defers_signal = true;
    let revision = match key.try_take(&mut client.call()) {
        Ok(true) => Some(key.revision),
        Ok(false) => None,
        Err(error) => {
            effect_of(host, &error);
            return;
        }
    };

    let at = host.true_time();
    shared.lock().facts.call = Some(JobCall { at, period });
    shared.lock().status.call(host.now(), &name, Duration::from_micros(LIMIT_US), revision);
    let Some(revision) = revision else { return };

    shared.lock().facts.begin_run(at, revision);
    let code = run_command(host, shared);
    let mut wrapper = shared.lock();
    wrapper.facts.end_run(host.true_time(), if code == 0 { Outcome::Succeeded } else { Outcome::Failed });
    wrapper.status.end(host.now(), Reason::Exited { code });
}

/// Returns the exit code.
fn run_command(host: &SimHost, shared: &Shared<Wrapper>) -> u8 {
    loop {
        host.pause(RUN_TIME);
        let mut wrapper = shared.lock();
        match wrapper.condition {
            _ if wrapper.has_signal || wrapper.must_crash => return 143,
            Condition::Fails => return 3,
            Condition::Hangs => {}
            Condition::KillsUnit => wrapper.condition = Condition::Dead,
            _ => return 0,
        }
    }
}
