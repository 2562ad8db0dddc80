//! The operator's commands for services. This file is `keva services`, which shows their health.
//!
//! | module | what it holds |
//! |---|---|
//! | `command` | `keva service`, which only chooses its subcommand |
//! | `pause` | `keva service pause` and `resume` |
//! | `placement` | `keva service move`, `keva drain` and `keva undrain` |
//!
//! `common/services` has the formats and the verdicts, and `failover/rules` makes the decisions.

pub(crate) mod command;
mod pause;
pub(crate) mod placement;

use std::io::{IsTerminal as _, stderr};
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::client::{Client, Error, ErrorKind, Refusal};
use crate::common::services::{FOLDER, Overview};
use crate::common::util::text::for_terminal;
use crate::tools::duration::duration;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::reporting::service_name;
use crate::tools::terminal::output::{print, print_json, warn};

const PAUSE: Duration = Duration::from_millis(500);
/// The shortest timeout of a request under `--wait`. The last request gets it even after the deadline, so that the
/// command can say what is wrong.
const REQUEST_TIME_MIN: Duration = Duration::from_secs(2);

/// The arguments of `keva services`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
A service appears when lock, hold, once, pull or env runs with --service NAME. Any script can report a job too, \
with a time limit and its exit code:
  keva put _services/backup/nightly \"26h $?\"

SURVIVES says whether the service would go on after the loss of its host. Problems go to standard error. \
For the states, and to get mail when one changes, see keva help monitoring.

The token needs --read _services/.

Exit codes:
  0  the cluster has answered; with --strict: all services are ok or paused
  1  it has not; with --strict: a service is neither, or there are none")]
pub struct Services {
    /// Show only these services; one that has never reported is unknown [default: all that have reported]
    #[arg(value_name = "NAME", value_parser = service_name)]
    names: Vec<String>,

    /// Fail unless there are services, and all are ok or paused
    #[arg(long)]
    strict: bool,

    /// How long to wait for the command to pass [default: do not wait]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    wait: Option<Duration>,

    /// Print the JSON from GET /v1/services
    #[arg(long)]
    json: bool,
}

impl Services {
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let answer = match self.wait {
            // A copy of the client prints no notice of an outage, which cron would mail.
            Some(wait) => self.wait_for_pass(&mut client.another(), BootTime::now() + wait),
            None => client.call().services(&self.names),
        };
        let (overview, json) = answer.map_err(with_advice)?;
        self.refuse_mistyped_command(&overview)?;
        let printed =
            if self.json { print_json(&json) } else { print(for_terminal(&overview.table()).as_bytes()) };

        let mut problems: Vec<String> =
            overview.problem_lines().iter().map(|line| for_terminal(line)).collect();
        let failure = if self.strict { problems.pop().map(Failure::no) } else { None };
        for problem in &problems {
            warn(problem);
        }
        // A closed output pipe must not turn a failure into a success.
        failure.map_or(printed, Err)
    }

    /// Fails if the first name is probably meant as a command of `keva service`. A service may have such a name too.
    fn refuse_mistyped_command(&self, overview: &Overview) -> Result<(), Failure> {
        if let [action, _, ..] = self.names.as_slice()
            && matches!(action.as_str(), "install" | "uninstall" | "move" | "pause" | "resume")
            && overview.services.iter().any(|verdict| verdict.name == *action && verdict.hosts.is_empty())
        {
            return Err(Failure::usage(format!(
                "keva services only shows services; did you mean keva service {action}?"
            )));
        }
        Ok(())
    }

    fn wait_for_pass(&self, client: &mut Client, deadline: BootTime) -> Result<(Overview, Vec<u8>), Error> {
        let mut must_announce = stderr().is_terminal();
        loop {
            let time = deadline.time_left().max(REQUEST_TIME_MIN).min(client.timeout());
            let answer = client.call().within(time).services(&self.names);
            let is_final = match &answer {
                Ok((overview, _)) => overview.ok || !self.strict,
                Err(error) => {
                    error.is_denied()
                        || error.is_refused(Refusal::Invalid)
                        || error.kind == ErrorKind::NeedsUpgrade
                }
            };
            if is_final || deadline.has_passed() {
                return answer;
            }
            if must_announce && let Ok((overview, _)) = &answer {
                must_announce = false;
                warn(&format!("waiting for: {}", for_terminal(&overview.problem_lines().join(". "))));
            }
            thread::sleep(PAUSE.min(deadline.time_left()));
        }
    }
}

fn with_advice(mut error: Error) -> Error {
    if error.is_refused(Refusal::Forbidden) {
        error.reason += &format!("; give the token --read {FOLDER}");
    }
    error
}
