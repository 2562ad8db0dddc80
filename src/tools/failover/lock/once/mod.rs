//! `keva once`: runs a command only on the first host that creates a key.
//!
//! A running job keeps its lease during an outage of the whole cluster, because the time to live then stands
//! still. A call that starts during an outage fails after `--timeout`, and may still have used up the period.
//! A job that must stop when its host is cut off belongs under `keva lock`.

mod clock_check;
pub(in crate::tools) mod period;
mod renewer;
mod skip;

use std::ffi::OsString;
use std::time::{Duration, SystemTime};

use clap::Args;
use jiff::Timestamp;

use crate::client::Client;
use crate::client::listing::Listing;
use crate::client::lock::RELEASE_TIMEOUT;
use crate::client::observer::Silent;
use crate::common::services::{Kind, Reason, short_checksum};
use crate::tools::duration::{duration_or_zero, ttl};
use crate::tools::failover::lock::deletion::deletion_timeout;
use crate::tools::failover::lock::once::clock_check::check_clock;
use crate::tools::failover::lock::once::period::Period;
use crate::tools::failover::lock::once::renewer::{Renewer, finish};
use crate::tools::failover::lock::once::skip::{explain_busy, explain_taken};
use crate::tools::failover::rules::{JOB_LEASE_TTL, JobEnd, JobPlan, JobRun, JobStart};
use crate::tools::failure::Failure;
use crate::tools::mistakes::lookup::look_before;
use crate::tools::mistakes::spelling::warn_of_unfinished_key;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::exit::Exit;
use crate::tools::process::job::Job;
use crate::tools::process::running_command::Protection;
use crate::tools::process::shutdown::{Leftovers, Shutdown};
use crate::tools::process::signals::Signals;
use crate::tools::process::worker::IdleWorker;
use crate::tools::reporting::{ServiceOption, extend_exit_wait, report};
use crate::tools::time_zone::local_zone;

/// The default of `--ttl`.
const TTL_DEFAULT: Duration = Duration::from_hours(20);

const HELP: &str = "\
Use this for a job that is in the crontab of many hosts. The first host to create the key runs the command. \
The other hosts do nothing and exit with 0; only a terminal is told. Without --until-success, the key stays \
until it expires, even if that host fails, so the command does not run twice.

With --every, the command runs once in each period, however often the hosts try. The key is KEY, a slash and \
the beginning of the period, which the command gets in KEVA_PERIOD. Periods above an hour follow local time.
  keva once report --every 1d -- make-report

To get one successful run a day, even if a host crashes during the job, let all hosts try every hour:
  keva once report --every 1d --until-success -- make-report

While an earlier run goes on, a call prints that run's host and age, and exits with 0. A run whose host is cut off \
for 30 seconds no longer holds other runs back, but is never stopped.

Without --every, --ttl must be shorter than the time between two runs, and longer than any host may be late. \
It stands still while the cluster is down, so an outage can cost the next run.

A run that gets SIGTERM, SIGINT or SIGQUIT through keva has failed. If the command then exits with 0, keva \
exits with 128 + that signal.

Exit codes (as for env and timeout): the command's own code, or 128 + the signal that ended it, or
  0    the key exists already, or an earlier run goes on, so the command was not run
  125  keva failed: invalid usage, no node answers, or with --every, the clock is wrong
  126  the command cannot be started (127: it was not found); nothing was done";

/// The arguments of `keva once`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = HELP, group = ServiceOption::only_with("every"))]
pub struct Once {
    /// The key that records the run
    pub(in crate::tools) key: String,

    /// Run the command once in each period of this length, such as 1d or 15m; at least 10s
    #[arg(long, value_name = "PERIOD", value_parser = Period::parse, conflicts_with = "ttl")]
    pub(in crate::tools) every: Option<Period>,

    /// Time to live of the key; after it expires, the command can run again [default: 20h]
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    ttl: Option<Duration>,

    /// Keep the key only if the command succeeds, so that a later call tries again after a failure or a crash
    #[arg(long)]
    pub(in crate::tools) until_success: bool,

