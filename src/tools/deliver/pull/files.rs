//! The files of a directory, and the command that reloads them, as the target of a change.

use std::io::ErrorKind;
use std::path::Path;
use std::{fs, mem};

use crate::client::Client;
use crate::client::watch::KeySet;
use crate::common::services::{Reason, ReportedState};
use crate::tools::deliver::directory::{Directory, FileAccess};
use crate::tools::deliver::prefix::Entry;
use crate::tools::deliver::pull::command::Reloader;
use crate::tools::deliver::pull::comparer::KnownFiles;
use crate::tools::deliver::pull::contents::Contents;
use crate::tools::deliver::pull::guard::{check_directory, check_first_pull, check_plan, check_writable};
use crate::tools::deliver::pull::options::FileOptions;
use crate::tools::deliver::pull::plan::{PullError, PullPlan};
use crate::tools::deliver::pull::privacy::{announce_private_files, are_new_files_private};
use crate::tools::deliver::pull::revision::{Notes, pulled_revision};
use crate::tools::deliver::pull::{undo, writer};
use crate::tools::deliver::report::Warnings;
use crate::tools::deliver::rules::Fault;
use crate::tools::deliver::target::{Activity, Setback, Target, Variables};
use crate::tools::failure::Failure;
use crate::tools::mistakes::files::CredentialFinder;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::job::Job;
use crate::tools::process::signals::{Deferral, Signals};
use crate::tools::terminal::changes::ChangeSummary;
use crate::tools::terminal::output::{print_line, print_line_unless_stalled, warn};
use crate::tools::terminal::table::{NameList, quoted};

/// The target of `keva pull`: the files in a directory, and the command that reloads them.
pub(super) struct Files<'a> {
    options: &'a FileOptions,
    access: FileAccess,
    contents: &'a Contents<'a>,
    reloader: Reloader<'a>,
    signals: &'a Signals,
    /// Asks whether the keys need a token.
    client: Client,
    finder: CredentialFinder,
    known: KnownFiles,
    mount_warnings: Warnings,
    empty_warnings: Warnings,

    /// Suspends `--delete`, while the keys come from a stale read and the files may be newer.
    pub(super) spares_surplus: bool,
    /// The directory, while it is locked.
    locked: Option<Directory>,
    trial: FileTrial<'a>,
    /// The revision of the files that are kept, or 0 if it is unknown.
    revision: u64,
    /// Files may have changed, in a pull that has not succeeded yet.
    is_incomplete: bool,
    /// The last pull has failed with [`PullError::Io`].
    has_io_error: bool,
    /// The loaded templates have produced files that were kept, so they are not read again.
    has_good_templates: bool,
    /// What the last pull has done, until it is printed.
    report: Option<ChangeSummary>,
}

/// The state of new files that are on trial, and may still be rolled back.
enum FileTrial<'a> {
    Over,
    /// The new files are in the directory, which is locked.
    Placed {
        revision: u64,
        /// The reload command has run with files that are still on trial.
        is_loaded: bool,
        /// Delays an exit by a signal until the old files are back.
        _deferral: Deferral<'a>,
    },
    /// The files were rolled back, but the service still uses the new ones until the reload command runs again.
    TakenBack,
}

impl FileTrial<'_> {
    fn placed_revision(&self) -> Option<u64> {
        match self {
            FileTrial::Placed { revision, .. } => Some(*revision),
            FileTrial::Over | FileTrial::TakenBack => None,
        }
    }

    fn is_loaded(&self) -> bool {
        matches!(self, FileTrial::Placed { is_loaded: true, .. } | FileTrial::TakenBack)
    }

    fn on_reload(&mut self) {
        match self {
            FileTrial::Placed { is_loaded, .. } => *is_loaded = true,
            FileTrial::Over | FileTrial::TakenBack => *self = FileTrial::Over,
        }
    }
}

