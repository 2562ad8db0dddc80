//! `keva backup`. The module `restore` reads a backup back in.

pub(crate) mod directory;
mod replaced_file;
pub(crate) mod restore;
mod restore_folder;
mod restore_input;
pub(crate) mod restore_revisions;
mod restore_selection;
mod restore_services;
pub(crate) mod restore_tokens;
pub(crate) mod snapshot_file;
pub(crate) mod stopped_node;
mod summary;
pub(crate) mod temp;

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, IsTerminal as _, Read, Write};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use clap::Args;
use rustix::fs::{Access, access};

use crate::client::Client;
use crate::client::transaction::Operation;
use crate::common::mark;
use crate::common::util::entropy::random_name;
use crate::common::util::files::{has_name, replace, sync, with_suffix};
use crate::tools::backup::directory::{Pruned, TEMP_NAME, is_first, next_path, prune};
use crate::tools::backup::replaced_file::{SparedBackup, has_other_content};
use crate::tools::backup::snapshot_file::{Line, SnapshotFile};
use crate::tools::backup::stopped_node::{StoppedNodes, StoredKeys};
use crate::tools::backup::temp::{busy, create_temp};
use crate::tools::failure::Failure;
use crate::tools::mistakes::files::describe_needed_file;
use crate::tools::mistakes::force::Force;
use crate::tools::process::signals::Signals;
use crate::tools::terminal::output::{escape_json, print_line, warn, warn_unless_private};
use crate::tools::terminal::progress::ProgressMeter;

const HELP: &str = "\
If the new backup has lost most of the data of the previous one, keva saves it, keeps the previous one too, and \
exits with 1.

Regular backups (--keep), as a line of a crontab:
  17 3 * * * /usr/bin/keva backup --access-file /root/backup.access --keep 14 /var/backups/keva

  The directory must exist. Old backups are removed only after the new one is safely on disk. Without a \
terminal, only problems are printed. keva restore DIRECTORY takes the newest intact backup. More: keva help \
backup

Backup of a stopped node (--working-directory):
  The directory is only read. This works even if the node cannot start: after a lost hard-state file, on a \
full disk, or with the previous file format. Damage is reported. If the damage affects recent writes, \
--stale saves the state before them.

  If you have several nodes, use the one with the highest term and, within that term, the highest entry. \
keva backup prints both. A node that was killed may not have marked its last writes as committed. These \
writes are saved too, and counted.

  Each key keeps the time to live that it had left when the node stopped. Keys do not age while no node \
runs.";

/// The arguments of `keva backup`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = HELP)]
pub struct Backup {
    /// The file to write, or the directory for --keep; - means standard output [default: -]
    file: Option<PathBuf>,

    /// Add a file with the date in its name to the directory, and keep this many backups there
    #[arg(long, value_name = "COUNT", requires = "file", value_parser = count)]
    keep: Option<NonZeroUsize>,

    /// Use this node's data without asking the other nodes; it may be out of date
    #[arg(long)]
    stale: bool,

    /// Back up the stopped node in this directory instead of a running cluster
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) working_directory: Option<PathBuf>,

    #[command(flatten)]
    force: Force,
}

fn count(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().map_err(|_| "use a number of at least 1, because the new backup counts too")
}

