//! The `keva` program: reads what the operator says, then runs one node or does what else was asked.

use std::io::Write as _;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::CommandFactory as _;
#[cfg(feature = "tls")]
use keva::cli::ClusterFiles;
use keva::cli::{Arguments, Command, Failure};
use keva::config::{IDENTITY_DEFAULT, NodeArguments, Settings};
use keva::help;
use keva::limits::{LOG_MARGIN_BYTES, RECOVERY_BYTES_TOLD};
use keva::logging;
use keva::raft::members::{ADDRESS_UNKNOWN, Member};
use keva::raft::quorum::majority;
use keva::raft::storage::{NodeStorage, StorageError};
use keva::raft::types::{ClusterId, NodeId};
use keva::replica::recover::{Remains, look, recover};
use keva::secrets::Keyring;
#[cfg(feature = "tls")]
use keva::secrets::certificate::authority_pem;
#[cfg(feature = "tls")]
use keva::secrets::tls::server_from_files;
use keva::server::clock::Clock;
use keva::server::signals::Signals;
use keva::server::{self, BatchSizes, Listeners, NodeSetup, RunError};
use keva::stopped::Files;
use keva::storage::{
    DataDir, DryRun, LogStorage, StorageOptions, check, open_lone, owner, rename, watch_for_bus_errors,
};
use keva::util::entropy::entropy;
use keva::util::loopback::is_loopback;
use keva::util::rng::Rng;

/// How long `keva recover` waits for each other node to answer.
const RECOVER_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Ends with one line on standard error, if there is something to say. A closed standard error is no reason to panic,
/// and a full one none to stay: whoever watches the process waits for its end to start it again.
fn main() -> ExitCode {
    let Err(failure) = run() else { return ExitCode::SUCCESS };
    if !failure.reason.is_empty() {
        logging::say_last(&format!("keva: {failure}"));
    }
    ExitCode::from(failure.code)
}

fn run() -> Result<(), Failure> {
    let arguments = Arguments::read(std::env::args_os())?;
    let Some(command) = &arguments.command else { return start_node(&arguments.node) };
    let signals = keva::cli::Signals::take_over()?;
    match command {
        Command::Check { node, verbose } => check_files(&node.working_directory, *verbose),
        Command::CheckConfig(arguments) => check_configuration(arguments),
        Command::Recover { node, yes } => recover_data(&node.working_directory, *yes),
        Command::Help { topic } => print_help(topic.as_deref()),
        Command::Manual { command } => keva::cli::print_manual(command.as_deref()),
        Command::Completions { shell } => keva::cli::print_completions(*shell),
        Command::Secret { file, rotate } => Keyring::write_new(file, *rotate).map_err(Failure::failed),
        Command::Token(arguments) => arguments.run(),
        #[cfg(feature = "tls")]
        Command::Ca(files) => print_authority(files),
        Command::Client(command) => command.run(&signals, &Files),
    }
}

/// Reads the rest of what the operator says, and runs the node.
fn start_node(arguments: &NodeArguments) -> Result<(), Failure> {
    let (settings, lines, is_renamed) = read_settings(arguments)?;
    logging::start(lines);
    announce(&settings);
    if is_renamed {
        rename(&settings.working_directory, &settings.node.identity).map_err(Failure::usage)?;
        log::info!(
            "this node ran alone as {IDENTITY_DEFAULT} until now, and is called {} from here on",
            settings.node.identity
        );
    }
    watch_for_bus_errors().map_err(|error| Failure::failed(format!("cannot take over signals: {error}")))?;
    loop {
        let signals = Signals::take_over()
            .map_err(|error| Failure::failed(format!("cannot take over signals: {error}")))?;
        match run_node(&settings, signals)? {
            Ok(()) => return Ok(()),
            Err(RunError::Storage(StorageError::StartOver(reason))) => log::error!("{reason}"),
            Err(error @ RunError::Storage(StorageError::Refused(_))) => return Err(Failure::usage(error)),
            Err(error @ RunError::Storage(StorageError::Removed)) => return Err(Failure::removed(error)),
            Err(error) => return Err(Failure::failed(error)),
        }
    }
}

/// What a node is to do, with every file that it needs for that. Last: its working directory has to get its name.
fn read_settings(arguments: &NodeArguments) -> Result<(Settings, env_logger::Builder, bool), Failure> {
    let lines = logging::parse_level(&arguments.log_level).map_err(Failure::usage)?;
    let renamed = settings_with_new_name(arguments);
    let is_renamed = renamed.is_some();
    let settings =
        renamed.map_or_else(|| Settings::from_arguments(arguments, owner(&arguments.working_directory)), Ok);
    #[cfg_attr(not(feature = "tls"), allow(unused_mut, reason = "only certificates give more hints"))]
    let mut settings = settings.map_err(Failure::usage)?;
    #[cfg(feature = "tls")]
    if let Some(files) = &settings.config.access.certificate_files {
        let (_, validity) = server_from_files(&files.certificate, &files.key).map_err(Failure::usage)?;
        let problem = validity.problem_now();
        settings
            .hints
            .extend(problem.map(|it| format!("the certificate {} {it}", files.certificate.display())));
    }
    Ok((settings, lines, is_renamed))
}

