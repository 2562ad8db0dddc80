//! `keva service install` and `uninstall`, which turn a wrapper's command line into a systemd unit, and remove it.
//!
//! | file | what it holds |
//! |---|---|
//! | `options`, `wrapper`, `request` | the command line |
//! | `calendar`, `schedule` | when a job will start, and whether its period and its limit fit that |
//! | `names`, `unit_text`, `quoting` | the names and the text of the units |
//! | `access_source`, `account`, `host_checks`, `cluster_checks`, `doubts` | the checks, which all run before the first write |
//! | `plan`, `files` | the changes to the host, in an order that can be interrupted and repeated |
//! | `startup` | the wait until the service works |
//! | `uninstall`, `guards` | the removal, and what it leaves |

mod access_source;
mod account;
mod calendar;
mod cluster_checks;
mod doubts;
mod files;
mod guards;
mod host_checks;
mod names;
mod options;
mod plan;
mod quoting;
mod request;
mod schedule;
mod startup;
pub(super) mod uninstall;
mod unit_text;
mod wrapper;

use std::ffi::OsString;

use clap::Args;

use crate::client::Client;
use crate::tools::failover::install::access_source::AccessSource;
use crate::tools::failover::install::account::Account;
use crate::tools::failover::install::cluster_checks::check_cluster;
use crate::tools::failover::install::doubts::{doubts_of_cluster, doubts_of_line};
use crate::tools::failover::install::files::{PlannedFile, Update};
use crate::tools::failover::install::host_checks::{check_host, require_root_and_systemd};
use crate::tools::failover::install::names::ServiceName;
use crate::tools::failover::install::options::InstallOptions;
use crate::tools::failover::install::plan::InstallPlan;
use crate::tools::failover::install::request::InstallRequest;
use crate::tools::failover::install::startup::start;
use crate::tools::failover::rules::Installation;
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failover::systemd::unit_path;
use crate::tools::failure::Failure;
use crate::tools::mistakes::force::Force;
use crate::tools::options::ClientOptions;
use crate::tools::process::signals::Signals;
use crate::tools::reporting::runner_checksum;
use crate::tools::terminal::output::{print, print_line, warn};

const HELP: &str = "\
Run the same command as root on each host. Begin where the service runs now, or it would run on two hosts. Create \
its token first, with keva access add NAME --for lock (or hold, once, pull, env), and copy NAME.access here.

Examples:
  keva service install address --address 192.0.2.100 --check 'curl -sf localhost'
  keva service install mqtt --address 192.0.2.100 --unit keva-scsi@data --unit /data --unit mosquitto
  keva service install worker --user worker -- /usr/local/bin/worker
  keva service install report --at 04:30 once report/runs --every 1d -- make-report
  keva service install nginx pull nginx/ /etc/nginx/conf.d --watch --rollout -- reload-nginx
  keva service install blog --user blog env blog/ --restart -- blog

keva checks the command, writes keva-NAME.service, starts it, and waits until this host is active or ready. A second \
run restarts the service only if a change needs that. KEVA_ACCESS_FILE and KEVA_ENDPOINT are ignored.

A job is late after the longest gap between its runs and 2h, such as 26h for a daily job. keva refuses two starts in \
one period of --every, unless they are retries with --until-success, and a local time that the clocks skip.

With --unit, keva stops those units, and lets them start only on the active host. If a process blocks \
a move by using a listed mount, keva kills it.

Exit codes:
  0  this host is active or ready, or the job is recorded and its timer runs
  1  a check, the start or the recording of a job has failed
  2  invalid usage, or a suspected mistake; nothing was written

More help: keva help services, keva lock --help";

/// The arguments of `keva service install`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = HELP)]
pub(super) struct Install {
    /// The service's name, the same on all hosts
    #[arg(value_parser = ServiceName::parse)]
    name: ServiceName,

    #[command(flatten)]
    options: InstallOptions,

    #[command(flatten)]
    force: Force,

    /// Options for keva lock NAME/lock; or one of lock, hold, once, pull and env with its arguments
    #[arg(value_name = "ARGUMENT", allow_hyphen_values = true)]
    arguments: Vec<OsString>,

