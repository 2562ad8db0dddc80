//! `keva pull`.

use std::ffi::OsString;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use crate::cli::deliver::directory::Directory;
use crate::cli::deliver::file_names::check_names;
use crate::cli::deliver::prefix::Prefix;
use crate::cli::deliver::pull_guard::{check_directory, check_plan, warn_unless_writable};
use crate::cli::deliver::pull_plan::PullPlan;
use crate::cli::deliver::pull_writer::execute;
use crate::cli::deliver::report::{Report, Warnings};
use crate::cli::duration::duration_or_zero;
use crate::cli::failure::Failure;
use crate::cli::keys::mirror::{Mirror, SETTLE_DEFAULT, SETTLE_HELP};
use crate::cli::keys::watch::run_for_set;
use crate::cli::process::output::{print_line, warn};
use crate::cli::process::signals::Signals;
use crate::cli::process::table::NameList;
use crate::cli::slips::files::CredentialFinder;
use crate::client::Client;
use crate::client::watch::KeySet;

/// With `--watch`: the pause before a pull that has failed is tried again, as on a full disk.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The arguments of `keva pull`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Each key becomes one file, all from the same revision. Only files that differ are written, and they keep \
their permissions. All are put aside first, so a full disk changes none. Nothing is written if the prefix \
has no keys, or if a key cannot be a file in the directory. keva follows no symbolic link, and leaves .git \
alone.

  keva pull nginx/ /etc/nginx/conf.d --delete

With --watch, keva keeps running. It runs the command after the first pull, and after each later one that has \
changed a file. If a later pull fails, keva warns, and tries again. KEVA_REVISION has the revision.

  keva pull --watch nginx/ /etc/nginx/conf.d -- nginx -s reload")]
pub struct Pull {
    /// The keys that begin with this prefix and a slash become files
    #[arg(value_parser = Prefix::parse)]
    prefix: Prefix,

    /// The directory for the files; it is created if necessary
    directory: PathBuf,

    /// Delete all files in the directory that have no key, except on other file systems
    #[arg(long)]
    delete: bool,

    /// Allow --delete in /, a home or a system directory, and the loss of a secret or of a node's data
    #[arg(long)]
    force: bool,

    /// Give all files of the keys this mode, such as 600 [default: a file keeps its own, and a new one
    /// follows the umask]
    #[arg(long, value_name = "MODE", value_parser = file_mode)]
    mode: Option<u32>,

    /// Print what would change, and change nothing
    #[arg(long, conflicts_with = "watch")]
    dry_run: bool,

    /// Keep running, and pull again after each change
    #[arg(long)]
    watch: bool,

    #[arg(long, value_name = "TIME", value_parser = duration_or_zero, requires = "watch")]
    #[arg(default_value = SETTLE_DEFAULT, help = SETTLE_HELP)]
    settle: Duration,

    /// With --watch: a command to run after each change
    #[arg(last = true, value_name = "COMMAND", requires = "watch")]
    command: Vec<OsString>,
}

/// The owner must be able to read the file, because the next pull compares it.
fn file_mode(text: &str) -> Result<u32, &'static str> {
    match u32::from_str_radix(text, 8) {
        Ok(mode @ 0o400..=0o777) => Ok(mode),
        _ => Err("write three octal digits that let the owner read, such as 600 or 644"),
    }
}

/// What the pulls of one process share.
struct PullState<'a> {
    signals: &'a Signals,
    finder: CredentialFinder,
    mount_warnings: Warnings,
    /// Files may have changed, even if the pull has then failed.
    has_changed: bool,
}

impl Pull {
    /// Writes the keys as files, once or after each change.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        if self.delete
            && let Some(access_file) = client.access_path()
        {
            self.check_outside(access_file)?;
        }
        if !self.delete && !self.force && self.directory == Path::new("/") {
            warn("the files go to the root directory; is a variable empty?");
        }

        let finder = CredentialFinder::new(&client);
        let mut state =
            PullState { signals, finder, mount_warnings: Warnings::default(), has_changed: false };
        if self.watch {
            let mirror = Mirror::start(client, self.prefix.0.clone(), self.settle, signals)?;
            return self.keep_current(mirror, state);
        }

