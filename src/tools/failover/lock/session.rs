//! The main loop of `keva lock`: wait for the lock, and then hold it.
//!
//! A command runs at most once. The process queues again if it has only addresses, or if it has passed the lock on
//! before its command had started.

use std::time::Duration;

use crate::client::Client;
use crate::client::lock::{LockKey, WaitPhase};
use crate::tools::failover::group::standby::Members;
use crate::tools::failover::lock::Lock;
use crate::tools::failover::lock::address::keeper::AddressKeeper;
use crate::tools::failover::lock::check::BackgroundCheck;
use crate::tools::failover::lock::holders::Holders;
use crate::tools::failover::lock::holding::{Duties, Holding};
use crate::tools::failover::lock::resident::stay_in_memory;
use crate::tools::failover::lock::standby::StandbyHost;
use crate::tools::failover::lock::stop_command::StopCommand;
use crate::tools::failover::lock::workload::Workload;
use crate::tools::failover::rules::{Ranking, Standby};
use crate::tools::failure::Failure;
use crate::tools::mistakes::delegated::warn_of_delegated_service;
use crate::tools::mistakes::spelling::warn_of_unfinished_key;
use crate::tools::process::signals::{Deferral, Signals};
use crate::tools::process::worker::{IdleWorker, start_log_writer};
use crate::tools::reporting;
use crate::tools::terminal::output::{is_attended, is_logging};

/// The default of `--release-timeout` with `--address` or `--stop`. It can be long, because `keva` then cleans up
/// itself, and no script waits for its exit to do that.
const CLEAN_RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum for the default interval and timeout of a health check with `--address`, where the TTL is short.
const ADDRESS_CHECK_TIME_MIN: Duration = Duration::from_secs(1);

/// The context of one `keva lock` process, which may wait for the lock and hold it several times.
struct Session<'a> {
    arguments: &'a Lock,
    workload: &'a Workload,
    ttl: Duration,
    addresses: Option<&'a AddressKeeper>,
    ranking: Option<&'a Ranking>,
    signals: &'a Signals,
}

impl Lock {
    /// Prepares the process and its addresses, and runs the main loop.
    pub(super) fn serve(
        &self,
        workload: &Workload,
        client: Client,
        ranking: Option<&Ranking>,
        signals: &Signals,
    ) -> Result<(), Failure> {
        if self.slots.is_none() {
            warn_of_unfinished_key(&self.key);
        }
        // Stopping the command or removing the addresses must never wait for a disk.
        stay_in_memory();
        start_log_writer();

        let ttl = self.ttl(workload);
        let addresses = self.floating.start(&client, ttl, signals)?;
        let session =
            Session { arguments: self, workload, ttl, addresses: addresses.as_ref(), ranking, signals };
        match workload {
            Workload::Addresses => session.serve_addresses(client),
            Workload::Command { words, .. } => {
                match session.stop_command() {
                    Some(mut stop_command) => stop_command.run_first(signals)?,
                    None => warn_of_delegated_service(words),
                }
                session.run_command(client, None)
            }
            Workload::Group(group) => {
                let (_reservation, members) = group.prepare(&self.key, &client, signals)?;
                session.run_command(client, Some(&members))
            }
        }
    }
}

impl<'a> Session<'a> {
    /// Serves addresses without a command. Returns only with a failure, or with a signal pending.
    fn serve_addresses(&self, mut client: Client) -> Result<(), Failure> {
        let _deferral = self.signals.defer();
        let consequence =
            "this host takes no address until it succeeds (it must work without the address, too)";
        let check = self.arguments.health.start(self.check_time(), Duration::ZERO, consequence);
        let check = check.map(|check| BackgroundCheck::start(check, self.signals)).transpose()?;
        loop {
            let worker = IdleWorker::start(self.signals.waker())?;
            let lock = self.wait_as_standby(&mut client, check.as_ref(), None)?;
            let duties = Duties { standby_check: check.as_ref(), ..self.duties() };
            let next_client = client.sibling();
            let ending =
                Holding::begin(&self.arguments.key, lock, client, worker, duties, self.signals).run();
            ending.result_without_command()?;
            client = next_client;
        }
    }

    fn run_command(&self, mut client: Client, members: Option<&Members>) -> Result<(), Failure> {
        let Session { arguments, signals, .. } = *self;
        let is_standby = self.addresses.is_some()
            || members.is_some()
            || arguments.ready.is_some()
            || arguments.prefer.is_given();
        loop {
            let worker = IdleWorker::start(signals.waker())?;
            let (deferral, mut lock) = if is_standby {
                (signals.defer(), self.wait_as_standby(&mut client, None, members)?)
            } else {
                self.wait(&mut client)?
            };

            if let Some(members) = members {
                if let Some(mount_key) = members.needed_mount_key() {
                    lock.require_mount_key(mount_key);
                }
                reporting::report(|status, _| status.setup.has_reservation = Some(members.has_reservation()));
            }

            let check =
                arguments.health.start(self.check_time(), arguments.check_start, "stopping the command");
            let duties = Duties { check, ..self.duties() };
            let next_client = client.sibling();
            let ending = Holding::begin(&arguments.key, lock, client, worker, duties, signals).run();
            if ending.job.shutdown().is_some() {
                deferral.keep_until_exit();
            }
            if !ending.has_passed_lock_on() {
                return ending.result_with_command();
            }
            ending.result_without_command()?;
            client = next_client;
        }
    }

