//! `keva pull`.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use crate::cli::deliver::directory::Directory;
use crate::cli::deliver::fallback::{FALLBACK_DEFAULT, FALLBACK_HELP, Fallback, FirstRead};
use crate::cli::deliver::file_names::check_names;
use crate::cli::deliver::prefix::Prefix;
use crate::cli::deliver::pull_command::{PendingRun, PullCommand};
use crate::cli::deliver::pull_guard::{check_directory, check_plan, warn_unless_writable};
use crate::cli::deliver::pull_plan::PullPlan;
use crate::cli::deliver::pull_revision::{pulled_revision, record_mirror, record_revision};
use crate::cli::deliver::pull_writer::execute;
use crate::cli::deliver::report::{Report, Warnings};
use crate::cli::duration::{duration, duration_or_zero};
use crate::cli::failure::Failure;
use crate::cli::keys::mirror::{Mirror, SETTLE_DEFAULT, SETTLE_HELP};
use crate::cli::process::output::{print_line, warn};
use crate::cli::process::signals::Signals;
use crate::cli::process::table::NameList;
use crate::cli::slips::files::{CredentialFinder, describe_special_directory};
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

  keva pull --watch nginx/ /etc/nginx/conf.d --command-timeout 30s --command-retries 5 -- nginx -s reload")]
pub struct Pull {
    /// The keys that begin with this prefix and a slash become files
    #[arg(value_parser = Prefix::parse)]
    prefix: Prefix,

    /// The directory for the files; it is created if necessary
    directory: PathBuf,

    /// Delete all files in the directory that have no key, except on other file systems
    #[arg(long)]
    delete: bool,

    /// Let --delete take other files in /, a home or a system directory, and allow the loss of a secret or of a node's data
    #[arg(long)]
    force: bool,

    /// Give all files of the keys this mode, such as 600 [default: a file keeps its own, and a new one
    /// follows the umask]
    #[arg(long, value_name = "MODE", value_parser = file_mode)]
    mode: Option<u32>,

    /// Print what would change, and change nothing
    #[arg(long, conflicts_with = "watch")]
    dry_run: bool,

    /// If no majority answers, use the keys of a single node, or keep the files if they may be newer
    #[arg(long)]
    stale: bool,

    #[arg(long, value_name = "TIME", value_parser = duration, requires = "stale")]
    #[arg(default_value = FALLBACK_DEFAULT, help = FALLBACK_HELP)]
    fallback_after: Duration,

    /// Keep running, and pull again after each change
    #[arg(long)]
    watch: bool,

    #[arg(long, value_name = "TIME", value_parser = duration_or_zero, requires = "watch")]
    #[arg(default_value = SETTLE_DEFAULT, help = SETTLE_HELP)]
    settle: Duration,