        // The lock comes first. Otherwise these keys could overwrite newer ones of the pull that has it.
        let directory = self.lock_directory()?;
        let set = self.prefix.read(&mut client)?;
        let report = self.pull(&set, directory, &mut state)?;
        print_line(report.text("file", self.dry_run))
    }

    /// Refuses to delete the file that this command needs.
    fn check_outside(&self, access_file: &Path) -> Result<(), Failure> {
        if let Ok(directory) = self.directory.canonicalize()
            && let Ok(file) = access_file.canonicalize()
            && file.starts_with(directory)
        {
            let file = access_file.display();
            return Err(Failure::usage(format!(
                "--delete would delete the access file {file}; name another directory"
            )));
        }
        Ok(())
    }

    fn keep_current(&self, mut mirror: Mirror, mut state: PullState<'_>) -> Result<(), Failure> {
        let signals = state.signals;
        let set = mirror.next(signals)?;
        let report = self.pull(&set, self.lock_directory()?, &mut state)?;
        // Even without a change: an earlier process may have been stopped between its pull and its command.
        self.announce(&set, &report, signals)?;

        loop {
            let mut set = mirror.next(signals)?;
            let mut warnings = Warnings::default();
            state.has_changed = false;
            let report = loop {
                match self.lock_directory().and_then(|directory| self.pull(&set, directory, &mut state)) {
                    Ok(report) => break report,
                    Err(failure) => {
                        warnings.warn(format!("the files are not current, still trying: {failure}"));
                    }
                }
                signals.pause(RETRY_PAUSE.min(mirror.time_left()));
                set = mirror.take()?.unwrap_or(set);
            };

            if state.has_changed {
                self.announce(&set, &report, signals)?;
            }
        }
    }

    /// Prints the report, and runs the command.
    fn announce(&self, set: &KeySet, report: &Report, signals: &Signals) -> Result<(), Failure> {
        // The files matter more than the log: it may be on a full disk, or its reader may be gone.
        let _ = print_line(report.text("file", false));
        if self.command.is_empty() {
            return Ok(());
        }
        run_for_set(&self.command, set.revision, &[], signals)
    }

    fn pull(
        &self,
        set: &KeySet,
        mut directory: Option<Directory>,
        state: &mut PullState<'_>,
    ) -> Result<Report, Failure> {
        let entries = self.prefix.required_entries(set)?;
        check_names(&entries)?;
        if directory.is_none() && !self.dry_run {
            directory = Some(self.create_directory()?);
        }

        // Only now does a path such as new/.. lead anywhere.
        if self.delete && !self.force {
            check_directory(&self.directory)?;
        }
        let plan = PullPlan::new(&entries, directory.as_ref(), self.delete, self.mode)?;
        if let Some(directory) = &directory
            && !self.force
        {
            check_plan(&plan, directory, &state.finder)?;
        }

        let mut mounts = NameList::default();
        for path in &plan.mounts {
            mounts.add(&path.to_string_lossy());
        }
        if let Some(mounts) = mounts.describe("mount point") {
            state.mount_warnings.warn(format!("--delete stays on one file system, and leaves out {mounts}"));
        }

        if self.dry_run {
            warn_unless_writable(&plan, &self.directory);
        } else if let Some(directory) = &directory {
            state.has_changed |= !plan.report.actions.is_empty();
            execute(&plan, directory, state.signals)?;
        }
        Ok(plan.report)
    }

    /// `None` if the directory does not exist.
    fn lock_directory(&self) -> Result<Option<Directory>, Failure> {
        match Directory::open_locked(&self.directory) {
            Ok(directory) => Ok(Some(directory)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Failure::cannot_write(&self.directory, &error)),
        }
    }

    fn create_directory(&self) -> Result<Directory, Failure> {
        let created =
            fs::create_dir_all(&self.directory).and_then(|()| Directory::open_locked(&self.directory));
        created.map_err(|error| Failure::cannot_write(&self.directory, &error))
    }
}
