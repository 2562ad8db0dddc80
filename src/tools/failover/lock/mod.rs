//! `keva lock`, and the other commands that tie a key to a running command. `failover/rules` makes the decisions, and the
//! files here carry them out with processes, threads and messages.
//!
//! | module | what it holds |
//! |---|---|
//! | this file, `workload` | the arguments of `keva lock`, and what they ask to run: addresses, a command or a group |
//! | `session` | its main loop: wait, hold, and perhaps wait again |
//! | `standby`, `holders` | the wait for the lock, and the messages about who has it |
//! | `holding`, `ending` | the steps from the grant to the release, and the exit code |
//! | `renewer`, `ranks` | the threads that renew the lock, and that look for a host of higher rank |
//! | `check`, `stop_command` | `--check`, `--ready` and `--stop` |
//! | `address` | `--address` |
//! | `resident` | keeps the process in memory |
//! | `slow_disks` | the warning that `--ttl` is too short for the nodes' disks |
//! | `hold`, `once`, `deletion` | `keva hold` and `keva once`, and the deletion of their key |

pub(in crate::tools) mod address;
mod check;
mod deletion;
mod ending;
pub(crate) mod hold;
mod holders;
mod holding;
pub(crate) mod once;
mod ranks;
mod renewer;
mod resident;
mod session;
mod slow_disks;
mod standby;
mod stop_command;
mod workload;

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, value_parser};

use crate::client::Client;
use crate::common::limits::SLOTS_MAX;
use crate::common::services::{Kind, address_checksum, short_checksum};
use crate::tools::duration::{duration_or_zero, lock_ttl};
use crate::tools::failover::group::{Group, unit_or_mount_point};
use crate::tools::failover::lock::address::options::AddressOptions;
use crate::tools::failover::lock::check::CheckOptions;
use crate::tools::failover::lock::ranks::PreferOptions;
use crate::tools::failover::lock::workload::Workload;
use crate::tools::failover::rules::Ranking;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::script::shell_script;
use crate::tools::process::signals::Signals;
use crate::tools::reporting::ServiceOption;
use crate::tools::reporting::rules::OwnStatus;

/// The ID of `--unit` in the parser.
pub(in crate::tools) const UNIT_ARGUMENT: &str = "unit";
/// The least `--ttl` with `--unit`. After a lost lock, a sixth of it is left to kill the services and unmount the disk.
const GROUP_TTL_MIN: Duration = Duration::from_secs(12);

const HELP: &str = "\
The lock is a key. keva waits in a queue until it can create the key, renews it while the command runs, and \
deletes it at the end. Its value is unique for each run. The command gets these environment variables:
  KEVA_LOCK_KEY       the key; with --slots, that is KEY, a slash and the value
  KEVA_LOCK_VALUE     the value; a transaction that requires it succeeds only while the lock is held
  KEVA_LOCK_REVISION  a fencing number: each later holder gets a higher one

Clients get the lock in the order in which they have asked.

If the lock cannot be renewed, keva stops the command and its child processes (SIGTERM, then SIGKILL) before \
the lock expires. If the host was suspended for too long, keva stops them when it wakes up. If the key is \
deleted, they get SIGTERM within a second.

With --check, keva stops an unhealthy command, releases the lock, and exits with 125. For systemd units, see \
keva help services.

With --service, the holder also gives way for keva service move, keva drain and --prefer, and then exits with 125. \
See keva help services.

With --address, the holder has that IP address. It needs root, or the capabilities CAP_NET_ADMIN and CAP_NET_RAW. \
A host without a carrier gives way. The command is optional: without one, keva runs until a signal stops it, and \
a host waits in the queue only while its --check succeeds. Checks get at least a second by default. See \
keva help floating-address.

With --unit, systemd units take the place of the command. keva starts them in order, stops them in reverse order, \
and keeps the lock until all have stopped. It kills the processes that keep a listed mount busy. Each unit needs a \
guard drop-in, which keva service install adds. Without a reservation, a disk is mounted only after its last holder \
has unmounted it. See keva help groups.

