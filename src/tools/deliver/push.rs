//! `keva push`: writes the files of a directory as keys below a prefix.

use std::collections::BTreeSet;

use clap::Args;

use crate::client::Client;
use crate::tools::bulk::commit::commit;
use crate::tools::bulk::existing::{Reach, Wanted};
use crate::tools::bulk::in_use::{Folders, InUse, Skip};
use crate::tools::bulk::marks::checksum;
use crate::tools::bulk::plan::{Decision, Plan, Planner};
use crate::tools::bulk::report::Report;
use crate::tools::bulk::task::{Mode, Task};
use crate::tools::deliver::file_names::{check_folders, check_names};
use crate::tools::deliver::prefix::Entry;
use crate::tools::deliver::push_files::{FileSelection, Files};
use crate::tools::deliver::rollout::suggest_rollout;
use crate::tools::failure::Failure;
use crate::tools::mistakes::dry_run::WriteCheck;
use crate::tools::mistakes::files::CredentialFinder;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::spelling::{literal_arguments, mistaken_prefix};
use crate::tools::terminal::table::quoted;

/// The arguments of `keva push`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Each file becomes one key. Only keys that differ are written. keva pull and keva env see all changes or none, \
and two pushes do not mix. If a large push stops halfway, they keep their last state until you run it again. Nothing is written if \
the directory has no files, has a symbolic link without --follow-links, or has another access file or a \
node's data. keva leaves out .git, the cluster's secret and the access file in use. Even with --force, it \
neither changes nor deletes a key that a client holds or renews: it writes the other keys, and exits with 1.

  keva push conf.d nginx/ --delete")]
pub struct Push {
    #[command(flatten)]
    selection: FileSelection,

    /// Delete all keys with the prefix that have no file, except locks and the keys of keva once
    #[arg(long)]
    delete: bool,

    /// Print what would change, and change nothing
    #[arg(long)]
    dry_run: bool,

    /// With --dry-run, also show the lines that each key would lose and gain
    #[arg(long, requires = "dry_run")]
    diff: bool,

    #[command(flatten)]
    force: Force,
}

impl Push {
    /// Writes the files as keys.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let prefix = &self.selection.prefix.0;
        // These come first, because reading a home directory can take long.
        let mut suspicions = Vec::from_iter(self.selection.special_directory());
        if literal_arguments() == 0 {
            suspicions.extend(mistaken_prefix(prefix));
        }
        self.force.refuse(suspicions)?;
        let files = self.selection.read(&CredentialFinder::new(&client))?;

        let mut wanted = Vec::new();
        for (key, value) in &files.contents {
            wanted.push(Wanted { key, value, content_type: None, ttl: None });
        }
        let has_no_file = |key: &str| self.selection.has_no_file(key, &files);
        let reach = if self.delete { Reach::FolderWithDeletion(&has_no_file) } else { Reach::Folder };
        let mode = Mode::of(self.dry_run, self.diff);
        let in_use =
            if self.delete { Some(InUse::within(&mut client, prefix, &Folders::All)?) } else { None };
        let planner = Planner { task: Task::Push, mode, prefix, in_use: in_use.as_ref() };

        let mut has_warned = false;
        let committed = commit(&mut client, planner, &wanted, reach, checksum(&wanted), |client, plan| {
            self.check_plan(client, &files, plan)?;
            if !has_warned {
                files.warn_of_readers(&plan.existing);
                has_warned = true;
            }
            Ok(())
        })?;

        let report = Report::of(&mut client, committed, planner)?;
        let has_written = report.has_written();
        let result = report.conclude();
        if has_written {
            suggest_rollout(&client, prefix);
        }
        result
    }

    /// Refuses a plan that is probably a mistake. A dry run also fails if the nodes would refuse a value.
    fn check_plan(&self, client: &mut Client, files: &Files, plan: &Plan<'_>) -> Result<(), Failure> {
        self.check_result(files, plan)?;
        let mut suspicions = self.selection.mistyped_patterns(files, &plan.existing);
        suspicions.extend(plan.lost_folders(&self.selection.prefix.0));
        suspicions.extend(missed_changes(plan));
        suspicions.extend(plan.unfinished.clone());
        self.force.refuse(suspicions)?;
        if self.dry_run { WriteCheck::of_plan(client, plan) } else { Ok(()) }
    }

    /// Refuses a push whose files could not be pulled.
    fn check_result(&self, files: &Files, plan: &Plan<'_>) -> Result<(), Failure> {
        let prefix_bytes = self.selection.prefix.0.len();
        let mut entries = Vec::new();
        for (key, value) in &files.contents {
            entries.push(Entry { key, name: &key[prefix_bytes..], value });
        }
        check_names(&entries)?;

        let changed: BTreeSet<&str> = plan.changes().map(|step| &*step.key).collect();
        for (key, existing) in &plan.existing.keys {
            let is_folder_mark = key.ends_with('/') && existing.size == 0;
            if !is_folder_mark && !changed.contains(key.as_str()) {
                entries.push(Entry { key, name: &key[prefix_bytes..], value: &[] });
            }
        }
        check_folders(&entries)
    }
}

/// Describes the changes that the push would miss, because other clients use the keys. A lock that has no file is no
/// such change: it is a client's key, and not the user's.
fn missed_changes(plan: &Plan<'_>) -> Vec<String> {
    let mut suspicions = Vec::new();
    for step in &plan.steps {
        if let Decision::Skip(reason) = &step.decision
            && (step.wanted.is_some() || matches!(reason, Skip::Guarded { .. }))
        {
            let key = quoted(&step.key);
            suspicions.push(format!("{key} cannot be changed: {reason}; try again later, or use --exclude"));
        }
    }
    suspicions
}