/// A node that is started alone is not asked for its name. With its first configuration, or when it is to have others, it gets
/// the one that it would have with an empty working directory, unless the file has a table for its present name alone.
fn settings_with_new_name(arguments: &NodeArguments) -> Option<Settings> {
    let directory = &arguments.working_directory;
    owner(directory).filter(|owner| owner == IDENTITY_DEFAULT)?;
    let settings = Settings::from_arguments(arguments, None).ok()?;
    let has_table = |settings: &Settings| settings.node.address != ADDRESS_UNKNOWN;
    let unchanged = || Settings::from_arguments(arguments, Some(IDENTITY_DEFAULT.into()));
    let loses_table = !has_table(&settings) && unchanged().is_ok_and(|settings| has_table(&settings));
    if settings.node.identity == IDENTITY_DEFAULT || loses_table {
        return None;
    }
    let members = look(&open_lone(directory)?).ok()?.members;
    let is_here = |member: &Member| is_loopback(&member.address);
    (members.len() == 1 && members.iter().all(is_here)).then_some(settings)
}

/// `keva ca`: the certificate goes to standard output.
#[cfg(feature = "tls")]
fn print_authority(files: &ClusterFiles) -> Result<(), Failure> {
    let config = files.read()?;
    if config.secrets.is_empty() {
        return Err(Failure::usage("there is no secret_file in keva.toml, which the authority is made of"));
    }
    let authorities: String = config.secrets.iter().map(authority_pem).collect();
    write!(std::io::stdout(), "{authorities}").map_err(Failure::failed)
}

/// `keva help`: a text, or what there is to read.
fn print_help(topic: Option<&str>) -> Result<(), Failure> {
    let text = match topic {
        None => format!(
            "keva --help says how to call it. There is more to read with keva help TOPIC:\n{}",
            help::list()
        ),
        Some(topic) => help::text(topic).map(String::from).ok_or_else(|| {
            let is_command = Arguments::command().find_subcommand(topic).is_some();
            let advice = if is_command {
                format!("see keva {topic} --help")
            } else {
                format!("there are:\n{}", help::list().trim_end())
            };
            Failure::usage(format!("there is no text about {topic}; {advice}"))
        })?,
    };
    // Whoever reads may have seen enough.
    let _ = std::io::stdout().write_all(text.as_bytes());
    Ok(())
}

/// `keva recover`: first what there is, then what to do with it.
fn recover_data(path: &Path, is_meant: bool) -> Result<(), Failure> {
    let rng = || Rng::new(random_seed());
    let directory = DataDir::open_to_read(path).map_err(Failure::usage)?;
    let text = if is_meant {
        drop(directory);
        let directory = DataDir::open(path).map_err(Failure::usage)?;
        let (mut storage, _) = LogStorage::open_as_it_is(directory, rng()).map_err(Failure::usage)?;
        let (own, cluster) = (storage.number(), ClusterId(rng().range(1, u64::MAX)));
        let members = look(&storage).map_err(Failure::usage)?.members;
        check_majority_is_lost(own, !storage.is_removed(), &members)?;
        let index = recover(&mut storage, own, cluster).map_err(Failure::usage)?;
        storage.close().map_err(Failure::failed)?;
        format!(
            "done: revisions go on behind {index}. Start this node as always. Empty the directories of the others before \
             you start them. Do not run keva recover --yes on another node: that would make a second cluster"
        )
    } else {
        let trial = DryRun::new(directory).map_err(Failure::usage)?;
        let (storage, _) = LogStorage::open_as_it_is(trial, rng()).map_err(Failure::usage)?;
        let Remains { last, commit_index, members } = look(&storage).map_err(Failure::usage)?;
        check_majority_is_lost(storage.number(), !storage.is_removed(), &members)?;
        let mut names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        format!(
            "has everything up to entry {} of term {}, of which {commit_index} was certain; the members were {}\n\
             run keva recover on every node that is left, and then keva recover --yes on only one of them: that with the latest \
             term and, in it, the latest entry",
            last.index,
            last.term,
            names.join(", ")
        )
    };
    writeln!(std::io::stdout(), "{text}").map_err(Failure::failed)
}