impl Backup {
    /// Writes all keys and values to a file, or to standard output.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        let open = || Ok(client.call().snapshot(self.stale)?);
        self.write(open, signals)
    }

    /// Like [`Backup::run`], but reads the files of a stopped node.
    pub(crate) fn save_stopped(
        &self,
        directory: &Path,
        stopped: &impl StoppedNodes,
        signals: &Signals,
    ) -> Result<(), Failure> {
        let open = || {
            let StoredKeys { snapshot, notes } = stopped.read(directory, self.stale)?;
            let has_warnings = notes.len() > 1;
            if has_warnings || !self.is_quiet() {
                for note in &notes {
                    warn(note);
                }
            }
            Ok(snapshot)
        };
        self.write(open, signals)
    }

    /// Whether only problems are printed, because cron mails all output.
    fn is_quiet(&self) -> bool {
        self.keep.is_some() && !io::stdout().is_terminal()
    }

    fn write<R: Read>(
        &self,
        open: impl FnOnce() -> Result<R, Failure>,
        signals: &Signals,
    ) -> Result<(), Failure> {
        let open = || {
            let input = BufReader::new(open()?);
            let mut snapshot = SnapshotFile::new(input);
            snapshot.progress = ProgressMeter::start("saving keys");
            Ok(snapshot)
        };
        if let Some(directory) = &self.file
            && let Some(keep) = self.keep
        {
            return self.add_to(directory, keep, open, signals);
        }

        let snapshot = open()?;
        match self.file.as_deref() {
            Some(path) if path != Path::new("-") => write_to_path(snapshot, path, self.force, signals),
            _ => write_to_output(snapshot),
        }
    }

    /// Adds a backup to `directory`, then removes old ones.
    fn add_to<R: BufRead>(
        &self,
        directory: &Path,
        keep: NonZeroUsize,
        open: impl FnOnce() -> Result<SnapshotFile<R>, Failure>,
        signals: &Signals,
    ) -> Result<(), Failure> {
        // Creating it would hide a disk that is not mounted.
        if let Err(error) = fs::read_dir(directory) {
            return Err(Failure::failed(format!(
                "cannot keep backups in {}: {error}; --keep needs a directory of this user: mount its disk, \
                 or create it with mkdir -m 700",
                directory.display()
            )));
        }

        // The snapshot and its number are both taken under the file lock, so that a higher number always has a later
        // snapshot.
        let begin = || {
            let snapshot = open()?;
            let path = next_path(directory)?;
            Ok((snapshot, path))
        };
        let (path, keys) = save(&directory.join(TEMP_NAME), begin, |_| Ok(()), signals)?;
        // Cron would mail the warning every night.
        if !self.is_quiet() || is_first(&path) {
            warn_unless_private(&path);
        }

        let Pruned { removed, suspicion } = prune(directory, &path, keep)?;
        if !self.is_quiet() {
            let noun = if keys == 1 { "key" } else { "keys" };
            print_line(format!("saved {keys} {noun} in {}", path.display()))?;
            for old in &removed {
                print_line(format!("removed {}", old.display()))?;
            }
        }
        match suspicion {
            Some(suspicion) if !self.force.is_given() => Err(Failure::failed(suspicion)),
            _ => Ok(()),
        }
    }
}

/// Copies the snapshot to standard output. A closed pipe is an error here, because the reader's failure may go
/// unnoticed, and half a backup is useless.
fn write_to_output<R: BufRead>(mut snapshot: SnapshotFile<R>) -> Result<(), Failure> {
    let is_terminal = io::stdout().is_terminal();
    if is_terminal {
        snapshot.progress = ProgressMeter::default();
    }

    copy(&mut snapshot, io::stdout().lock(), is_terminal, |error| {
        Failure::failed(format!("cannot write to standard output: {error}"))
    })
}

fn write_to_path<R: BufRead>(
    mut snapshot: SnapshotFile<R>,
    path: &Path,
    force: Force,
    signals: &Signals,
) -> Result<(), Failure> {
    if path.is_dir() {
        return Err(Failure::failed(format!(
            "cannot write {}: it is a directory; name a file, or add --keep 14 to keep 14 backups there",
            path.display()
        )));
    }

    // Write into a device or a pipe. Replacing it with a file would break other programs on the host.
    if let Ok(metadata) = fs::metadata(path)
        && !metadata.is_file()
    {
        let failure = |error| Failure::cannot_write(path, &error);
        let device = File::create(path).map_err(failure)?;
        return copy(&mut snapshot, &device, device.is_terminal(), failure);
    }

    // Replace the target of a symbolic link, not the link.
    let target = fs::canonicalize(path).unwrap_or_else(|_| path.to_path_buf());
    if let Some(description) = describe_needed_file(&target) {
        let shown = path.display();
        return Err(Failure::usage(format!(
            "{shown} is {description}, and stays as it is; name another file"
        )));
    }
    if has_other_content(&target) {
        force.refuse([format!(
            "{} is not a backup, and would be replaced; name another file",
            path.display()
        )])?;
    }

    let temp = temp_path(&target);
    let mut spared = None;
    let spare_better = |old: &Path| {
        if !force.is_given() {
            spared = SparedBackup::rename_if_better(old, &temp)?;
        }
        Ok(())
    };
    let (path, keys) = save(&temp, || Ok((snapshot, target)), spare_better, signals)?;
    warn_unless_private(&path);
    let printed = print_line(keys);
    match spared {
        Some(spared) => Err(spared.failure()),
        None => printed,
    }
}

