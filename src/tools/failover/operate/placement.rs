//! `keva service move`, `keva drain` and `keva undrain`.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, stderr};
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::client::{Client, Error, Refusal};
use crate::common::services::{FOLDER, KEYS_MAX, Kind, ServiceState, Verdict, folder_of};
use crate::common::util::holder_name::is_same_host;
use crate::common::util::text::for_terminal;
use crate::tools::duration::duration;
use crate::tools::failover::rules::{Goal, Placement, Progress, Withdrawal};
use crate::tools::failure::Failure;
use crate::tools::options::ClientOptions;
use crate::tools::process::boot_time::BootTime;
use crate::tools::reporting::service_name;
use crate::tools::terminal::output::{print, warn};

/// The pause between two readings of the services.
const PAUSE: Duration = Duration::from_millis(250);

/// The arguments of `keva service move`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
The active host gives way within five seconds. The move has succeeded when HOST is active, and its program has run \
for ten seconds. If that fails, another host takes over, and this command exits with 1. Ctrl-C ends only the wait.

The service then stays on HOST until it stops or moves, even if --prefer names another host. The token needs \
--write _services/NAME/. See keva help services.")]
pub(crate) struct Move {
    /// The service
    #[arg(value_parser = service_name)]
    name: String,

    #[command(flatten)]
    target: HostArguments,

    #[command(flatten)]
    options: ClientOptions,
}

/// The arguments of `keva drain`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Succeeds when each service of keva lock is active on another host, and no job runs on HOST. Otherwise it exits with 1, \
and HOST keeps a service until another host can take it.

HOST stays drained until keva undrain, even after a reboot. It still takes a service that no other host can run, and \
it still starts jobs. The token needs --write _services/. See keva help services.")]
pub struct Drain {
    #[command(flatten)]
    target: HostArguments,
}

/// The arguments of `keva undrain`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Succeeds when HOST is ready or active in each service of keva lock. Only services that prefer HOST move back. The \
token needs --write _services/. See keva help services.")]
pub struct Undrain {
    #[command(flatten)]
    target: HostArguments,
}

#[derive(Args, Clone, PartialEq, Eq, Debug)]
struct HostArguments {
    /// The host, as keva services shows it
    host: String,

    /// How long to wait for the result
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = duration)]
    wait: Duration,
}

impl Move {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        self.options.run(|| self.move_service(self.options.client()?))
    }

    fn move_service(&self, mut client: Client) -> Result<(), Failure> {
        let name = &self.name;
        let verdict = client.call().verdict(name).map_err(with_advice)?;
        if verdict.hosts.is_empty() {
            return Err(Failure::failed(format!("there is no service {name}; keva services lists them")));
        }
        let verdicts = [verdict];
        let Some(host) = self.target.find_host(&verdicts)? else {
            let hosts = describe_hosts(&verdicts);
            return Err(Failure::failed(format!(
                "{name} is not installed on {:?}; {hosts}",
                self.target.host
            )));
        };

        let mut placements = self.target.prepare(&mut client, Goal::Move, &verdicts, host)?;
        let result = self.target.pursue(&mut client, &mut placements);
        if result.is_err() {
            match placements[0].abandon(&mut client.call()) {
                Ok(Withdrawal::Done) => {
                    warn(&format!("the move to {host} is cancelled; a stop in progress continues"));
                }
                Ok(Withdrawal::TooLate) => {
                    warn(&format!("{host} has the lock already, so the move continues; see keva services"));
                }
                Ok(Withdrawal::Failed) | Err(_) => warn(&format!(
                    "cannot cancel the move, so {name} may still move to {host}; see keva services"
                )),
            }
        }
        result
    }
}