/// Data of a cluster that still works, or would if this node were started, must not become another cluster.
/// `can_start`: this node can be; one that was removed, or is an older copy, cannot.
fn check_majority_is_lost(own: NodeId, can_start: bool, members: &[Member]) -> Result<(), Failure> {
    let answers = |member: &Member| {
        let addresses = (member.address.as_str(), member.keva_port).to_socket_addrs();
        addresses.is_ok_and(|mut all| {
            all.any(|it| TcpStream::connect_timeout(&it, RECOVER_CONNECT_TIMEOUT).is_ok())
        })
    };
    let voters: Vec<&Member> = members.iter().filter(|member| member.votes).collect();
    let is_there = |member: &&&Member| if member.id == own { can_start } else { answers(member) };
    let there: Vec<&str> = voters.iter().filter(is_there).map(|it| it.name.as_str()).collect();
    if there.len() < majority(voters.len()) {
        return Ok(());
    }
    if voters.iter().all(|member| member.id == own) {
        return Err(Failure::usage("this node needs no other one: start it as always"));
    }
    Err(Failure::usage(format!(
        "something answers at the addresses of enough members ({}): if they have their data, start this node as always; if \
         others run there by now, stop those first",
        there.join(", ")
    )))
}

/// `keva check`: the report goes to standard output, the verdict is the exit code.
fn check_files(directory: &Path, is_verbose: bool) -> Result<(), Failure> {
    // An error means that nothing was looked at: there is no verdict.
    let report = check(directory, is_verbose).map_err(Failure::usage)?;
    // Whoever reads may have seen enough, as `keva check | head -1` has.
    let _ = writeln!(std::io::stdout(), "{report}");
    if report.is_sound() { Ok(()) } else { Err(Failure::failed("")) }
}

/// Runs the node until it is asked to stop. Nothing is left half started: the directory is locked, then ports are
/// taken, then files are recovered, and only then the first message is sent. The inner result is how a running node ended.
fn run_node(settings: &Settings, signals: Signals) -> Result<Result<(), RunError>, Failure> {
    let directory = DataDir::open(&settings.working_directory).map_err(Failure::usage)?;
    let listeners = Listeners::bind(&settings.config, &settings.node).map_err(Failure::usage)?;
    let storage = open_storage(settings, directory).map_err(Failure::usage)?;
    let setup = NodeSetup {
        config: &settings.config,
        node: &settings.node,
        id: storage.number(),
        process_id: storage.process_id(),
        has_lost_data: storage.has_set_aside(),
        storage,
        seed: random_seed(),
        batch_sizes: BatchSizes::default(),
    };
    let stopped = server::run(setup, listeners, signals, Clock::start());
    Ok(stopped.and_then(|storage| storage.close().map_err(RunError::Storage)))
}

fn open_storage(settings: &Settings, directory: DataDir) -> Result<LogStorage<DataDir>, StorageError> {
    announce_recovery(&settings.working_directory);
    let options = StorageOptions {
        identity: settings.node.identity.clone(),
        segment_bytes: settings.config.storage.segment_bytes,
        log_margin_bytes: LOG_MARGIN_BYTES,
        rng: Rng::new(random_seed()),
    };
    let (storage, report) = LogStorage::open(directory, options)?;
    let level = if report.set_aside.is_some() { log::Level::Error } else { log::Level::Info };
    log::log!(level, "{}: {report}", settings.working_directory.display());
    Ok(storage)
}

/// Says so when there is much to read, so that nobody takes a long start for a hanging one.
fn announce_recovery(directory: &Path) {
    let Ok(files) = std::fs::read_dir(directory) else { return };
    let lengths = files.filter_map(|file| file.ok()?.metadata().ok()).map(|metadata| metadata.len());
    let bytes: u64 = lengths.sum();
    if bytes >= RECOVERY_BYTES_TOLD {
        log::info!("{}: reading {} MiB of log and snapshots", directory.display(), bytes >> 20);
    }
}

/// A number that no other start has: time-outs of nodes that start together must differ.
fn random_seed() -> u64 {
    entropy() as u64
}

/// `keva check-config`: what would run, and what may be a mistake.
fn check_configuration(arguments: &NodeArguments) -> Result<(), Failure> {
    let (settings, _, is_renamed) = read_settings(arguments)?;
    let name = if is_renamed { IDENTITY_DEFAULT } else { &settings.node.identity };
    DataDir::check(&settings.working_directory, name).map_err(Failure::usage)?;
    let hints = settings.hints.iter().map(|hint| format!("\nhint: {hint}")).collect::<String>();
    writeln!(std::io::stdout(), "{}{hints}", describe(&settings)).map_err(Failure::failed)
}

fn describe(settings: &Settings) -> String {
    format!(
        "node {}, clients on {}, data in {}",
        settings.node.identity,
        settings.node.client_address(),
        settings.working_directory.display()
    )
}

/// Logs what is about to run.
fn announce(settings: &Settings) {
    log::info!("keva {}: {}", env!("KEVA_VERSION"), describe(settings));
    for hint in &settings.hints {
        log::warn!("{hint}");
    }
}
