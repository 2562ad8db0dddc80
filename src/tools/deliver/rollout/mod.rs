//! `keva rollout`, and the part of `pull` and `env` in a rollout.

pub(super) mod link;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::{Args, value_parser};

use crate::client::Client;
use crate::client::watch::KeySet;
use crate::common::util::columns::aligned;
use crate::common::util::shell::shell_word;
use crate::tools::deliver::prefix::Prefix;
use crate::tools::deliver::report::{Warnings, one_line, with_output};
use crate::tools::deliver::rules::{HostProgress, HostState, Rollout, RolloutChange, RolloutVerdict, Survey};
use crate::tools::duration::{duration_or_zero, rough_text};
use crate::tools::failure::Failure;
use crate::tools::keys::mirror::Mirror;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::job::Job;
use crate::tools::process::signals::Signals;
use crate::tools::terminal::output::{print, warn};
use crate::tools::terminal::progress::ProgressMeter;
use crate::tools::terminal::table::{counted, quoted};

/// The most hosts that the table shows. Any client with write access could create any number of reports.
const HOSTS_SHOWN_MAX: usize = 1_000;
/// How long to wait before a warning that too few hosts report. Hosts that were just started have reported by then.
const MISSING_HOSTS_NOTICE: Duration = Duration::from_secs(3);

/// The arguments of `keva rollout`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
It waits until each keva pull --rollout and keva env --rollout of the prefix has the current keys, or until one \
has failed. Then it shows each host's result. It changes nothing.

It also waits for each host that has crashed or is cut off, and for each host with --service, even if that was \
stopped. A host that has never started is unknown: give the number of all hosts with --hosts.

  keva push conf.d nginx/ --delete && keva rollout nginx/

Exit codes: 0 if all hosts have the keys, 1 if the rollout has failed, and 124 after --wait.")]
pub struct AwaitRollout {
    /// The prefix that the hosts follow
    #[arg(value_parser = Prefix::parse)]
    prefix: Prefix,

    /// Wait until at least this many hosts have the keys, and not for other hosts that are off
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    hosts: Option<u32>,

    /// Give up after this time
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero, default_value = "10m")]
    wait: Duration,

    /// Print the output of a command that has failed, even without a terminal; it may quote secrets
    #[arg(long)]
    show_output: bool,
}

impl AwaitRollout {
    /// Waits for the hosts, and prints their results.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        let deadline = BootTime::now() + self.wait;
        let rollout = Rollout::new(&self.prefix.0)?;
        let change = rollout.read_change(&mut client.call())?;
        let reports = client.call().read_set(&rollout.folder())?;
        let mut survey = self.survey(&rollout, &change, &reports);
        if survey.hosts.is_empty() && self.prefix.entries(&change.set).is_empty() {
            return Err(Failure::no(format!(
                "{}; check the prefix with keva keys",
                self.prefix.describe_absence()
            )));
        }

        if survey.verdict(self.hosts_min()) == RolloutVerdict::Open {
            let mirror = |prefix| Mirror::start(client.another(), vec![prefix], Duration::ZERO, signals);
            let mut observer = Observer {
                key_mirror: mirror(self.prefix.0.clone())?,
                report_mirror: mirror(rollout.folder())?,
                client,
                rollout: &rollout,
                change,
                reports,
                command: self,
                warnings: Warnings::default(),
            };
            survey = self.await_verdict(&mut observer, survey, deadline, signals)?;
        }