impl Drain {
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let host = &self.target.host;
        let mut placements = self.target.prepare_all(&mut client, Goal::Drain)?;
        if client.call().cluster().is_ok_and(|view| view.failures_tolerated == 0) {
            warn("the cluster cannot lose a node now; see keva status before you stop one");
        }
        let result = self.target.pursue(&mut client, &mut placements);
        if result.is_err() && placements.iter().any(Placement::may_be_drained) {
            warn(&format!(
                "{host} stays drained, so its services may move later; to end that, run keva undrain {host}"
            ));
        }
        result
    }
}

impl Undrain {
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let mut placements = self.target.prepare_all(&mut client, Goal::Undrain)?;
        self.target.pursue(&mut client, &mut placements)
    }
}

impl HostArguments {
    /// The name under which the host reports. The operator may leave out the domain.
    fn find_host<'a>(&self, verdicts: &'a [Verdict]) -> Result<Option<&'a str>, Failure> {
        let names = host_names(verdicts);
        if let Some(name) = names.get(self.host.as_str()) {
            return Ok(Some(name));
        }
        let similar: Vec<&str> = names.into_iter().filter(|name| is_same_host(name, &self.host)).collect();
        if similar.len() > 1 {
            return Err(Failure::failed(format!(
                "several hosts have that name; write one of {}",
                similar.join(", ")
            )));
        }
        Ok(similar.first().copied())
    }

    /// Prepares the drain or undrain of the host, for each of its services. The list is empty if the host's name is
    /// that of a node without services.
    fn prepare_all(&self, client: &mut Client, goal: Goal) -> Result<Vec<Placement>, Failure> {
        let verdicts = read_all_verdicts(client, goal)?;
        if let Some(host) = self.find_host(&verdicts)? {
            return self.prepare(client, goal, &verdicts, host);
        }

        let members = client.call().cluster()?.members;
        if !members.iter().any(|member| is_same_host(&member.identity, &self.host)) {
            return Err(Failure::failed(format!(
                "no host reports as {:?}; {}",
                self.host,
                describe_hosts(&verdicts)
            )));
        }
        // A node need not have the name of its host, so the operator must see the other names.
        print_line(&format!("the node {} reports no services; {}", self.host, describe_hosts(&verdicts)));
        self.prepare(client, goal, &verdicts, &self.host)
    }

    /// Prepares a move, drain or undrain for each service that lists `host`, or, in a drain, that the host may
    /// run without reporting, or under another name. If it is refused for one service, the whole command fails before
    /// any rank is changed.
    fn prepare(
        &self,
        client: &mut Client,
        goal: Goal,
        verdicts: &[Verdict],
        host: &str,
    ) -> Result<Vec<Placement>, Failure> {
        let mut placements = Vec::new();
        for verdict in verdicts {
            let Verdict { name, kind, hosts, .. } = verdict;
            // The host may hold this lock without reporting.
            let may_be_holder =
                goal == Goal::Drain && *kind == Some(Kind::Lock) && verdict.health() == ServiceState::Unknown;
            let is_listed = hosts.iter().any(|listed| listed.name == host);
            let may_be_renamed =
                goal == Goal::Drain && hosts.iter().any(|listed| is_same_host(&listed.name, host));
            if !may_be_holder && !is_listed && !may_be_renamed {
                continue;
            }
            match Placement::prepare(&mut client.call(), goal, name, host, self.wait)? {
                Ok(placement) => placements.push(placement),
                Err(reason) => return Err(Failure::failed(format!("{name}: {}", for_terminal(&reason)))),
            }
        }
        Ok(placements)
    }

    /// Advances the move, drain or undrain of each service until all are done at the same time, one fails, or `--wait`
    /// runs out. Then prints where each service runs.
    fn pursue(&self, client: &mut Client, placements: &mut [Placement]) -> Result<(), Failure> {
        let deadline = BootTime::now() + self.wait;
        let mut announced = Vec::new();
        loop {
            let round = match PlacementRound::run(client, placements) {
                Ok(round) => round,
                // The service may be on its way. If the move were withdrawn now, a third host could get it.
                Err(error) if error.is_unanswered() => PlacementRound::unanswered(),
                Err(error) => return Err(with_advice(error).into()),
            };
            if round.obstacles.is_empty() || round.has_failed || deadline.has_passed() {
                return round.conclude();
            }
            if stderr().is_terminal() {
                for obstacle in round.obstacles.iter().filter(|obstacle| !announced.contains(*obstacle)) {
                    warn(&format!("{}; waiting", for_terminal(obstacle)));
                }
            }
            announced = round.obstacles;
            thread::sleep(PAUSE.min(deadline.time_left()));
        }
    }
}

