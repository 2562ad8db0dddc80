//! `keva hold`: keeps a key alive while a command runs.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;

use crate::client::listing::Listing;
use crate::client::lock::HeldKey;
use crate::client::observer::Silent;
use crate::client::{Call, Client, Error};
use crate::common::services::{Kind, Reason, ReportedState};
use crate::tools::duration::{duration_or_zero, lock_ttl};
use crate::tools::failover::lock::check::{Check, CheckOptions};
use crate::tools::failover::lock::deletion::deletion_timeout;
use crate::tools::failure::Failure;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::lookup::{find_permanent, look_before};
use crate::tools::mistakes::spelling::warn_of_unfinished_key;
use crate::tools::next_command;
use crate::tools::process::boot_time::{BootTime, IDLE_WAIT};
use crate::tools::process::exit::Exit;
use crate::tools::process::job::Job;
use crate::tools::process::running_command::Protection;
use crate::tools::process::shutdown::Shutdown;
use crate::tools::process::signals::Signals;
use crate::tools::process::worker::{IdleWorker, Shared};
use crate::tools::reporting::{ServiceOption, report};
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// Pause after a failed request.
const PAUSE: Duration = Duration::from_secs(1);

/// How long the start of the command waits for the cluster if `--check` is given.
const START_TIMEOUT: Duration = Duration::from_secs(1);

/// The arguments of `keva hold`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
The key shows that the command is running. keva writes the key, renews it while the command runs, and \
deletes it at the end. If this host fails or loses its connection, the key expires. When the connection is \
back, keva writes the key again.

If several processes hold the same key, for example during a restart, the newest value wins. An older \
process does not overwrite it, but writes its own value again if the key disappears.

  keva hold services/web/$(hostname) 192.0.2.7:80 -- nginx -g 'daemon off;'

With --check, the key exists only while the check succeeds. keva starts the command at once, even in an \
outage, writes the key after the first success, and deletes it after a failure. A check that takes too long has \
failed, and is killed with its child processes. Its standard output is discarded. Among several holders \
of one key, the one that became healthy last wins.

  keva hold services/web/$(hostname) 192.0.2.7:80 --check 'curl -sf localhost' -- nginx -g 'daemon off;'

Exit codes: the same as for keva lock.")]
pub struct Hold {
    /// The key
    pub(in crate::tools) key: String,

    /// The value; it cannot begin with a dash
    value: String,

    /// Time to live of the key: it expires after this time unless it is renewed; at least 1s
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = lock_ttl)]
    ttl: Duration,

    #[command(flatten)]
    health: CheckOptions,

    /// Delete the key as soon as a signal asks the command to stop, not when it has exited
    #[arg(long)]
    delete_on_stop: bool,

    /// How long the command and its child processes may take to exit after SIGTERM, until they are killed
    /// [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    pub(in crate::tools) grace: Option<Duration>,

    #[command(flatten)]
    force: Force,

    #[command(flatten)]
    service: ServiceOption,

    /// The command to run, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(in crate::tools) command: Vec<OsString>,
}

/// What the main thread tells the thread that keeps the key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyOrder {
    Keep,
    Delete,
    /// The command has ended: delete the key within `timeout`, and end the thread.
    Finish {
        timeout: Duration,
    },
}

/// The state that the main thread shares with the thread that keeps the key.
struct Orders {
    order: KeyOrder,
    /// The last request for the key has failed.
    has_failed: bool,
}

impl Hold {
    /// Keeps a key alive while a command runs.
    pub(crate) fn run(&self, client: Client, signals: &Signals) -> Result<(), Failure> {
        self.service.run(Kind::Hold, &[], client, signals, |client| self.serve(client, signals))
    }

    fn serve(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        warn_of_unfinished_key(&self.key);
        let timeout = client.timeout();
        let check = self.health.start(self.ttl / 3, self.ttl, "the key is not held until it succeeds");
        let worker = IdleWorker::start(signals.waker())?;
        let order = if check.is_none() { KeyOrder::Keep } else { KeyOrder::Delete };
        let mut key = HeldKey::new(&self.key, &self.value, self.ttl);
        if order == KeyOrder::Keep {
            self.warn_of_permanent_key(&mut client.call())?;
            key.keep(&mut client, &|| false)?;
        } else {
            self.check_key(&mut client, &key)?;
        }

        let deferral = signals.defer();
        // The command uses the terminal now.
        client.report_to(Silent);
        let name = self.key.clone();
        let orders = Orders { order, has_failed: false };
        let worker = worker.run(orders, move |orders| follow_orders(&name, &mut client, &mut key, orders));
        let exit = self.run_command(check, &worker.shared, signals);

        let timeout = deletion_timeout(exit.as_ref().ok(), timeout, deferral, signals);
        worker.shared.tell_worker(|orders| orders.order = KeyOrder::Finish { timeout });
        worker.join();
        exit?.result()
    }

