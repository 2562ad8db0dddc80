//! The job of `keva lock`, as far as it needs the network: the wait, the renewals, the line and the release.
//!
//! Unlike the command, it does not renew the lock while it reads the line. That only makes renewals later.

use std::time::Duration;

use keva::client::Client;
use keva::client::host::{BootTime, Host as _};
use keva::client::lock::{Deadlines, Holder, LockKey, RELEASE_TIMEOUT};
use keva::tools::failover::rules::{
    Candidate, Obstacle, Preference, Ranking, RenewerStage, Standby, StandbyEvent, StopSchedule, Tenure,
    TenureOptions, WaitEnd,
};
use keva::tools::process::health::Health;

use super::holding::{Errand, Holding};
use super::keeper::Keeper;
use super::{Background, FailoverReport, Flapping, KEY, PREFERRED_NAME, Site};
use crate::runner::marks::Mark;
use crate::workloads::real_clients::host::{Shared, SimHost, micros};
use crate::workloads::real_clients::jobs::{Job, effect_of};
use crate::workloads::real_clients::report::Report;

const CLAIM_LOOK_TIMEOUT: Duration = Duration::from_secs(1);

impl Job {
    pub(in crate::workloads::real_clients) fn fail_over(
        &mut self,
        host: &SimHost,
        client: &mut Client,
        site: &Site,
    ) {
        host.set_signal_fatal(site.keeps_crashing() || self.rng.bool());
        host.report(Report::Failover(FailoverReport::Started));
        let background = Shared::new(self.new_background(host, site));
        host.start_background(background.clone());
        if site.scenario.has_stop_command && !run_first_stop(host, site) {
            return host.mark(Mark::FirstStopFailed);
        }

        let own_name = (PREFERRED_NAME + site.number as u64).to_string();
        let prefer = |delay| Preference::new(&own_name, &PREFERRED_NAME.to_string(), delay);
        let preference = site.scenario.prefer_after.map(prefer);
        let mut process =
            LockProcess { host, site, preference, background, line_reader: self.new_client(host) };
        while let Some(lock) = self.take_lock(client, &process) {
            if site.scenario.has_command {
                host.set_signal_fatal(self.rng.u32(..3) == 0);
                let release_timeout = if self.rng.bool() { Some(RELEASE_TIMEOUT) } else { None };
                return process.hold(client, lock, release_timeout);
            }
            process.hold(client, lock, Some(RELEASE_TIMEOUT));
        }
    }

    fn new_background(&mut self, host: &SimHost, site: &Site) -> Background {
        let interface_name = if self.rng.bool() { Some(String::from("eth2")) } else { None };
        let has_command = site.scenario.has_command;
        // A command is short, so it must fall sick sooner.
        let check_us = micros(if has_command { self.ttl / 4 } else { self.ttl });
        Background {
            keeper: if site.scenario.has_addresses { Some(Keeper::new(site, interface_name)) } else { None },
            has_command,
            check: Flapping::new(host.true_time(), check_us, self.rng.fork()),
            health: Health::new(self.ttl / 8, self.rng.u32(1..=2), BootTime::default()),
            holding: None,
        }
    }

    fn take_lock(&mut self, client: &mut Client, process: &LockProcess<'_>) -> Option<LockKey> {
        let host = process.host;
        if !process.site.scenario.has_addresses {
            host.next_tag();
            let mut lock = LockKey::new(host, KEY, self.ttl);
            return if self.wait_for_lock(host, client, &mut lock) { Some(lock) } else { None };
        }

        let standby = Standby {
            key: KEY,
            ttl: self.ttl,
            wait: None,
            preference: process.preference.as_ref(),
            refuses_other_form: false,
        };
        match standby.take(client, process) {
            Ok(WaitEnd::Granted(lock)) => Some(*lock),
            Ok(WaitEnd::Exiting) => None,
            Ok(WaitEnd::TimedOut) => panic!("a wait without a limit has run out"),
            Err(error) => {
                effect_of(host, &error);
                None
            }
        }
    }
}

/// Returns whether the run before the wait has succeeded. It gets no second try.
fn run_first_stop(host: &SimHost, site: &Site) -> bool {
    if site.daemon.lock().is_running {
        host.mark(Mark::ServiceOutlivedKeva);
    }
    site.daemon.lock().start_run(host.true_time());
    let deadline = host.true_time() + micros(StopSchedule::new(site.scenario.ttl).timeout());
    let until = site.daemon.lock().next_exit_at().min(deadline);
    while host.true_time() < until {
        host.pause_until(until);
    }

    let mut daemon = site.daemon.lock();
    daemon.catch_up(host.true_time());
    daemon.take_result(host.true_time()) == Some(true)
}