/// The result of advancing the move, drain or undrain of each service by one step.
#[derive(Default)]
struct PlacementRound {
    /// A line of output for each service.
    lines: Vec<String>,
    /// For each service whose move, drain or undrain is not done, the reason.
    obstacles: Vec<String>,
    has_failed: bool,
}

impl PlacementRound {
    fn run(client: &mut Client, placements: &mut [Placement]) -> Result<PlacementRound, Error> {
        let mut round = PlacementRound::default();
        for placement in placements {
            let progress = placement.advance(&mut client.call())?;
            let service = placement.service();
            if matches!(progress, Progress::Failed(_)) {
                round.has_failed = true;
            }
            match progress {
                Progress::Done(text) => round.lines.push(format!("{service}: {text}")),
                Progress::Waiting(reason) | Progress::Failed(reason) => {
                    round.lines.push(format!("{service}: {}", placement.whereabouts()));
                    round.obstacles.push(format!("{service}: {reason}"));
                }
            }
        }
        Ok(round)
    }

    /// The result of a round during an outage of the cluster.
    fn unanswered() -> PlacementRound {
        let obstacle =
            String::from("the cluster does not answer, so the active hosts are unknown; see keva status");
        PlacementRound { obstacles: vec![obstacle], ..PlacementRound::default() }
    }

    fn conclude(self) -> Result<(), Failure> {
        for line in &self.lines {
            print_line(line);
        }
        if self.obstacles.is_empty() {
            return Ok(());
        }
        let prefix = if self.has_failed { "" } else { "--wait has run out. " };
        Err(Failure::failed(format!("{prefix}{}", for_terminal(&self.obstacles.join(". ")))))
    }
}

/// The verdicts on all services, except those that have only pings: the name of a ping need not be a host.
fn read_all_verdicts(client: &mut Client, goal: Goal) -> Result<Vec<Verdict>, Failure> {
    let mut verdicts = Vec::new();
    for (name, key_count) in client.call().wrapped_services().map_err(with_advice)? {
        let verdict = client.call().verdict(&name).map_err(with_advice)?;
        let is_unaffected = matches!(verdict.kind, Some(Kind::Hold | Kind::Pull | Kind::Env));
        if key_count > KEYS_MAX && goal == Goal::Drain && !is_unaffected {
            return Err(Failure::failed(format!(
                "the hosts of {name} are unknown, because it has over {KEYS_MAX} keys; delete old pings below {}",
                folder_of(&name)
            )));
        }
        verdicts.push(verdict);
    }
    Ok(verdicts)
}

fn host_names(verdicts: &[Verdict]) -> BTreeSet<&str> {
    verdicts.iter().flat_map(|verdict| &verdict.hosts).map(|host| host.name.as_str()).collect()
}

fn describe_hosts(verdicts: &[Verdict]) -> String {
    let names = Vec::from_iter(host_names(verdicts));
    if names.is_empty() {
        return String::from("no host has reported a service");
    }
    format!("the known hosts are {}", for_terminal(&names.join(", ")))
}

/// Prints a line, and ignores a failure. A script may reboot a host after exit code 0, so a closed output pipe must not
/// change that code.
fn print_line(line: &str) {
    let _ = print(format!("{}\n", for_terminal(line)).as_bytes());
}

fn with_advice(mut error: Error) -> Error {
    if error.is_refused(Refusal::Forbidden) {
        error.reason += &format!("; use a token with --write {FOLDER}");
    }
    error
}