impl<'a> Files<'a> {
    pub(super) fn new(
        options: &'a FileOptions,
        access: FileAccess,
        contents: &'a Contents<'a>,
        reloader: Reloader<'a>,
        client: &Client,
        signals: &'a Signals,
    ) -> Files<'a> {
        Files {
            options,
            access,
            contents,
            reloader,
            signals,
            client: client.another(),
            finder: CredentialFinder::new(client),
            known: KnownFiles::new(options.watch),
            mount_warnings: Warnings::default(),
            empty_warnings: Warnings::default(),
            spares_surplus: false,
            locked: None,
            trial: FileTrial::Over,
            revision: pulled_revision(&options.directory, &options.prefix).unwrap_or(0),
            is_incomplete: false,
            has_io_error: false,
            has_good_templates: false,

            report: None,
        }
    }

    /// Restores the old files if an earlier process was interrupted during a trial.
    pub(super) fn recover(&mut self) -> Result<(), Failure> {
        if undo::has_folder(&self.options.directory) {
            self.lock()?;
            self.unlock();
            self.is_incomplete = false;
        }
        Ok(())
    }

    /// Locks the directory, if it exists. Waits for any other pull, and rolls back one that was interrupted.
    pub(super) fn lock(&mut self) -> Result<(), Failure> {
        if self.locked.is_some() {
            return Ok(());
        }
        let path = &self.options.directory;
        let directory = match Directory::open_locked(path) {
            Ok(directory) => directory,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(Failure::cannot_write(path, &error)),
        };

        let shown = quoted(&path.to_string_lossy());
        if self.options.dry_run {
            if undo::has_folder(path) {
                warn(&format!(
                    "a pull to {shown} was interrupted; a real run first brings its old files back"
                ));
            }
        } else if undo::go_back(&directory)? {
            self.is_incomplete = true;
            warn(&format!("a pull to {shown} was interrupted in its trial; the old files are back"));
        }
        self.locked = Some(directory);
        Ok(())
    }

    pub(super) fn unlock(&mut self) {
        self.locked = None;
    }

    pub(super) fn print_report(&mut self) -> Result<(), Failure> {
        let Some(report) = self.report.take() else { return Ok(()) };
        let text = report.text("file", self.options.dry_run);
        if self.options.watch && self.reloader.has_trials {
            // Printing must not block: signals are deferred, and other hosts may wait for this one.
            print_line_unless_stalled(&text);
            return Ok(());
        }
        let printed = print_line(text);
        // The files matter more than the log: it may be on a full disk, or its reader may be gone.
        if self.options.watch { Ok(()) } else { printed }
    }

    fn deletes(&self) -> bool {
        self.options.delete && !self.spares_surplus
    }

    /// Writes the keys as files, and returns whether the directory now matches them. If `may_change` is false, a
    /// directory that differs is left as it is.
    fn pull(&mut self, set: &KeySet, may_change: bool) -> Result<bool, Failure> {
        // The prefix may be mistyped.
        if self.options.allow_empty && set.values.is_empty() {
            self.empty_warnings
                .warn(format!("{}; going on without keys", self.options.prefix.describe_absence()));
        }

        let result = self.lock_and_write(set, may_change);
        if self.trial.placed_revision().is_none() {
            self.unlock();
        }
        self.has_io_error = matches!(result, Err(PullError::Io(_)));
        result.map_err(|(PullError::Io(failure) | PullError::Keys(failure))| failure)
    }

    fn lock_and_write(&mut self, set: &KeySet, may_change: bool) -> Result<bool, PullError> {
        self.lock().map_err(PullError::Io)?;
        let contents = self.contents;
        match contents.with_files(set, |entries| Ok(self.write(entries, set.revision, may_change))) {
            Ok(written) => written,
            Err(failure) => Err(PullError::Keys(failure)),
        }
    }

    fn write(&mut self, entries: &[Entry<'_>], revision: u64, may_change: bool) -> Result<bool, PullError> {
        let plan = self.plan(entries)?;
        let has_changes = self.is_incomplete || !plan.report.actions.is_empty();
        if has_changes && !may_change {
            return Ok(false);
        }
        self.execute(&plan, revision).map_err(PullError::Io)?;
        if plan.writes.iter().any(|file| file.access.is_private) {
            announce_private_files(self.options);
        }
        self.report = Some(plan.report);
        Ok(true)
    }

    fn plan<'e>(&mut self, entries: &[Entry<'e>]) -> Result<PullPlan<'e>, PullError> {
        let options = self.options;
        if self.locked.is_none() && !options.dry_run {
            let created = fs::create_dir_all(&options.directory)
                .and_then(|()| Directory::open_locked(&options.directory));
            let cannot_write = |error| PullError::Io(Failure::cannot_write(&options.directory, &error));
            let directory = created.map_err(cannot_write)?;
            directory.set_folder_owner(Path::new(""), self.access).map_err(PullError::Io)?;
            self.locked = Some(directory);
        }

        // Check after creating the directory, because a path such as new/.. cannot be resolved before.
        if let Some(directory) = &self.locked
            && options.delete
            && !options.force
        {
            check_directory(&options.directory, directory, &options.prefix, entries)
                .map_err(PullError::Keys)?;
        }
        let deletes = self.deletes();
        let mut plan = PullPlan::new(entries, self.locked.as_ref(), deletes, self.access, &mut self.known)?;
        if let Some(directory) = &self.locked
            && !options.force
        {
            check_plan(&plan, directory, &options.prefix, &self.finder).map_err(PullError::Keys)?;
            check_first_pull(&plan, &options.directory, &options.prefix).map_err(PullError::Keys)?;
        }
        let creates_files = plan.writes.iter().any(|file| !file.replaces);
        if creates_files && are_new_files_private(options, &self.client) {
            for file in &mut plan.writes {
                file.access.is_private = true;
            }
        }

        let mut mounts = NameList::default();
        for path in &plan.mounts {
            mounts.add(&path.to_string_lossy());
        }
        if let Some(mounts) = mounts.describe("mount point") {
            self.mount_warnings.warn(format!("--delete stays on one file system, and leaves out {mounts}"));
        }
        Ok(plan)
    }

    fn execute(&mut self, plan: &PullPlan<'_>, revision: u64) -> Result<(), Failure> {
        if self.options.dry_run {
            return check_writable(plan, &self.options.directory);
        }

        let directory = self.locked.as_ref().expect("the plan has created it");
        let has_changes = !plan.report.actions.is_empty();
        self.is_incomplete |= has_changes;
        if self.reloader.has_trials && has_changes {
            self.trial = FileTrial::Placed {
                revision,
                is_loaded: self.trial.is_loaded(),
                _deferral: self.signals.defer_exit(),
            };
            return writer::execute(plan, directory, self.signals, |renames| {
                undo::put_in_place(plan, directory, renames)
            });
        }

        let notes = Notes::new(self.options, directory, revision, has_changes);
        writer::execute(plan, directory, self.signals, |renames| {
            notes.record_before_change();
            writer::put_in_place(plan, directory, renames)
        })?;
        notes.record_after_change(self.deletes());
        self.revision = revision;
        Ok(())
    }

    fn current_revision(&self) -> u64 {
        self.trial.placed_revision().unwrap_or(self.revision)
    }

    fn reload_at(&self) -> BootTime {
        match self.reloader.due_at() {
            // The command must not see the files of an incomplete pull.
            Some(due_at) if !self.is_incomplete => due_at,
            _ => BootTime::NEVER,
        }
    }

    fn reload_if_due(&mut self, has_given_up: &dyn Fn() -> bool) -> Result<(), Setback> {
        if !self.reload_at().has_passed() || self.signals.is_pending() {
            return Ok(());
        }
        let is_for_trial = !matches!(self.trial, FileTrial::Over);
        self.trial.on_reload();
        match self.reloader.run_pending(has_given_up) {
            Err(Setback::Exit(failure)) if is_for_trial => Err(Setback::Fault(Fault::new(failure))),
            result => result,
        }
    }
}