    /// What this host runs while it holds the lock. The caller adds the health checks.
    fn duties(&self) -> Duties<'a> {
        let stop_command = self.stop_command();
        let mut release_timeout = self.arguments.release_timeout;
        if self.addresses.is_some() || stop_command.is_some() {
            release_timeout.get_or_insert(CLEAN_RELEASE_TIMEOUT);
        }
        Duties {
            addresses: self.addresses,
            workload: self.workload,
            grace: self.arguments.grace,
            stop_command,
            ranking: self.ranking,
            release_timeout,
            check: None,
            standby_check: None,
        }
    }

    fn stop_command(&self) -> Option<StopCommand> {
        Some(StopCommand::new(self.workload.stop_command()?, self.ttl))
    }

    /// The default interval and timeout of a health check.
    fn check_time(&self) -> Duration {
        let third = self.ttl / 3;
        if self.addresses.is_some() { third.max(ADDRESS_CHECK_TIME_MIN) } else { third }
    }

    /// Starts the check of `--ready`, if that is given.
    fn start_ready_check(&self) -> Result<Option<BackgroundCheck>, Failure> {
        let options = self.arguments.health.with_script(self.arguments.ready.clone());
        let consequence = "this host does not wait for the lock until --ready succeeds";
        let Some(mut check) = options.start(self.check_time(), Duration::ZERO, consequence) else {
            return Ok(None);
        };
        // It may call a remote API, whose rate limit would then keep it failing.
        check.health.keep_interval();
        BackgroundCheck::start(check, self.signals).map(Some)
    }

    /// Waits for the lock while `check` and `--ready` pass, and none of the `members` is active. It keeps trying even if
    /// the cluster is down from the start. The caller defers the signals.
    fn wait_as_standby(
        &self,
        client: &mut Client,
        check: Option<&BackgroundCheck>,
        members: Option<&Members>,
    ) -> Result<LockKey, Failure> {
        let Session { arguments, addresses, signals, .. } = *self;
        let watch = members.map(|members| members.watch(client.another(), signals)).transpose()?;
        let ready = self.start_ready_check()?;

        let preference = self.ranking.and_then(|ranking| ranking.preference.as_ref());
        let standby = Standby {
            key: &arguments.key,
            ttl: self.ttl,
            wait: arguments.wait,
            preference,
            refuses_other_form: self.workload.has_program(),
        };
        let checks = check.into_iter().chain(&ready).collect();
        let result =
            StandbyHost { standby, addresses, checks, members: watch.as_ref(), signals }.take(client);
        if let Some(ready) = ready {
            ready.stop();
        }
        if let Some(watch) = watch {
            watch.stop();
        }
        result
    }

    /// Waits for the lock, regardless of this host's health. Signals are deferred whenever this client may have the
    /// key.
    fn wait(&self, client: &mut Client) -> Result<(Deferral<'a>, LockKey), Failure> {
        let Session { arguments, signals, .. } = *self;
        let mut lock = LockKey::new(client.host(), &arguments.key, self.ttl);
        lock.refuses_other_form = true;
        if let Some(slots) = arguments.slots {
            lock.use_slots(slots)?;
        }
        reporting::report(|status, now| status.join(now, &lock));

        let mut holders = Holders::new(client.another(), &lock);
        let mut deferral = None;
        let mut report = |phase| match phase {
            WaitPhase::Writing => deferral = Some(signals.defer()),
            WaitPhase::Idle => deferral = None,
            WaitPhase::Withdrawing => signals.end_at_second(),
            WaitPhase::GrantExpired => holders.explain_expired_grant(),
            WaitPhase::Blocked(position) => {
                holders.announce(position, arguments.health.is_given() || is_logging());
            }
        };

        let is_held =
            lock.take(&mut client.call().unless(&|| signals.is_pending()), arguments.wait, &mut report)?;
        if !is_held {
            // The client is copied again, because the wait may have switched it to a better node.
            return Err(Holders::new(client.another(), &lock).busy(client.timeout()));
        }
        holders.announce_grant(&arguments.key, self.workload.stop_command().is_some() && is_attended());
        Ok((deferral.expect("a grant follows a write"), lock))
    }
}
