//! The start of a node: its settings, its files, its listeners, and then the [poll loop](crate::node::server).
//!
//! `settings` reads the flags, keva.toml and the files that it names. `rename` decides whether the node gets a new name.

mod rename;
mod settings;

use std::path::Path;

pub(crate) use self::settings::check_configuration;
use crate::common::config::{NodeArguments, Settings};
use crate::common::limits::RECOVERY_NOTICE_BYTES_MIN;
use crate::common::logging;
use crate::common::util::entropy::entropy;
use crate::node::raft::append::CONFLICT_ADVICE;
use crate::node::raft::storage::StorageError;
use crate::node::server::system::clock::Clock;
use crate::node::server::system::listeners::Listeners;
use crate::node::server::system::signals::Signals;
use crate::node::server::{self, BatchSizes, NodeSetup, RunError};
use crate::node::storage::{self, DataDir, LogStorage, owner, set_needs_tokens, watch_for_bus_errors};
use crate::start::settings::StartSettings;
use crate::tools::Failure;
use crate::tools::stopped::open_files;

/// The target of this module's log lines: the program's name, which operators know, instead of the module's path.
const LOG_TARGET: &str = "keva";

/// Runs a node until a signal stops it, or it fails.
pub(crate) fn run_node(arguments: &NodeArguments) -> Result<(), Failure> {
    let log_filter = logging::parse_level(&arguments.log_level).map_err(Failure::usage)?;
    let start = StartSettings::read(arguments)?;
    logging::start(log_filter);
    log_settings(&start);
    if start.is_renamed {
        store_new_name(&start.settings)?;
    }

    let no_signals = |error| Failure::failed(format!("cannot install signal handlers: {error}"));
    watch_for_bus_errors().map_err(no_signals)?;
    loop {
        let signals = Signals::take_over().map_err(no_signals)?;
        let (setup, listeners) = open(&start.settings)?;
        let stopped = server::run(setup, listeners, signals, Clock::start());
        match stopped.and_then(|storage| storage.close().map_err(RunError::Storage)) {
            Ok(()) => return Ok(()),
            // The node must open its files again, and begin from scratch.
            Err(RunError::Storage(StorageError::StartOver(reason))) => {
                log::error!(target: LOG_TARGET, "{reason}");
            }
            Err(error @ RunError::Storage(StorageError::Refused(_))) => return Err(Failure::usage(error)),
            Err(error @ RunError::Storage(StorageError::Removed)) => return Err(Failure::removed(error)),
            Err(error) => return Err(Failure::failed(error)),
        }
    }
}

fn log_settings(start: &StartSettings) {
    log::info!(target: LOG_TARGET, "keva {}: {}", env!("KEVA_VERSION"), start.summary());
    if !start.settings.node.may_suspect {
        log::info!(
            target: LOG_TARGET,
            "wait_time is set, so this node always waits that long for a silent leader; delete it \
             for a failover in half a second"
        );
    }
    for hint in &start.settings.hints {
        log::warn!(target: LOG_TARGET, "{hint}");
    }
}

/// Stores the node's new name in its working directory.
fn store_new_name(settings: &Settings) -> Result<(), Failure> {
    let old = owner(&settings.working_directory).unwrap_or_default();
    let name = &settings.node.identity;
    storage::rename(&settings.working_directory, name).map_err(Failure::usage)?;
    log::info!(target: LOG_TARGET, "this node was called {old} until now, and is renamed to {name}");
    Ok(())
}

/// Opens the node's files and its listeners. The order prevents a partial start: lock the directory, bind the ports,
/// and only then recover the files.
fn open(settings: &Settings) -> Result<(NodeSetup<'_, LogStorage<DataDir>>, Listeners), Failure> {
    let mut directory = DataDir::open(&settings.working_directory).map_err(Failure::usage)?;
    let listeners = Listeners::bind(&settings.config, &settings.node).map_err(Failure::usage)?;
    let storage = open_storage(settings, directory.clone()).map_err(Failure::usage)?;
    // A node must start even on a full disk. The next start tries again.
    if let Err(error) = set_needs_tokens(&mut directory, settings.config.checks_tokens()) {
        log::warn!(target: LOG_TARGET, "{error}");
    }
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
    Ok((setup, listeners))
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
             them, stop all nodes and run keva recover; see keva help recovery"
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
