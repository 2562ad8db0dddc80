//! `keva backup`.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use rustix::fs::OFlags;
use rustix::process::geteuid;

use crate::cli::client::Client;
use crate::cli::failure::Failure;
use crate::cli::output::{print_line, warn};
use crate::cli::request::Request;
use crate::cli::signals::Signals;
use crate::cli::snapshot_file::{Line, SnapshotFile};
use crate::cli::stopped_node::{StoppedNodes, StoredKeys};
use crate::util::files::{rename, with_suffix};

/// Only the owner may read a backup, as with the nodes' data directories.
const MODE: u32 = 0o600;
/// A working node never pauses this long while it sends a snapshot.
const SILENCE: Duration = Duration::from_secs(30);

const STOPPED_HELP: &str = "\
Backup of a stopped node (--working-directory):
  The directory is only read. This works even if the node cannot start: after a lost hard-state file, on a full disk, or with \
the previous file format. Damage is reported. If the damage affects recent writes, --stale saves the state before them.

  If you have several nodes, use the one with the highest term and, within that term, the highest entry. keva backup prints both. \
A node that was killed may not have marked its last writes as committed. These writes are saved too, and counted.

  Each key keeps the time to live that it had left when the node stopped. Keys do not age while no node runs.";

/// The arguments of `keva backup`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = STOPPED_HELP)]
pub struct Backup {
    /// The file to write; - means standard output [default: -]
    file: Option<PathBuf>,

    /// Use this node's data without asking the other nodes; it may be out of date
    #[arg(long)]
    stale: bool,

    /// Back up the stopped node in this directory instead of a running cluster
    #[arg(long, value_name = "DIRECTORY")]
    pub(super) working_directory: Option<PathBuf>,
}

impl Backup {
    /// Writes all keys and values to a file, or to standard output.
    pub(super) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        let (_, connection) = client.open(&Request::get("/v1/snapshot").consistency(self.stale), SILENCE)?;
        self.write(connection, signals)
    }

    /// Like [`Backup::run`], but reads the files of a stopped node.
    pub(super) fn save_stopped(
        &self,
        directory: &Path,
        stopped: &impl StoppedNodes,
        signals: &Signals,
    ) -> Result<(), Failure> {
        let StoredKeys { snapshot, notes } = stopped.read(directory, self.stale)?;
        notes.iter().for_each(|note| warn(note));
        self.write(snapshot, signals)
    }

    fn write(&self, input: impl Read, signals: &Signals) -> Result<(), Failure> {
        let mut snapshot = SnapshotFile::new(BufReader::new(input));
        match self.file.as_deref().filter(|path| *path != Path::new("-")) {
            // A closed pipe is an error here. The reader's failure may go unnoticed, and half a backup is useless.
            None => copy(&mut snapshot, io::stdout().lock(), |error| {
                Failure::failed(format!("cannot write to standard output: {error}"))
            }),
            // Write into a device or a pipe. Replacing it with a file would break other programs on the host.
            Some(path) if fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) => {
                let failure = |error| Failure::cannot_write(path, &error);
                copy(&mut snapshot, File::create(path).map_err(failure)?, failure)
            }
            Some(path) => {
                // Replace the target of a symbolic link, not the link.
                save(&mut snapshot, &fs::canonicalize(path).unwrap_or_else(|_| path.to_path_buf()), signals)?;
                print_line(snapshot.keys.unwrap_or_default())
            }
        }
    }
}

/// Writes a temporary file next to `path`, and renames it once it is complete, verified and synced.
fn save<R: BufRead>(snapshot: &mut SnapshotFile<R>, path: &Path, signals: &Signals) -> Result<(), Failure> {
    let temp = with_suffix(path, ".part");
    let failure = |error| Failure::cannot_write(&temp, &error);
    let file = signals.create_temp(&temp, open_temp).map_err(failure)?;
    let result = copy(snapshot, &file, failure)
        .and_then(|()| file.sync_all().and_then(|()| rename(&temp, path)).map_err(failure));
    signals.forget_temp();
    if result.is_err() {
        // A partial backup is useless.
        let _ = fs::remove_file(&temp);
    }
    result
}

/// Opens the temporary file exclusively. Two writers would corrupt it.
fn open_temp(temp: &Path) -> io::Result<File> {
    let file = match File::options().write(true).create_new(true).mode(MODE).open(temp) {
        // An earlier run was killed. Or another user created the file, to read the backup or to make it overwrite a linked
        // file.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
            let file = File::options().write(true).custom_flags(flags).open(temp)?;
            let metadata = file.metadata()?;
            if metadata.uid() != geteuid().as_raw() || metadata.nlink() != 1 {
                let problem = "another user created this file; remove it, or use a directory of your own";
                return Err(io::Error::other(problem));
            }
            file
        }
        result => result?,
    };
    // Another backup may have just finished, so that the open file is its renamed result.
    if file.try_lock().is_err() || fs::metadata(temp)?.ino() != file.metadata()?.ino() {
        return Err(io::Error::other("another keva backup is writing it; try again when that has finished"));
    }
    file.set_len(0)?;
    // A file that already existed may have other permissions.
    file.set_permissions(fs::Permissions::from_mode(MODE))?;
    Ok(file)
}

/// Copies the snapshot line by line, and verifies it.
fn copy<R: BufRead>(
    snapshot: &mut SnapshotFile<R>,
    output: impl Write,
    failure: impl Fn(io::Error) -> Failure,
) -> Result<(), Failure> {
    let (mut output, mut line) = (BufWriter::new(output), Vec::new());
    loop {
        let kind = snapshot.read_line(&mut line).map_err(|reason| {
            Failure::failed(format!("the snapshot from the node is incomplete: {reason}; try again"))
        })?;
        output.write_all(&line).map_err(&failure)?;
        if kind == Line::Last {
            return output.flush().map_err(&failure);
        }
    }
}