    /// Checks before the command starts that the key is valid and may be written. An outage only causes a warning.
    fn check_key(&self, client: &mut Client, key: &HeldKey) -> Result<(), Failure> {
        let deadline = BootTime::now() + START_TIMEOUT;
        let is_late = || deadline.has_passed();
        let call = &mut client.call().before(deadline).unless(&is_late);
        match key.check_write(call).and_then(|()| self.warn_of_permanent_key(call)) {
            Err(error) if error.is_unanswered() => {
                warn(&format!("starting the command, and writing its key when the cluster answers: {error}"));
                Ok(())
            }
            result => Ok(result?),
        }
    }

    /// Says how to get the value of a permanent key back. A refusal would keep a service down after one `keva put`.
    fn warn_of_permanent_key(&self, call: &mut Call<'_>) -> Result<(), Error> {
        if !self.force.is_given()
            && let Some(revision) = self.permanent_revision(call)?
        {
            warn(&format!(
                "{} is a permanent key, which keva hold replaces and then deletes; to get its value from the history: {}",
                quoted(&self.key),
                next_command::get_at(revision, &self.key)
            ));
        }
        Ok(())
    }

    /// The revision of the key, if it exists and has no time to live.
    pub(in crate::tools) fn permanent_revision(&self, call: &mut Call<'_>) -> Result<Option<u64>, Error> {
        let listed = look_before(call, Listing::limited(&self.key, 1))?;
        Ok(find_permanent(&listed, &self.key).map(|listed| listed.revision))
    }

    /// Runs the command, and tells the other thread whether the key should exist meanwhile.
    fn run_command(
        &self,
        mut check: Option<Check>,
        orders: &Shared<Orders>,
        signals: &Signals,
    ) -> Result<Exit, Failure> {
        let mut job = Job::new(signals);
        job.start(&self.command, Protection::None, Shutdown::new(self.grace), |process| process);

        let is_checked =
            |command: Shutdown| !(command.has_exited() || self.delete_on_stop && command.was_asked());
        // A command that cannot be started must not be announced, even if its check would pass.
        while job.is_starting() && job.shutdown().is_some_and(is_checked) {
            job.wait(BootTime::NEVER);
        }
        if let Some(failure) = job.start_failure() {
            return Err(failure.clone());
        }

        while job.shutdown().is_some_and(is_checked) {
            if let Some(check) = &mut check {
                check.advance();
                give_order(orders, if check.health.is_passing() { KeyOrder::Keep } else { KeyOrder::Delete });
            }
            let has_key_failed = orders.lock().has_failed;
            report_health(check.as_ref(), &job, has_key_failed);
            job.wait(check.as_ref().map_or(BootTime::NEVER, Check::due_at));
        }

        drop(check);
        report(|status, now| status.set(now, ReportedState::Stopping));
        if self.delete_on_stop {
            give_order(orders, KeyOrder::Delete);
        }
        let exit = job.finish()?;
        report(|status, now| status.end(now, exit.reason()));
        Ok(exit)
    }
}

fn report_health(check: Option<&Check>, job: &Job<'_>, has_key_failed: bool) {
    report(|status, now| {
        if job.shutdown().is_some_and(|command| command.is_ending()) {
            status.set(now, ReportedState::Stopping);
        } else if check.is_some_and(|check| check.health.is_sick()) {
            status.fall_sick(now, Reason::CheckFailed);
        } else if check.is_some_and(|check| !check.health.is_passing()) {
            status.set(now, ReportedState::Starting);
        } else if has_key_failed {
            status.set(now, ReportedState::Sick(Reason::Error));
        } else {
            status.set(now, ReportedState::Active);
        }
    });
}

/// Tells the key's thread a new order. An unchanged order is not sent, because it would cut the backoff after a failure
/// short.
fn give_order(orders: &Shared<Orders>, new: KeyOrder) {
    if orders.lock().order != new {
        orders.tell_worker(|orders| orders.order = new);
    }
}

/// The loop of the thread that writes, renews and deletes the key. A request may take long, and signals must not wait
/// for it.
fn follow_orders(name: &str, client: &mut Client, key: &mut HeldKey, orders: &Shared<Orders>) {
    loop {
        let order = orders.lock().order;
        let is_outdated = || orders.lock().order != order;
        let result = match order {
            KeyOrder::Keep if !key.due_at().has_passed() => Ok(()),
            KeyOrder::Keep => key.keep(client, &is_outdated),
            KeyOrder::Delete => key.delete(&mut client.call().unless(&is_outdated)),
            KeyOrder::Finish { timeout } => {
                if let Err(reason) = key.delete(&mut client.call().within(timeout)) {
                    warn(&format!("cannot delete \"{name}\"; it will expire: {reason}"));
                }
                return;
            }
        };
        if is_outdated() {
            continue;
        }
        if let Err(reason) = &result
            && !orders.lock().has_failed
        {
            let verb = match order {
                KeyOrder::Keep if key.is_held() => "renew",
                KeyOrder::Keep => "write",
                _ => "delete",
            };
            warn(&format!("cannot {verb} \"{name}\", still trying: {reason}"));
        }

        if orders.lock().has_failed != result.is_err() {
            orders.tell_main(|orders| orders.has_failed = result.is_err());
        }
        if result.is_err() {
            orders.pause(PAUSE);
        } else if order == KeyOrder::Keep {
            orders.pause(key.due_at().time_left());
        } else {
            orders.pause(IDLE_WAIT);
        }
    }
}