    /// The command to run, with its arguments
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Install {
    pub(super) fn run(&self, signals: &Signals) -> Result<(), Failure> {
        // After the first of `arguments`, the parser puts all words there: also `--help`, `--` and the command.
        if self.arguments.iter().take_while(|word| *word != "--").any(|word| word == "--help" || word == "-h")
        {
            let mut parser = Install::augment_args(clap::Command::new("keva service install")).about(None);
            return print(parser.render_help().to_string().as_bytes());
        }
        let mut words = self.arguments.clone();
        if !self.command.is_empty() {
            words.push("--".into());
            words.extend_from_slice(&self.command);
        }

        let mut request = InstallRequest::parse(&self.name, &self.options, self.force, &words)?;
        if !request.options.print {
            require_root_and_systemd()?;
        }
        request.fit_schedule(&words, signals)?;
        if request.options.print {
            request.force.refuse(doubts_of_line(&request))?;
            let plan =
                InstallPlan::new(&request, AccessSource::find(&request).is_some(), Systemctl::new(signals))?;
            plan.warn_of_dangers();
            return print(plan.listing().as_bytes());
        }
        install(&request, signals).map_err(Failure::with_plain_code)
    }
}

fn install(request: &InstallRequest, signals: &Signals) -> Result<(), Failure> {
    let systemctl = Systemctl::new(signals);
    // The checks must see a unit or a line of fstab that the user has just added.
    systemctl.run(&["daemon-reload"])?;
    check_host(request, signals)?;
    let account = Account::find(request.options.user(), signals)?;
    account.check_programs(request)?;

    let source = AccessSource::read(request, account.user_id)?;
    let mut plan = InstallPlan::new(request, source.is_some(), systemctl)?;
    let mut client = checked_client(request, source.as_ref(), signals)?;
    request.force.refuse([doubts_of_line(request), doubts_of_cluster(request, &mut client)?].concat())?;
    if let Some(source) = source {
        let copy = PlannedFile::private(request.name.access_path(), source.content, account.user_id);
        if copy.needed_update() != Update::Nothing {
            warn(&format!("the service gets the token in {}", source.path.display()));
        }
        plan.add_first(copy);
    }

    plan.warn_of_dangers();
    let update = plan.needed_update();
    if update != Update::Nothing
        && let Some(pull) = request.wrapper.pull()
    {
        pull.announce_privacy(&client);
    }
    let is_unchanged = update == Update::Nothing && plan.is_in_effect(systemctl)?;
    let installation = match update {
        _ if !unit_path(&request.name.unit()).exists() => Installation::New,
        Update::Restart => Installation::Changed,
        _ => Installation::Repeated,
    };
    plan.apply(update, systemctl)?;
    // The timer starts even if its job could not be recorded.
    let recorded = record(request, &account, &mut client, installation);
    let state = start(request, &mut client, signals)
        .map_err(|failure| Failure::failed(format!("{failure}. {}", plan.way_back())))?;
    recorded?;

    // Tools such as Ansible read the first word, to learn whether anything has changed.
    let verb = if is_unchanged { "unchanged" } else { "installed" };
    print_line(format!("{verb} {}; {state}", request.enabled_unit()))
}

/// Records the installation in the cluster. Only a job depends on that: other services report at their start.
fn record(
    request: &InstallRequest,
    account: &Account<'_>,
    client: &mut Client,
    installation: Installation,
) -> Result<(), Failure> {
    let name = request.name.as_str();
    if let Some(job) = request.wrapper.once() {
        let limit = job.limit().expect("--service requires --every");
        let runner = runner_checksum(account.user_id, &job.command);
        return client.call().record_installed_job(name, limit, runner, installation == Installation::New).map_err(|error| {
            Failure::failed(format!(
                "the timer runs, but keva cannot record the job, so a monitor may miss it: {error}; run this \
                 command again"
            ))
        });
    }
    if let Err(error) = client.call().record_installation(name, installation) {
        warn(&format!("keva services may still show an earlier state of this host: {error}"));
    }
    Ok(())
}

/// A client that connects as the service will. Fails if the service could not work with it.
fn checked_client(
    request: &InstallRequest,
    access_source: Option<&AccessSource>,
    signals: &Signals,
) -> Result<Client, Failure> {
    let access = access_source.map(AccessSource::parse).transpose()?;
    let options = ClientOptions::of_service(request.options.endpoint.clone(), request.wrapper.timeout);
    let mut client = options.client_with(access)?;
    request.wrapper.check(&client, signals)?;

    let name = &request.name;
    let Err(failure) = check_cluster(request, &mut client) else { return Ok(client) };
    match access_source {
        Some(source) => Err(Failure::failed(format!("with {}: {failure}", source.path.display()))),
        None if failure.is_denied_or_unserved() => Err(Failure::failed(format!(
            "there is no {name}.access in this directory; create it with keva access add {name} --for {}, or give \
             --access-file or --endpoint. Without it: {failure}",
            request.wrapper.name()
        ))),
        None => Err(failure),
    }
}
