//! The `keva` program: parses the command line, then runs a node or a subcommand.

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

#[cfg(feature = "tls")]
use crate::cli::ClusterFiles;
use crate::cli::lock::group;
use crate::cli::{Command, Failure, Invocation};
use crate::config::{ConfigFile, IDENTITY_DEFAULT, NodeArguments, Settings};
use crate::limits::RECOVERY_NOTICE_BYTES_MIN;
use crate::logging;
use crate::os;
use crate::raft::append::CONFLICT_ADVICE;
use crate::raft::members::ADDRESS_UNKNOWN;
use crate::raft::storage::StorageError;
use crate::replica::recover::look;
#[cfg(feature = "tls")]
use crate::secrets::certificate::authority_pem;
#[cfg(feature = "tls")]
use crate::secrets::tls::server_from_files;
use crate::server::clock::Clock;
use crate::server::signals::Signals;
use crate::server::{self, BatchSizes, Listeners, NodeSetup, RunError};
use crate::stopped::recover::recover_data;
use crate::stopped::{Files, open_files};
use crate::storage::{
    DataDir, LogStorage, check, is_unused, open_single_node, owner, rename, watch_for_bus_errors,
};
use crate::util::credentials::hide_credentials;
use crate::util::entropy::entropy;
use crate::util::loopback::is_loopback;

/// The target of this module's log lines: the program's name, which operators know, instead of the module's path.
const LOG_TARGET: &str = "keva";

/// Runs the program, and prints the reason for a failure to standard error. Printing must not panic if standard error
/// is closed, or block if it is full, because a supervisor waits for the exit to restart the process. Only a log file
/// on a hanging disk delays the exit.
#[must_use]
pub fn run_program() -> ExitCode {
    let result = run();
    crate::cli::flush_warnings();
    if let Err(failure) = result {
        if !failure.reason.is_empty() {
            logging::write_final_message(&format!("keva: {failure}"));
        }
        return ExitCode::from(failure.code);
    }
    ExitCode::SUCCESS
}

fn run() -> Result<(), Failure> {
    os::memory::fit_allocator_to_address_space();
    logging::set_panic_hook();
    if group::command::is_requested() {
        return group::command::run(&crate::cli::Signals::take_over()?);
    }
    let arguments = match Invocation::read(std::env::args_os())? {
        Invocation::Released(arguments) => arguments,
        Invocation::Later(command) => return command.run(&crate::cli::Signals::take_over()?),
    };
    match &arguments.command {
        Some(command) => run_command(command),
        None => start_node(&arguments.node),
    }
}

fn run_command(command: &Command) -> Result<(), Failure> {
    let signals = crate::cli::Signals::take_over()?;
    match command {
        Command::Check { node, verbose } => check_files(&node.working_directory, *verbose),
        Command::CheckConfig(arguments) => check_configuration(arguments),
        Command::Recover { node, yes } => recover_data(&node.working_directory, *yes),
        Command::Help { topic } => crate::cli::print_help(topic.as_deref()),
        Command::Manual { command } => crate::cli::print_manual(command.as_deref()),
        Command::Completions { shell } => crate::cli::print_completions(*shell),
        Command::Secret { file, rotate } => crate::cli::write_secret(file, *rotate),
        Command::Token(arguments) => arguments.run(),
        #[cfg(feature = "tls")]
        Command::Ca(files) => print_authority(files),
        Command::Client(command) => command.run(&signals, &Files),
    }
}