    #[command(flatten)]
    command: PullCommand,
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
            return self.watch(client, state);
        }

        // The lock comes first. Otherwise these keys could overwrite newer ones of the pull that has it.
        let directory = self.lock_directory()?;
        let first = if self.stale {
            self.read_or_fall_back(&client)?
        } else {
            FirstRead::Current(self.prefix.read(&mut client)?)
        };
        self.pull_first(first, directory, &mut state)?;
        Ok(())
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

    fn read_or_fall_back(&self, client: &Client) -> Result<FirstRead, Failure> {
        let fallback = Fallback {
            after: self.fallback_after,
            is_endless: self.watch,
            has_own: pulled_revision(&self.directory, &self.prefix).is_some(),
            accepts: &|set| {
                self.prefix.required_entries(set).is_ok_and(|entries| check_names(&entries).is_ok())
            },
        };
        fallback.read(client, &self.prefix)
    }

    /// Returns the revision that the files have afterwards, or 0 if it is unknown.
    fn pull_first(
        &self,
        first: FirstRead,
        directory: Option<Directory>,
        state: &mut PullState<'_>,
    ) -> Result<u64, Failure> {
        let pulled = pulled_revision(&self.directory, &self.prefix);
        let is_safe = |set: &KeySet| match pulled {
            Some(revision) => set.revision >= revision,
            None => !self.prefix.entries(set).iter().any(|entry| self.directory.join(entry.name).exists()),
        };

        let (set, deletes) = match first {
            FirstRead::Current(set) => (set, self.delete),
            FirstRead::Outage { stale: Some(set), cause } if is_safe(&set) => {
                let revision = set.revision;
                warn(&format!("using the keys of one node, which may be old (revision {revision}): {cause}"));
                let is_empty = fs::read_dir(&self.directory).map_or(true, |mut files| files.next().is_none());
                (set, self.delete && (pulled.is_some() || is_empty))
            }
            FirstRead::Outage { cause, .. } => {
                let revision = pulled.map_or(String::from("unknown"), |revision| revision.to_string());
                warn(&format!("keeping the files, which may be old (revision {revision}): {cause}"));
                return Ok(pulled.unwrap_or(0));
            }
        };
        self.print(&self.pull(&set, deletes, directory, state)?)?;
        Ok(set.revision)
    }

    fn watch(&self, client: Client, mut state: PullState<'_>) -> Result<(), Failure> {
        let mut first = None;
        if self.stale {
            first = Some(self.read_or_fall_back(&client)?);
        }
        let mut mirror = Mirror::start(client, self.prefix.0.clone(), self.settle, state.signals)?;
        let first = match first {
            Some(first) => first,
            None => FirstRead::Current(mirror.next(state.signals)?),
        };

        let revision = self.pull_first(first, self.lock_directory()?, &mut state)?;
        state.has_changed = false;
        // Even without a change: an earlier process may have been stopped between its pull and its command.
        let retry = self.command.run(PendingRun::first(revision), state.signals)?;
        self.keep_current(mirror, retry, state)
    }

    fn keep_current(
        &self,
        mut mirror: Mirror,
        mut pending: Option<PendingRun>,
        mut state: PullState<'_>,
    ) -> Result<(), Failure> {
        let mut warnings = Warnings::default();
        let mut unwritten = None;
        loop {
            if let Some(set) = mirror.take()?.or(unwritten.take()) {
                match self
                    .lock_directory()
                    .and_then(|directory| self.pull(&set, self.delete, directory, &mut state))
                {
                    Ok(report) => {
                        warnings.clear();
                        if state.has_changed {
                            state.has_changed = false;
                            self.print(&report)?;
                            pending = Some(PendingRun::first(set.revision));
                        }
                    }
                    Err(failure) => {
                        warnings.warn(format!("the files are not current, still trying: {failure}"));
                        unwritten = Some(set);
                    }
                }
            }

            let mut pause = mirror.time_left();
            if unwritten.is_some() {
                pause = pause.min(RETRY_PAUSE);
            }
            // The command must not see the files of an incomplete pull.
            if let Some(run) = pending
                && !state.has_changed
            {
                if run.due_at.has_passed() {
                    pending = self.command.run(run, state.signals)?;
                    continue;
                }
                pause = pause.min(run.due_at.time_left());
            }
            state.signals.pause(pause);
        }
    }

    fn print(&self, report: &Report) -> Result<(), Failure> {
        let printed = print_line(report.text("file", self.dry_run));
        // The files matter more than the log: it may be on a full disk, or its reader may be gone.
        if self.watch { Ok(()) } else { printed }
    }

    fn pull(
        &self,
        set: &KeySet,
        deletes: bool,
        mut directory: Option<Directory>,
        state: &mut PullState<'_>,
    ) -> Result<Report, Failure> {
        let entries = self.prefix.required_entries(set)?;
        check_names(&entries)?;
        if directory.is_none() && !self.dry_run {
            directory = Some(self.create_directory()?);
        }

        // Only now does a path such as new/.. lead anywhere.
        if let Some(directory) = &directory
            && self.delete
            && !self.force
        {
            check_directory(&self.directory, directory, &self.prefix, &entries)?;
        }
        let plan = PullPlan::new(&entries, directory.as_ref(), deletes, self.mode)?;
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
            self.write(&plan, directory, set.revision, deletes, state.signals)?;
        }
        Ok(plan.report)
    }

    /// Carries out the plan, and notes what the directory has afterwards.
    fn write(
        &self,
        plan: &PullPlan<'_>,
        directory: &Directory,
        revision: u64,
        deletes: bool,
        signals: &Signals,
    ) -> Result<(), Failure> {
        let pulled = pulled_revision(&self.directory, &self.prefix);
        // A new attribute would wake the programs that watch the directory.
        let is_unchanged = plan.report.actions.is_empty() && pulled.is_some_and(|old| old <= revision);
        let record = || {
            if self.stale || !is_unchanged {
                record_revision(directory, &self.prefix, revision);
            }
        };
        // After a power cut, no file may be newer than the recorded revision.
        execute(plan, directory, signals, || {
            if pulled.is_some() {
                record();
            }
        })?;

        // Files that were spared are still of an unknown revision.
        if deletes == self.delete {
            record();
        }
        if deletes && describe_special_directory(&self.directory).is_some() {
            record_mirror(directory, &self.prefix);
        }
        Ok(())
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