    /// Run the command even while an earlier run goes on
    #[arg(long)]
    allow_overlap: bool,

    /// How long the command and its child processes may take to exit after SIGTERM, until they are killed
    /// [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    pub(in crate::tools) grace: Option<Duration>,

    #[command(flatten)]
    service: ServiceOption,

    /// The service is late after this time without a success, such as 74h for a job on weekdays
    /// [default: the period and 2h, but at most two periods]
    #[arg(long, value_name = "TIME", value_parser = ttl, requires = "service")]
    pub(in crate::tools) late_after: Option<Duration>,

    /// The command to run, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(in crate::tools) command: Vec<OsString>,
}

/// The period for which `keva once --every` tries to run its job, with the time limits of that run.
struct PeriodRun {
    name: String,
    latest_start: BootTime,
    late_after: Duration,
}

impl PeriodRun {
    /// Reports for `--service` that `keva once` was invoked for `period`. `revision` is set if this host has created
    /// the period's key.
    fn report_call(&self, period: &str, revision: Option<u64>) {
        report(|status, now| status.call(now, period, self.late_after, revision));
    }

    fn check_delay(&self) -> Result<(), Failure> {
        if !self.latest_start.has_passed() {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "the cluster answered long after the period {} had ended, so the command was not run; see keva \
             status",
            self.name
        )))
    }
}

impl Once {
    /// Whether each period has a key of its own, below the key that the user has named.
    pub(in crate::tools) fn has_periods(&self) -> bool {
        self.every.is_some()
    }

    /// How long the job may go without a success. `None` without `--every`.
    pub(in crate::tools) fn limit(&self) -> Option<Duration> {
        self.every.map(|period| self.limit_of(period))
    }

    fn limit_of(&self, period: Period) -> Duration {
        self.late_after.unwrap_or(period.late_after())
    }

    /// Runs the command if this process is the first to create the key.
    pub(crate) fn run(&self, client: Client, signals: &Signals) -> Result<(), Failure> {
        self.service.run(Kind::Once, &self.command, client, signals, |client| self.call(client, signals))
    }

    fn call(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        warn_of_unfinished_key(&self.key);
        if self.key.is_empty() {
            return Err(Failure::usage("the key is empty"));
        }
        let time = SystemTime::now();
        let read_at = BootTime::now();
        let mut plan = self.plan(Timestamp::try_from(time).map_err(Failure::failed)?);
        let Some(period) = self.every else { return self.run_if_first(client, &plan, None, signals) };

        let name = period.name(plan.called_at, &local_zone());
        plan.period = Some(name.clone());
        // With and without its last slash, the key names the same folder.
        let folder = self.key.strip_suffix('/').unwrap_or(&self.key);
        let seconds = period.length().as_secs().to_be_bytes();
        report(|status, _| status.checksum = Some(short_checksum([folder.as_bytes(), &seconds])));
        // Clocks are most often wrong just after a power cut, so the check waits for a majority.
        look_before(&mut client.call(), Listing::limited(&plan.period_key(), 1))?;
        check_clock(&client, time, read_at, period.skew_max())?;
        let late_after = self.limit_of(period);
        let run = PeriodRun { name, latest_start: read_at + period.delay_max(), late_after };
        self.run_if_first(client, &plan, Some(&run), signals)
    }

    /// The plan of a call at `called_at`, still without the name of its period.
    fn plan(&self, called_at: Timestamp) -> JobPlan {
        let ttl = self.ttl.unwrap_or(TTL_DEFAULT);
        JobPlan {
            key: self.key.clone(),
            period: None,
            ttl: self.every.map_or(ttl, Period::ttl),
            interval: self.every.map_or(ttl, Period::length),
            lease_ttl: JOB_LEASE_TTL,
            until_success: self.until_success,
            allows_overlap: self.allow_overlap,
            called_at,
        }
    }