/// Where the backup for `path` is written first: beside it, unless this user may write the file but not its
/// directory.
fn temp_path(path: &Path) -> PathBuf {
    let is_writable = |path: &Path| access(path, Access::WRITE_OK).is_ok();
    let is_directory_writable = path.parent().is_some_and(is_writable);
    if is_writable(path) && !is_directory_writable {
        return std::env::temp_dir().join(format!("keva-backup-{}.part", random_name()));
    }
    with_suffix(path, ".part")
}

/// Locks `temp`, and writes the snapshot from `begin` to it. Renames it to the path from `begin` once it is
/// complete, verified and synced, and `before_rename` has accepted that path. Returns the path and the number of keys.
fn save<R: BufRead>(
    temp: &Path,
    begin: impl FnOnce() -> Result<(SnapshotFile<R>, PathBuf), Failure>,
    before_rename: impl FnOnce(&Path) -> Result<(), Failure>,
    signals: &Signals,
) -> Result<(PathBuf, u64), Failure> {
    let failure = |error: io::Error| temp_failure(temp, &error);
    let file = signals.create_temp(temp, create_temp).map_err(failure)?;
    let written = begin().and_then(|(mut snapshot, path)| {
        copy(&mut snapshot, &file, false, failure)?;
        sync(&file).map_err(failure)?;
        Ok((path, snapshot.keys.unwrap_or_default()))
    });

    // A signal must not interrupt the overwriting of an old backup.
    let deferral = signals.defer();
    // After the rename, a file of this name belongs to another run, and must not be removed.
    signals.forget_temp();
    let saved = keep_if_complete(&file, temp, written, before_rename);
    if saved.is_err() {
        deferral.keep_until_exit();
    }
    saved
}

fn keep_if_complete(
    file: &File,
    temp: &Path,
    written: Result<(PathBuf, u64), Failure>,
    before_rename: impl FnOnce(&Path) -> Result<(), Failure>,
) -> Result<(PathBuf, u64), Failure> {
    // On a file system without locks, a second run takes the name over.
    if !has_name(file, temp) {
        return Err(temp_failure(temp, &busy()));
    }
    if written.is_err() {
        // A partial backup is useless.
        let _ = fs::remove_file(temp);
    }
    let (path, keys) = written?;

    before_rename(&path)?;
    put_in_place(file, temp, &path)?;
    Ok((path, keys))
}

/// The failure for an error in writing `temp`, with advice if the disk is full.
fn temp_failure(temp: &Path, error: &io::Error) -> Failure {
    let mut failure = Failure::cannot_write(temp, error);
    if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
        failure.append("; older backups are unchanged. Make space for one more backup");
    }
    failure
}

/// Makes the complete `file`, which is open at `temp`, the backup at `path`.
fn put_in_place(file: &File, temp: &Path, path: &Path) -> Result<(), Failure> {
    if let Err(error) = replace(temp, path) {
        let mut failure = Failure::cannot_write(path, &error.cause);
        if !has_name(file, temp) {
            return Err(failure);
        }

        if error.is_target_touched {
            failure.append(&format!("; the complete backup is in {}: move it yourself", temp.display()));
        } else {
            failure.append("; older backups are unchanged");
            let _ = fs::remove_file(temp);
        }
        return Err(failure);
    }
    Ok(())
}

/// Copies the snapshot line by line, and verifies it. Control characters are escaped only for a terminal, because that
/// breaks the checksum.
fn copy<R: BufRead>(
    snapshot: &mut SnapshotFile<R>,
    output: impl Write,
    is_terminal: bool,
    failure: impl Fn(io::Error) -> Failure,
) -> Result<(), Failure> {
    let mut output = BufWriter::new(output);
    let mut line = Vec::new();
    loop {
        let kind = snapshot.read_line(&mut line).map_err(|reason| {
            Failure::not_served(format!(
                "the snapshot from the node is incomplete: {reason}; try again. A node ends a backup if too \
                 many values change meanwhile: then save it to a local file or at a quieter time, or give \
                 the node more memory (memory_max)"
            ))
        })?;
        if mark::may_be_in(&line)
            && let Ok(put) = Operation::parse_put(line.clone())
            && put.is_mark()
        {
            warn(&mark::describe_copy("backup", &put.key));
        }
        if is_terminal {
            line = escape_json(&line);
        }

        output.write_all(&line).map_err(&failure)?;
        if kind == Line::Last {
            return output.flush().map_err(&failure);
        }
    }
}