/// Reads the settings and runs the node. The loop starts it again if the storage has to start from scratch.
fn start_node(arguments: &NodeArguments) -> Result<(), Failure> {
    let log_filter = logging::parse_level(&arguments.log_level).map_err(Failure::usage)?;
    let file = ConfigFile::read(arguments.config_file.as_deref()).map_err(Failure::usage)?;
    let (settings, is_renamed) = read_settings(arguments, &file)?;
    let may_suspect = !file.sets_wait_time(&settings.node.identity);

    logging::start(log_filter);
    log::info!(target: LOG_TARGET, "keva {}: {}", env!("KEVA_VERSION"), describe(&settings));
    if !may_suspect {
        log::info!(
            target: LOG_TARGET,
            "wait_time is set, so this node always waits that long for a silent leader; delete it \
             for a failover in half a second"
        );
    }
    for hint in &settings.hints {
        log::warn!(target: LOG_TARGET, "{hint}");
    }

    if is_renamed {
        let old = owner(&settings.working_directory).unwrap_or_default();
        let name = &settings.node.identity;
        rename(&settings.working_directory, name).map_err(Failure::usage)?;
        log::info!(target: LOG_TARGET, "this node was called {old} until now, and is renamed to {name}");
    }

    let no_signals = |error| Failure::failed(format!("cannot install signal handlers: {error}"));
    watch_for_bus_errors().map_err(no_signals)?;
    loop {
        let signals = Signals::take_over().map_err(no_signals)?;
        match run_node(&settings, may_suspect, signals)? {
            Ok(()) => return Ok(()),
            Err(RunError::Storage(StorageError::StartOver(reason))) => {
                log::error!(target: LOG_TARGET, "{reason}");
            }
            Err(error @ RunError::Storage(StorageError::Refused(_))) => return Err(Failure::usage(error)),
            Err(error @ RunError::Storage(StorageError::Removed)) => return Err(Failure::removed(error)),
            Err(error) => return Err(Failure::failed(error)),
        }
    }
}

/// Reads the settings and all files that they name. Also returns whether the node in the working directory must be
/// renamed.
fn read_settings(arguments: &NodeArguments, file: &ConfigFile) -> Result<(Settings, bool), Failure> {
    let renamed = settings_with_new_name(arguments, file);
    let is_renamed = renamed.is_some();
    #[cfg_attr(not(feature = "tls"), allow(unused_mut, reason = "only certificates give more hints"))]
    let mut settings = match renamed {
        Some(settings) => settings,
        None => {
            let stored_name = owner(&arguments.working_directory);
            Settings::from_file(arguments, file, stored_name).map_err(Failure::usage)?
        }
    };

    #[cfg(feature = "tls")]
    if let Some(files) = &settings.config.access.certificate_files {
        let (_, validity) = server_from_files(&files.certificate, &files.key).map_err(Failure::usage)?;
        if let Some(problem) = validity.problem_now() {
            settings.hints.push(format!("the certificate {} {problem}", files.certificate.display()));
        }
    }
    Ok((settings, is_renamed))
}

/// The settings under a new name, if this start renames the node. A node that was started alone has the default name.
/// When it gets a configuration or peers, it takes the name that it would have with an empty working directory. It
/// keeps the default name if keva.toml has a table only for that name. A new node with `--join` can take any name: its
/// host name may have turned out to be that of another host.
fn settings_with_new_name(arguments: &NodeArguments, file: &ConfigFile) -> Option<Settings> {
    let directory = &arguments.working_directory;
    let stored_name = owner(directory)?;
    let is_given_other_name = arguments.node_identity.as_ref().is_some_and(|name| *name != stored_name);
    let is_joining = !arguments.join.is_empty();
    if is_joining && is_given_other_name && is_unused(directory) {
        return Settings::from_file(arguments, file, None).ok();
    }
    if stored_name != IDENTITY_DEFAULT {
        return None;
    }

    let settings = Settings::from_file(arguments, file, None).ok()?;
    if settings.node.identity == IDENTITY_DEFAULT {
        return None;
    }
    if !has_table(&settings)
        && let Ok(unchanged) = Settings::from_file(arguments, file, Some(stored_name))
        && has_table(&unchanged)
    {
        return None;
    }

    let storage = open_single_node(directory)?;
    let members = look(&storage).ok()?.members;
    let was_alone = members.len() == 1 && members.iter().all(|member| is_loopback(&member.address));
    if was_alone { Some(settings) } else { None }
}

/// Whether keva.toml has a `[[node]]` table for this node.
fn has_table(settings: &Settings) -> bool {
    settings.node.address != ADDRESS_UNKNOWN
}

/// `keva ca`: prints the certificate of the cluster's authority.
#[cfg(feature = "tls")]
fn print_authority(files: &ClusterFiles) -> Result<(), Failure> {
    let config = files.read()?;
    if config.secrets.is_empty() {
        return Err(Failure::usage("there is no secret_file in keva.toml; the authority is derived from it"));
    }
    let authorities: String = config.secrets.iter().map(authority_pem).collect();
    write!(std::io::stdout(), "{authorities}").map_err(Failure::failed)
}