A container is not a child process. Give --stop a command that stops it, and that also succeeds \
if it is not running. keva runs that at its start, and before each release. It keeps the lock until that succeeds.

A signal that asks keva to stop reaches the command and its child processes once, and keva holds the lock until \
all have exited. Children that ignore it are killed 5 seconds after the others have exited. Other signals that \
would end keva, such as SIGHUP, go only to the command. If the command succeeds, its children continue \
without the lock. If it fails, they are stopped, except those under nohup or setsid. After a crash (exit code 132, \
134 to 137, or 139), or with --stop, all are stopped.

If keva is killed with SIGKILL, the command and its child processes are killed too.

Only root, or a keva with CAP_KILL, can stop processes of other users, such as those under sudo. Otherwise keva waits until they exit.

In a terminal, Ctrl-C and Ctrl-Z reach the command directly. A job that is suspended for longer than --ttl \
loses the lock, and is stopped when it resumes. If only keva is suspended, as with kill -STOP or kill -TSTP, \
the command runs on without the lock.

Exit codes (as for env and timeout): the command's own code, or 128 + the signal that ended it, or
  124  another client holds the lock, and --wait has run out
  125  keva failed: invalid usage, no node answers, or the command was stopped for a lost lock, a check or a move
  126  the command cannot be started (127: it was not found); nothing was done";

/// The arguments of `keva lock`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = HELP)]
#[command(group = ArgGroup::new("checks").args(["check", "ready"]).multiple(true))]
#[command(mut_args = |argument| CheckOptions::share_timing(argument, "checks"))]
pub struct Lock {
    /// The key to use as the lock
    pub(in crate::tools) key: String,

    /// Time to live of the lock: it expires after this time unless it is renewed; at least 1s
    /// [default: 30s; for --address without a command, 2500ms]
    #[arg(long, value_name = "TIME", value_parser = lock_ttl)]
    ttl: Option<Duration>,

    /// How long to wait for the lock (0s: do not wait); up to --timeout longer if no majority answers
    /// [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    pub(in crate::tools) wait: Option<Duration>,

    /// Let up to N commands run at a time; all of them must give the same N
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(SLOTS_MAX)))]
    pub(in crate::tools) slots: Option<u32>,

    /// After an outage has stopped the command: how long to try to release the lock, so that the next holder
    /// need not wait for --ttl [default: until shortly before it could expire; with --address or --stop, 10s]
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    release_timeout: Option<Duration>,

    #[command(flatten)]
    health: Box<CheckOptions>,

    /// How long the command may take to pass its first check
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration_or_zero, requires = "check")]
    check_start: Duration,

    /// Wait for the lock only while this shell command succeeds; it has the timing options of --check, but keeps
    /// its interval while it fails
    #[arg(long, value_name = "COMMAND", value_parser = shell_script, conflicts_with = "slots")]
    ready: Option<String>,

    /// How long the command and its child processes may take to exit after SIGTERM, until they are killed
    /// [default: 10s after a failed check, 90s for a move, else as long as the lock lasts]
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    pub(in crate::tools) grace: Option<Duration>,

    /// Release the lock only after this shell command has stopped the service; it has a third of --ttl
    #[arg(long, value_name = "COMMAND", value_parser = shell_script, requires = "command")]
    pub(in crate::tools) stop: Option<String>,

    /// Run this systemd unit, or mount this path, instead of a command; repeat it in the order of their start
    #[arg(id = UNIT_ARGUMENT, long, value_name = "UNIT", value_parser = unit_or_mount_point, requires = "service")]
    #[arg(conflicts_with_all = ["command", "stop", "slots"])]
    pub(in crate::tools) units: Vec<String>,

    /// Take this mount over even if its last holder may still write to it; only for a disk that hosts do not share, or
    /// that refuses such writes itself
    #[arg(long, value_name = "PATH", requires = UNIT_ARGUMENT)]
    unfenced: Vec<PathBuf>,

    #[command(flatten)]
    floating: Box<AddressOptions>,

    #[command(flatten)]
    prefer: Box<PreferOptions>,

    #[command(flatten)]
    service: ServiceOption,

    /// The command to run, with its arguments
    #[arg(last = true, required_unless_present_any = ["address", UNIT_ARGUMENT], value_name = "COMMAND")]
    pub(in crate::tools) command: Vec<OsString>,
}