    fn run_if_first(
        &self,
        mut client: Client,
        plan: &JobPlan,
        period_run: Option<&PeriodRun>,
        signals: &Signals,
    ) -> Result<(), Failure> {
        let timeout = client.timeout();
        let worker = IdleWorker::start(signals.waker())?;

        // A signal must not leave the key behind without the command having run.
        let deferral = signals.defer();
        let run = match JobRun::start(&mut client.call().unless(&|| signals.is_pending()), plan) {
            Ok(JobStart::Run(run)) => *run,
            skipped => {
                drop(deferral);
                return self.skip(&mut client, plan, period_run, &skipped?);
            }
        };
        if signals.is_pending() {
            finish(&mut client, &run, plan, JobEnd::NotStarted, RELEASE_TIMEOUT);
            return Ok(());
        }

        // The command uses the terminal now.
        client.report_to(Silent);
        let revision = run.revision;
        let renewer = Renewer::start(worker, client, run, plan);
        let exit = self.run_command(period_run, revision, signals);
        if exit.as_ref().is_ok_and(|exit| !exit.was_asked_to_stop()) {
            // Without its record, the run would count as killed until the next one.
            extend_exit_wait(BootTime::now() + timeout);
        }

        let end = match &exit {
            Ok(exit) => JobEnd::of(exit.reason()),
            Err(_) => JobEnd::NotStarted,
        };
        renewer.finish(end, deletion_timeout(exit.as_ref().ok(), timeout, deferral, signals));
        exit?.result_of_job()
    }

    /// Runs the command, and reports its start and its end. `revision` has created the period's key.
    fn run_command(
        &self,
        period_run: Option<&PeriodRun>,
        revision: u64,
        signals: &Signals,
    ) -> Result<Exit, Failure> {
        if let Some(run) = period_run {
            run.report_call(&run.name, Some(revision));
            run.check_delay()?;
        }
        let mut shutdown = Shutdown::new(self.grace);
        shutdown.leftovers = Leftovers::StayAfterSuccess;
        let mut job = Job::new(signals);
        job.start(&self.command, Protection::None, shutdown, |process| match period_run {
            Some(run) => process.env("KEVA_PERIOD", &run.name),
            None => process,
        });
        let exit = job.finish();
        let reason = exit.as_ref().map_or(Reason::NotStarted, Exit::reason);
        report(|status, now| status.end(now, reason));
        exit
    }

    /// Reports a call that does not run the command, and tells the user why.
    fn skip(
        &self,
        client: &mut Client,
        plan: &JobPlan,
        period_run: Option<&PeriodRun>,
        start: &JobStart,
    ) -> Result<(), Failure> {
        if let JobStart::Busy(lease) = start {
            if let Some(run) = period_run {
                run.report_call(lease.period_to_report(&run.name), None);
            }
            explain_busy(lease);
            return Ok(());
        }

        if let Some(run) = period_run {
            run.report_call(&run.name, None);
        }
        explain_taken(client, plan);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::fake_host::{A, FakeHost};
    use crate::tools::failure::EXIT_NOT_FOUND;

    #[test]
    fn a_free_key_starts_no_run_that_is_too_late() {
        let host = FakeHost::default();
        host.reply(&[A], "HTTP/1.1 200 OK\r\nKeva-Revision: 7\r\nContent-Length: 0\r\n\r\n");
        let once = Once {
            key: String::from("job"),
            every: None,
            ttl: None,
            until_success: false,
            allow_overlap: false,
            grace: None,
            service: ServiceOption::default(),
            late_after: None,
            command: vec![OsString::from("/no/such/job")],
        };
        let signals = Signals::new().expect("a socket pair");
        let failure = |latest_start| {
            let run = PeriodRun { name: String::from("today"), latest_start, late_after: TTL_DEFAULT };
            let plan = once.plan(Timestamp::UNIX_EPOCH);
            once.run_if_first(host.client(&[A]), &plan, Some(&run), &signals).expect_err("nothing runs")
        };
        assert_eq!(failure(BootTime::NEVER).code(), EXIT_NOT_FOUND);
        assert!(failure(BootTime::now()).to_string().contains("long after the period today"));
    }
}