/// `keva check`: the report goes to standard output, and the result is the exit code.
fn check_files(directory: &Path, is_verbose: bool) -> Result<(), Failure> {
    // An error means that nothing was checked, so it must not have the exit code of a damaged directory.
    let report = check(directory, is_verbose).map_err(Failure::usage)?;
    // The reader may have closed the pipe, as in `keva check | head -1`.
    let _ = writeln!(std::io::stdout(), "{report}");
    if report.is_sound() { Ok(()) } else { Err(Failure::failed("")) }
}

/// Runs the node until it stops. The order prevents a partial start: lock the directory, bind the ports,
/// recover the files, and only then send messages. The outer error is a failed start; the inner result is how
/// the running node ended.
fn run_node(
    settings: &Settings,
    may_suspect: bool,
    signals: Signals,
) -> Result<Result<(), RunError>, Failure> {
    let directory = DataDir::open(&settings.working_directory).map_err(Failure::usage)?;
    let listeners = Listeners::bind(&settings.config, &settings.node).map_err(Failure::usage)?;
    let storage = open_storage(settings, directory).map_err(Failure::usage)?;
    if storage.is_in_conflict() {
        let directory = settings.working_directory.display();
        return Err(Failure::removed(format!(
            "{directory} has committed writes that the leader lacked. {CONFLICT_ADVICE}"
        )));
    }

    let setup = NodeSetup {
        config: &settings.config,
        node: &settings.node,
        id: storage.node_id(),
        process_id: storage.process_id(),
        has_lost_data: storage.has_set_aside(),
        storage,
        // Nodes that start together must get different election timeouts.
        seed: entropy() as u64,
        batch_sizes: BatchSizes::default(),
    };

    let stopped = server::run_with(setup, listeners, signals, Clock::start(), may_suspect);
    let closed = stopped.and_then(|storage| storage.close().map_err(RunError::Storage));
    Ok(closed)
}

fn open_storage(settings: &Settings, directory: DataDir) -> Result<LogStorage<DataDir>, StorageError> {
    announce_recovery(&settings.working_directory);
    let segment_bytes = settings.config.storage.segment_bytes;
    let (storage, report) = open_files(directory, &settings.node.identity, segment_bytes)?;
    let level = if report.set_aside.is_some() { log::Level::Error } else { log::Level::Info };
    log::log!(target: LOG_TARGET, level, "{}: {report}", settings.working_directory.display());
    if let Some(damage) = storage.lost_tail() {
        log::error!(
            target: LOG_TARGET,
            "{damage}. This node waits for a leader that has these writes, so start all other nodes. If no node has \
             them, stop all nodes and run keva recover; see keva help disks"
        );
    }
    Ok(storage)
}

/// Logs a long recovery in advance, so that the operator does not mistake it for a hang.
fn announce_recovery(directory: &Path) {
    let Ok(files) = std::fs::read_dir(directory) else { return };
    let lengths = files.filter_map(|file| file.ok()?.metadata().ok()).map(|metadata| metadata.len());
    let bytes: u64 = lengths.sum();
    if bytes >= RECOVERY_NOTICE_BYTES_MIN {
        log::info!(target: LOG_TARGET, "{}: reading {} MiB of log and snapshots", directory.display(), bytes >> 20);
    }
}

/// `keva check-config`: prints what would run, and hints at possible mistakes.
fn check_configuration(arguments: &NodeArguments) -> Result<(), Failure> {
    logging::parse_level(&arguments.log_level).map_err(Failure::usage)?;
    let file = ConfigFile::read(arguments.config_file.as_deref()).map_err(Failure::usage)?;
    let (settings, is_renamed) = read_settings(arguments, &file)?;
    let name = if is_renamed { IDENTITY_DEFAULT } else { &settings.node.identity };
    DataDir::check(&settings.working_directory, name).map_err(Failure::usage)?;

    let hints = settings.hints.iter().map(|hint| format!("\nhint: {hint}")).collect::<String>();
    let report = hide_credentials(&format!("{}{hints}", describe(&settings)));
    writeln!(std::io::stdout(), "{report}").map_err(Failure::failed)
}

fn describe(settings: &Settings) -> String {
    let Settings { node, working_directory, .. } = settings;
    let name = &node.identity;
    let address = node.client_address();
    format!("node {name}, clients on {address}, data in {}", working_directory.display())
}
