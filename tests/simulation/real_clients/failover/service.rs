//! The job of `keva lock --stop`.

use std::time::Duration;

use keva::client::Client;
use keva::client::host::{BootTime, Host as _};
use keva::client::lock::{Deadlines, Holder, LockKey, RELEASE_TIMEOUT, StopSchedule, StopStep};

use super::daemon::Daemon;
use super::{Background, KEY, Site};
use crate::marks::Mark;
use crate::real_clients::host::{Shared, SimHost, micros};
use crate::real_clients::jobs::{Job, effect_of};
use crate::real_clients::report::KeyClaim;

/// The run before the wait gets no second try.
const NO_LOCK: Deadlines = Deadlines {
    give_up_at: BootTime(Duration::ZERO),
    kill_at: BootTime(Duration::ZERO),
    expires_at: BootTime(Duration::ZERO),
};

/// Ends the command, and runs the stop command as its schedule says.
#[derive(Debug)]
pub(in crate::real_clients) struct Supervisor {
    daemon: Shared<Daemon>,
    schedule: StopSchedule,
    deadlines: Deadlines,
    /// When the command must give way, as after a failed check.
    sick_at: BootTime,
    is_stopping: bool,
    may_release: bool,
}

impl Supervisor {
    fn start(host: &SimHost, site: &Site, deadlines: Deadlines, sick_at: BootTime) -> Shared<Supervisor> {
        let supervisor = Shared::new(Supervisor {
            daemon: site.daemon.clone(),
            schedule: StopSchedule::new(site.scenario.ttl),
            deadlines,
            sick_at,
            is_stopping: false,
            may_release: false,
        });
        host.start_background(Background::Supervisor(supervisor.clone()));
        supervisor
    }

    pub(super) fn advance(&mut self, host: &SimHost) -> u64 {
        // The host may fall asleep here, and the simulator then needs the daemon.
        let now = host.now();
        let shared = self.daemon.clone();
        let mut daemon = shared.lock();
        daemon.catch_up(micros(now.0));

        if !self.is_stopping {
            let stop_at = self.sick_at.min(self.deadlines.give_up_at);
            if daemon.has_command() && !host.has_signal() && now < stop_at {
                return daemon.next_exit_at().min(micros(stop_at.0));
            }
            self.is_stopping = true;
            daemon.terminate_command(micros(now.0));
        }
        if self.deadlines.kill_at <= now {
            daemon.kill_command(micros(now.0));
        }

        let mut due_at = self.follow_schedule(host, &mut daemon, now);
        if daemon.has_command() {
            due_at = due_at.min(self.deadlines.kill_at);
        }
        daemon.next_exit_at().min(micros(due_at.0))
    }

    /// Returns when the schedule has its next step.
    fn follow_schedule(&mut self, host: &SimHost, daemon: &mut Daemon, now: BootTime) -> BootTime {
        if let Some(has_succeeded) = daemon.take_result(micros(now.0)) {
            if !has_succeeded && daemon.is_running {
                host.mark(Mark::StopFailed);
            }
            self.schedule.on_end(now, has_succeeded);
        }

        loop {
            match self.schedule.next_step(now, daemon.has_command(), self.deadlines.expires_at) {
                StopStep::Start => daemon.start_run(micros(now.0)),
                StopStep::Kill => {
                    if daemon.is_running {
                        host.mark(Mark::StopHung);
                    }
                    daemon.kill_run();
                    self.schedule.on_end(now, false);
                }
                StopStep::Wait(until) => return until,
                StopStep::Release => {
                    // As in the command, whatever the schedule says.
                    self.may_release = !daemon.has_command();
                    return BootTime::NEVER;
                }
                StopStep::GiveUp => {
                    assert!(self.deadlines.expires_at <= now, "the stop is given up while the lock lasts");
                    host.mark(if self.deadlines == NO_LOCK {
                        Mark::FirstStopFailed
                    } else {
                        Mark::StopGivenUp
                    });
                    host.exit_at_next_wait();
                    return BootTime::NEVER;
                }
            }
        }
    }
}

/// Waits until the service has stopped, and returns whether it has.
fn await_stop(host: &SimHost, supervisor: &Shared<Supervisor>, until: u64) -> bool {
    loop {
        let due_at = host.advance_background();
        if supervisor.lock().may_release {
            return true;
        }
        if until <= host.true_time() {
            return false;
        }
        host.pause_until(until.min(due_at));
    }
}

impl Job {
    pub(in crate::real_clients) fn serve(&mut self, host: &SimHost, client: &mut Client, site: &Site) {
        if site.daemon.lock().is_running {
            host.mark(Mark::ServiceOutlivedKeva);
        }
        let first_run = Supervisor::start(host, site, NO_LOCK, BootTime::NEVER);
        await_stop(host, &first_run, u64::MAX);
        // A sleep in the background would count against the time limit of the wait.
        host.state.lock().background = None;
        assert!(!site.daemon.lock().is_running, "a host asks for the lock while its old service runs");

        let tag = host.next_tag();
        let mut lock = LockKey::new(host, KEY, self.ttl);
        if !self.wait_for_lock(host, client, &mut lock) {
            return;
        }

        host.set_signal_fatal(self.rng.u32(..3) == 0);
        let deadlines = lock.deadlines();
        let now = host.now();
        host.claim(KEY, KeyClaim::Held { slots: 1, kill_at: micros(deadlines.kill_at.0) });
        if now < deadlines.give_up_at {
            site.daemon.lock().start_command(micros(now.0), tag);
        }
        let sick_at = now + self.draw_time(self.ttl / 2);
        let mut holder =
            ServiceHolder { host, supervisor: Supervisor::start(host, site, deadlines, sick_at) };

        let result = lock.keep(client, &mut holder);
        if result == Ok(true) {
            return host.mark(Mark::ReleasedAfterStop);
        }

        holder.supervisor.lock().sick_at = BootTime::default();
        await_stop(host, &holder.supervisor, u64::MAX);
        host.claim(KEY, KeyClaim::Unused);
        if let Err(error) = lock.release(&mut client.call().within(RELEASE_TIMEOUT)) {
            effect_of(host, &error);
        }
    }
}

/// Keeps the lock until the service has stopped.
struct ServiceHolder<'a> {
    host: &'a SimHost,
    supervisor: Shared<Supervisor>,
}

impl Holder for ServiceHolder<'_> {
    fn pause(&mut self, time: Duration) -> Option<Duration> {
        if !await_stop(self.host, &self.supervisor, self.host.true_time() + micros(time)) {
            return None;
        }
        self.host.claim(KEY, KeyClaim::Unused);
        Some(RELEASE_TIMEOUT)
    }

    fn on_renewed(&mut self, deadlines: Deadlines) {
        self.host.claim(KEY, KeyClaim::Held { slots: 1, kill_at: micros(deadlines.kill_at.0) });
        self.supervisor.lock().deadlines = deadlines;
    }
}