impl Lock {
    /// Takes the lock, and holds it while the command runs or this host has the floating addresses.
    pub(crate) fn run(&self, client: Client, signals: &Signals) -> Result<(), Failure> {
        let workload = self.workload()?;
        let ranking = self.ranking(&workload, &client)?;
        let mut status = OwnStatus::new(BootTime::now(), Kind::Lock, workload.has_program());
        status.candidacy = ranking.as_ref().map(Ranking::candidacy).unwrap_or_default();
        status.address_checksum = address_checksum(self.addresses());
        status.checksum = Some(self.checksum());
        if !self.units.is_empty() {
            status.setup.units_checksum = Some(short_checksum(self.units.iter().map(String::as_bytes)));
        }
        let serve = |client| self.serve(&workload, client, ranking.as_ref(), signals);
        self.service.run_from(status, &workload.command(), client, signals, serve)
    }

    /// The checksum of the arguments that only a run on this host can prove.
    fn checksum(&self) -> u16 {
        let mut words: Vec<&[u8]> = self.command.iter().map(|word| word.as_encoded_bytes()).collect();
        words.extend(self.units.iter().map(String::as_bytes));
        words.extend(self.health.script().map(str::as_bytes));
        short_checksum(words)
    }

    /// The group of `--unit`, for the service with this name.
    pub(in crate::tools) fn group(&self, service: &str) -> Group {
        Group::new(service, &self.units).with_unfenced(&self.unfenced)
    }

    /// What the arguments ask to run. Fails if `--ttl` is too short for a group.
    fn workload(&self) -> Result<Workload, Failure> {
        if !self.command.is_empty() {
            return Ok(Workload::Command { words: self.command.clone(), stop_script: self.stop.clone() });
        }
        if self.units.is_empty() {
            return Ok(Workload::Addresses);
        }
        if self.ttl.is_some_and(|ttl| ttl < GROUP_TTL_MIN) {
            return Err(Failure::usage(format!(
                "with --unit, --ttl must be at least {}s, so that the units stop before a lost lock expires",
                GROUP_TTL_MIN.as_secs()
            )));
        }
        let service = self.service.name().expect("--unit requires --service");
        Ok(Workload::Group(self.group(service)))
    }

    /// The options that decide which host should hold the lock. `None` if this process never gives it up for another
    /// host.
    fn ranking(&self, workload: &Workload, client: &Client) -> Result<Option<Ranking>, Failure> {
        let service = self.service.name().map(String::from);
        let has_program = workload.has_program();
        if self.prefer.is_given() && has_program && service.is_none() {
            return Err(Failure::usage(
                "--prefer cannot be used with a command unless you add --service NAME, which records where the command fails",
            ));
        }
        if self.slots.is_some() || service.is_none() && !self.prefer.is_given() {
            return Ok(None);
        }
        Ok(Some(Ranking {
            key: self.key.clone(),
            service,
            preference: self.prefer.preference(client),
            has_program,
        }))
    }

    /// The floating addresses of `--address`.
    pub(in crate::tools) fn addresses(&self) -> &[IpAddr] {
        &self.floating.addresses
    }

    pub(in crate::tools) fn has_check(&self) -> bool {
        self.health.is_given()
    }

    /// The host that `--prefer` names.
    pub(in crate::tools) fn preferred_host(&self) -> Option<&str> {
        self.prefer.host()
    }

    fn ttl(&self, workload: &Workload) -> Duration {
        self.ttl.unwrap_or(workload.default_ttl())
    }

    /// Fails if `--ttl` is too short, or if this host could not take the addresses now. It changes nothing.
    pub(in crate::tools) fn check_setup(&self, client: &Client) -> Result<(), Failure> {
        self.floating.check(client, self.ttl(&self.workload()?))
    }
}