        let shows_output = self.show_output || io::stdout().is_terminal();
        let printed = print(table(&survey, shows_output).as_bytes());
        if let Some(holder) = &survey.lock_holder
            && survey.hosts.iter().any(HostProgress::is_pending)
        {
            warn(&format!(
                "{} holds the lock {}, so no other host can try a change; if that process hangs, kill it",
                one_line(holder),
                quoted(&rollout.lock_key())
            ));
        }
        self.conclude(&survey, &rollout).and(printed)
    }

    fn hosts_min(&self) -> usize {
        self.hosts.map_or(1, |hosts| hosts as usize)
    }

    fn survey(&self, rollout: &Rollout, change: &RolloutChange, reports: &KeySet) -> Survey {
        let mut survey = Survey::new(rollout, change, &reports.values);
        if self.hosts.is_none() {
            survey.expect_recorded_hosts(rollout, &reports.values);
        }
        survey
    }

    fn await_verdict(
        &self,
        observer: &mut Observer<'_>,
        mut survey: Survey,
        deadline: BootTime,
        signals: &Signals,
    ) -> Result<Survey, Failure> {
        let mut progress = ProgressMeter::start("waiting for the hosts");
        let mut notice_at = BootTime::now() + MISSING_HOSTS_NOTICE;
        while survey.verdict(self.hosts_min()) == RolloutVerdict::Open && !deadline.has_passed() {
            if let Some(newer) = observer.take_survey(deadline)? {
                survey = newer;
                let done = survey.hosts.iter().filter(|host| !host.is_pending()).count();
                let total = survey.hosts.len() + survey.absent.len();
                progress.report(done as u64, total.max(self.hosts_min()) as u64);
                continue;
            }

            if notice_at.has_passed() {
                notice_at = BootTime::NEVER;
                if let Some(missing) = self.describe_missing_hosts(&survey) {
                    warn(&format!("still waiting: {missing}"));
                }
            }
            Job::new(signals).wait(deadline.min(notice_at));
        }
        Ok(survey)
    }

    fn describe_missing_hosts(&self, survey: &Survey) -> Option<String> {
        if let Some(host) = survey.absent.first() {
            return Some(format!(
                "{} does not report; start it again, or if it has left permanently, run: keva rm {}",
                one_line(&host.member.host),
                one_line(&shell_word(&host.record_key))
            ));
        }
        let count = survey.member_count();
        if count >= self.hosts_min() {
            return None;
        }
        let advice = match survey.find_namesake() {
            Some(member) => format!(
                "several have the host name {}, and count as one: give each its own name",
                one_line(&member.host)
            ),
            None => String::from("check that keva pull or keva env runs there with --rollout"),
        };
        Some(format!(
            "{count} of {} report for {}; {advice}",
            counted(self.hosts_min() as u64, "host"),
            quoted(&self.prefix.0)
        ))
    }

    fn conclude(&self, survey: &Survey, rollout: &Rollout) -> Result<(), Failure> {
        if survey.verdict(self.hosts_min()) == RolloutVerdict::Complete {
            return Ok(());
        }
        if !survey.has_failure() {
            let cause = self.describe_missing_hosts(survey);
            let cause = cause.as_deref().unwrap_or("wait again, or see the logs of the hosts above");
            return Err(Failure::busy(format!(
                "the rollout is not complete after {}: {cause}",
                rough_text(self.wait)
            )));
        }

        let retry = format!("keva rm {}", quoted(&rollout.stop_key()));
        let Some(stop) = &survey.stop else {
            return Err(Failure::failed(
                "a host was already unhealthy, cannot write its files, or has not recovered from an earlier change; \
                 repair the host or restart its service, or correct the keys or its --validate and --check. If it \
                 lacks the keys, it tries again within 5 minutes",
            ));
        };
        let Some(owner) = stop.owner() else {
            return Err(Failure::failed(format!("the rollout is paused; continue it with: {retry}")));
        };
        let causes = if stop.templates().is_some() { "the keys or its template" } else { "the keys" };
        Err(Failure::failed(format!(
            "{} stopped the rollout; correct {causes}, or try again with: {retry}",
            one_line(&owner.host)
        )))
    }
}

/// After `keva push`, tells a user at a terminal that the hosts try the change one at a time, and that `keva rollout`
/// shows the result. Prints nothing if no host reports a rollout of this prefix, or if the token may not read the
/// reports.
pub(super) fn suggest_rollout(client: &Client, prefix: &str) {
    if io::stderr().is_terminal()
        && let Ok(rollout) = Rollout::new(prefix)
        && let Ok(reports) = client.another().call().single_round().probe(&rollout.report_folder())
        && reports.has_keys
    {
        warn(&format!(
            "the hosts try this change one at a time; see the result with: keva rollout {}",
            quoted(prefix)
        ));
    }
}