impl Target for Files<'_> {
    const NOUN: &'static str = "files";
    const OUTDATED_WARNING: &'static str = "the files are not current, still trying";
    const IS_PROGRAM: bool = false;

    fn adopt(&mut self, set: &KeySet) -> bool {
        // The host that stopped the rollout may have passed with a corrected template. Read the templates again, so
        // that this host does not try the wrong one next.
        if !self.has_good_templates {
            self.contents.reload();
        }
        let has_keys = self.pull(set, false) == Ok(true);
        self.has_good_templates |= has_keys;
        has_keys
    }

    fn place(&mut self, set: &KeySet) -> Result<bool, Failure> {
        self.pull(set, true)?;
        Ok(mem::take(&mut self.is_incomplete))
    }

    fn has_io_error(&self) -> bool {
        self.has_io_error
    }

    fn activate(&mut self) {
        self.reloader.schedule(self.current_revision());
    }

    fn keep(&mut self) -> Result<(), Failure> {
        if let Some(revision) = self.trial.placed_revision() {
            let directory = self.locked.as_ref().expect("it is locked throughout a trial");
            let has_changes = true;
            let notes = Notes::new(self.options, directory, revision, has_changes);
            notes.record_before_change();
            undo::keep(directory)?;
            notes.record_after_change(self.deletes());
            self.revision = revision;
        }

        self.unlock();
        if self.options.watch {
            self.print_report()?;
        }
        self.has_good_templates = true;
        self.trial = FileTrial::Over;
        Ok(())
    }

    fn go_back(&mut self) -> Result<bool, Setback> {
        let is_loaded = self.trial.is_loaded();
        self.trial = if is_loaded { FileTrial::TakenBack } else { FileTrial::Over };
        self.reloader.cancel();
        self.report = None;
        // Until the command has run, no other pull may show it files that are not validated.
        let restored = match &self.locked {
            Some(directory) => undo::go_back(directory).map(drop),
            None if undo::has_folder(&self.options.directory) => self.lock(),
            None => Ok(()),
        };
        if restored.is_err() || !is_loaded {
            self.unlock();
        }
        restored.map_err(Setback::Unplaced)?;

        self.is_incomplete = false;
        if is_loaded {
            self.activate();
        }
        Ok(is_loaded)
    }

    fn advance(&mut self, has_given_up: &dyn Fn() -> bool) -> Result<Activity, Setback> {
        let reloaded = self.reload_if_due(has_given_up);
        let is_activating = self.reloader.due_at().is_some();
        if self.trial.placed_revision().is_none() && !is_activating {
            self.unlock();
        }
        if self.signals.is_pending() {
            return Err(Setback::by_signal());
        }
        reloaded?;
        Ok(Activity { is_activating, due_at: self.reload_at() })
    }

    fn is_steady(&self) -> bool {
        self.reloader.due_at().is_none() && !self.signals.is_pending()
    }

    fn service_state(&self) -> ReportedState {
        if self.reloader.has_failed {
            ReportedState::Outdated(Reason::ReloadFailed)
        } else {
            ReportedState::Active
        }
    }

    fn variables(&self) -> Variables {
        Variables::from([(String::from("KEVA_REVISION"), self.current_revision().to_string().into())])
    }

    fn wait(&mut self, until: BootTime) {
        Job::new(self.signals).wait(until);
    }
}