struct LockProcess<'a> {
    host: &'a SimHost,
    site: &'a Site,
    preference: Option<Preference>,
    background: Shared<Background>,
    line_reader: Client,
}

impl LockProcess<'_> {
    fn hold(&mut self, client: &mut Client, mut lock: LockKey, release_timeout: Option<Duration>) {
        let scenario = self.site.scenario;
        lock.stops_at_once = !scenario.has_command;
        let tenure = Tenure::new(TenureOptions {
            ttl: scenario.ttl,
            has_command: scenario.has_command,
            has_stop_command: scenario.has_stop_command,
            may_yield: self.preference.is_some(),
            timeout: client.timeout(),
            release_timeout,
        });
        self.background.lock().holding = Some(Holding::new(self.host, self.site, tenure, lock.deadlines()));
        self.host.report(Report::Failover(FailoverReport::Granted));

        let stage = match lock.keep_while_needed(client, self) {
            Ok(Some(_)) => RenewerStage::Renewing,
            Ok(None) => RenewerStage::Ended,
            Err(_) => RenewerStage::Failed,
        };
        self.with_holding(|holding| holding.renewer = stage);
        let within = self.await_release(u64::MAX).expect("it waits without a limit");
        if stage != RenewerStage::Ended {
            match lock.release(&mut client.call().within(within)) {
                Ok(true) if scenario.has_stop_command => self.host.mark(Mark::ReleasedAfterStop),
                Ok(_) => {}
                Err(error) => {
                    effect_of(self.host, &error);
                }
            }
        }
        self.background.lock().holding = None;
    }

    /// Returns the timeout for the release, once that is due. Without a release, the process exits here.
    fn await_release(&mut self, until: u64) -> Option<Duration> {
        loop {
            let due_at = self.host.advance_background();
            match self.with_holding(|holding| holding.errand) {
                Some(Errand::Release { within }) => return Some(within),
                Some(Errand::LookUpRanks) => self.look_up_ranks(),
                None if until <= self.host.true_time() => return None,
                None => self.host.pause_until(until.min(due_at)),
            }
        }
    }

    fn ranking(&self) -> Option<Ranking> {
        let preference = self.preference.clone()?;
        Some(Ranking { key: KEY.to_owned(), service: None, preference: Some(preference), has_program: false })
    }

    fn look_up_ranks(&mut self) {
        let ranking = self.ranking().expect("only a host with a preference gives way");
        self.host.report(Report::Failover(FailoverReport::ReadsLine));
        let mut call = self.line_reader.call().within(CLAIM_LOOK_TIMEOUT);
        let on_ranks = || {
            self.background.lock().holding.as_mut().expect("the lock was granted").may_be_outranked = true;
        };
        // Without a service, the value of the holder has no effect on its rank.
        let must_yield = matches!(ranking.look(&mut call, "", true, &on_ranks), Ok(Some(_)));
        if must_yield {
            self.host.report(Report::Failover(FailoverReport::Yields));
        }

        let now = self.host.now();
        self.with_holding(|holding| {
            holding.tenure.on_rank_lookup(now, must_yield);
            holding.errand.take_if(|errand| *errand == Errand::LookUpRanks);
        });
    }

    fn with_holding<T>(&self, act: impl FnOnce(&mut Holding) -> T) -> T {
        act(self.background.lock().holding.as_mut().expect("the lock was granted"))
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.background.lock().keeper.as_ref()?.obstacle.clone()
    }
}

impl Holder for LockProcess<'_> {
    fn pause(&mut self, time: Duration) -> Option<Duration> {
        self.await_release(self.host.true_time() + micros(time))
    }

    fn on_renewed(&mut self, deadlines: Deadlines) {
        self.with_holding(|holding| holding.on_renewed(self.host, deadlines));
    }
}

impl Candidate for LockProcess<'_> {
    fn is_well(&self) -> bool {
        let is_well = self.obstacle().is_none() && !self.background.lock().health.is_sick();
        if !is_well {
            self.host.report(Report::Failover(FailoverReport::Sick));
        }
        is_well
    }

    fn must_exit(&self) -> bool {
        let has_foreign_address = matches!(self.obstacle(), Some(Obstacle::Permanent(_)));
        if has_foreign_address {
            self.host.mark(Mark::ForeignAddressFound);
        }
        has_foreign_address || self.host.has_signal()
    }

    fn pause(&self, time: Duration) {
        self.host.pause(time);
    }

    fn on_event(&self, event: StandbyEvent) {
        match event {
            StandbyEvent::Joins { has_claim } => {
                self.host.next_tag();
                self.host.report(Report::Failover(FailoverReport::Joins { has_claim }));
            }
            StandbyEvent::Left => self.host.mark(Mark::SickStandbyLeft),
            StandbyEvent::Phase(_) => {}
        }
    }
}