/// Watches the keys and the hosts' reports for `keva rollout`. A change of either wakes the main thread.
struct Observer<'a> {
    client: Client,
    rollout: &'a Rollout,
    key_mirror: Mirror,
    report_mirror: Mirror,
    change: RolloutChange,
    reports: KeySet,
    command: &'a AwaitRollout,
    warnings: Warnings,
}

impl Observer<'_> {
    /// Computes the hosts' progress again. Returns `None` if nothing has changed, or if the cluster has not answered by
    /// the deadline.
    fn take_survey(&mut self, deadline: BootTime) -> Result<Option<Survey>, Failure> {
        let has_other_keys = self.key_mirror.take()?.is_some();
        match self.report_mirror.take()? {
            Some(reports) => self.reports = reports,
            None if has_other_keys => {}
            None => return Ok(None),
        }

        let survey = self.command.survey(self.rollout, &self.change, &self.reports);
        if !has_other_keys && survey.verdict(self.command.hosts_min()) == RolloutVerdict::Open {
            return Ok(Some(survey));
        }

        // A verdict needs the newest keys, and the mirror may be behind the hosts.
        let change = loop {
            match self.rollout.read_change(&mut self.client.call().before(deadline)) {
                Ok(change) => break change,
                Err(error) if !error.is_unanswered() => return Err(error.into()),
                Err(_) if deadline.has_passed() => return Ok(None),
                Err(error) => self.warnings.warn(format!("still waiting: {error}")),
            }
        };
        if change.hash != self.change.hash {
            warn("the keys have changed meanwhile; waiting for the newest ones");
        }
        self.key_mirror.skip(&change.set);
        self.change = change;
        Ok(Some(self.command.survey(self.rollout, &self.change, &self.reports)))
    }
}

/// A row for each host. The output of a failed command needs `shows_output`: a parser quotes the line that it refuses,
/// and the log of a CI job has more readers than the keys.
fn table(survey: &Survey, shows_output: bool) -> String {
    let reporting = survey.hosts.iter().map(|host| (&host.member, describe_state(host)));
    let absent = survey.absent.iter().map(|host| (&host.member, ("gone", "does not report")));
    let shown = Vec::from_iter(reporting.chain(absent).take(HOSTS_SHOWN_MAX));

    let mut rows = Vec::new();
    for (member, (state, detail)) in &shown {
        let mut name = one_line(&member.host);
        if shown.iter().any(|(other, _)| other.host == member.host && other.path != member.path) {
            name += &format!(":{}", one_line(&member.path));
        }
        rows.push([name, (*state).to_owned(), one_line(detail)]);
    }

    let mut text = String::new();
    for (index, line) in aligned(&rows).lines().enumerate() {
        match survey.hosts.get(index).and_then(|host| host.state.as_ref()) {
            Some(HostState::Failed(fault)) if shows_output => text += &with_output(line, &fault.output),
            Some(HostState::Failed(fault)) if !fault.output.is_empty() => {
                text +=
                    &with_output(line, "--show-output prints the command's output, which may quote secrets");
            }
            _ => text += line,
        }
        text.push('\n');
    }
    text
}

/// The word for a host's state, and its explanation.
fn describe_state(host: &HostProgress) -> (&'static str, &str) {
    match &host.state {
        Some(HostState::Waiting) => ("waiting", "has not had its turn"),
        Some(HostState::Trying) => ("trying", "has the turn"),
        Some(HostState::Current) => ("current", ""),
        Some(HostState::Failed(fault)) => ("failed", fault.reason.as_str()),
        Some(HostState::Stopped) => ("stopped", "has not tried the change"),
        None => ("silent", "began its trial, and is now down or cut off"),
    }
}
