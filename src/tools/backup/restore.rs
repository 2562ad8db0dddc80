//! `keva restore`.
//!
//! A backup has neither the queues of locks nor recent changes. So in a new cluster, waiters queue again, and
//! a watch gets a `reset` event and then all keys. The mark of a large change is not restored either: the
//! restore warns that the change must be repeated.
//!
//! A key gets the time to live that it had left at the backup, or its full one if it was being renewed.

use std::io::{self, BufReader, IsTerminal as _};
use std::path::{Path, PathBuf};

use clap::Args;

use crate::client::Client;
use crate::client::cluster::ClusterView;
use crate::client::listing::Probe;
use crate::client::transaction::{Operation, PutFields};
use crate::common::limits::VERSIONS_BYTES_DEFAULT;
use crate::common::limits::revisions::leap_from;
use crate::common::mark;
use crate::tools::backup::directory::newest_intact;
use crate::tools::backup::restore_folder::{check_deleted_folder, replace_folder};
use crate::tools::backup::restore_input::{Input, is_standard_input};
use crate::tools::backup::restore_revisions::{GAP_MAX, advance_revision};
use crate::tools::backup::restore_selection::{Selection, SelectionCheck};
use crate::tools::backup::restore_services::SavedServices;
use crate::tools::backup::restore_tokens::SavedTokens;
use crate::tools::backup::snapshot_file::SnapshotFile;
use crate::tools::backup::stopped_node::{EarlierCluster, Founded, SavedKey, StoppedNodes};
use crate::tools::bulk::in_use::{Folders, InUse, probe, skipped_tool_keys};
use crate::tools::bulk::marks::{FolderKeys, Marker};
use crate::tools::bulk::origin::Origin;
use crate::tools::bulk::plan::Planner;
use crate::tools::bulk::report::RestoredPings;
use crate::tools::bulk::stream::plan_and_write_lines;
use crate::tools::bulk::task::{Mode, Task};
use crate::tools::duration;
use crate::tools::failure::Failure;
use crate::tools::mistakes::dry_run::WriteCheck;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::held::GuardedKeys;
use crate::tools::terminal::output::{print_line, warn};
use crate::tools::terminal::progress::ProgressMeter;

fn help() -> String {
    let tool_keys = skipped_tool_keys();
    format!(
        "\
Get some keys back, after a look at what would change:
  keva restore --merge --prefix app/ --dry-run --diff FILE
  keva restore --merge --prefix app/ FILE
  keva restore --merge --prefix app/ --delete FILE     (also deletes the keys that are newer)
  keva restore --merge --key app/config FILE

A cluster without keys gets all keys of the backup. In any other cluster, equal keys are not written again, and these are skipped and named: \
{tool_keys}, and existing keys that a client holds or renews. The exit code is then 1, except for locks and \
reports in a restore of the whole backup. Other keys with a time to live are \
overwritten and named. Missing ones, such as released locks, are created again and named. Below \
_services/, only missing hosts and pings are restored, and they need no --merge. In the backup's own cluster, \
a service that exists stays as it is.

After the loss of all hosts, create the new cluster from the backup. Its revisions, and so the fencing \
numbers of its locks, are higher than all that the lost cluster has used:
  keva restore --working-directory DIRECTORY FILE
Start this node as usual. Then start the other nodes with empty directories, and they join it.

Another cluster that is running already needs --merge for a whole backup. It can only catch up with the backup, by at most {GAP_MAX} revisions. \
It may repeat the revisions that were used after the backup, and keva restore warns of that."
    )
}

/// The arguments of `keva restore`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = help())]
pub struct Restore {
    /// A backup file, created by keva backup; or a directory of keva backup --keep, for its newest intact
    /// backup; - is standard input
    file: PathBuf,

    /// The backup that `file` names, once it is open.
    #[arg(skip)]
    input: Option<Input>,

    /// If `file` was chosen from a directory: the reasons why another backup there may be meant.
    #[arg(skip)]
    alternatives: Option<Vec<String>>,

    /// Restore even if the cluster has keys, or the backup is from another cluster; keys that are also in the backup are overwritten
    #[arg(long)]
    merge: bool,

    #[command(flatten)]
    selection: Selection,

    /// With --prefix: also delete all keys of that folder that the backup lacks
    #[arg(long, requires = "prefix", conflicts_with_all = ["key", "working_directory"])]
    delete: bool,

    /// Write nothing; print create, overwrite, delete or skip for each key that differs
    #[arg(long, conflicts_with = "working_directory")]
    dry_run: bool,

    /// With --dry-run, also show the lines that each key would lose and gain
    #[arg(long, requires = "dry_run", conflicts_with = "working_directory")]
    diff: bool,

    /// Also restore the tokens of keva access, even those that were removed since (--working-directory always
    /// does)
    #[arg(long)]
    tokens: bool,

    /// Create the first node of a new cluster in this empty directory, instead of writing to a running
    /// cluster
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "merge")]
    pub(crate) working_directory: Option<PathBuf>,

    /// The identity of that node [default: the name of this host]
    #[arg(long, value_name = "IDENTITY", requires = "working_directory")]
    node_identity: Option<String>,

    #[command(flatten)]
    force: Force,
}

/// What a verified backup contains.
struct Contents {
    revision: u64,
    cluster: Option<String>,
    history_keep: Option<u64>,
    needs_tokens: bool,
    services: SavedServices,
    guarded: GuardedKeys,
    folders: Folders,
    /// Why the selection may be a mistake.
    suspicion: Option<String>,
    /// The folders that the selection touches, and that were in the middle of a large change.
    marked: Vec<String>,
}

impl Contents {
    /// Whether the `running` cluster, now at the revision `reached`, is sure to repeat no revision of the backup's
    /// cluster. That includes the revisions that were used after the backup was taken.
    fn is_continued_by(&self, running: Option<&str>, reached: u64) -> bool {
        if reached < self.revision {
            return false;
        }
        self.is_from(running) || reached >= leap_from(self.revision)
    }

    fn is_from(&self, running: Option<&str>) -> bool {
        running.is_some() && running == self.cluster.as_deref()
    }
}

impl Restore {
    /// Writes the keys of a backup to the cluster. The whole file is verified before the first write.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        if self.input.is_none() {
            return self.with_input()?.run(client);
        }

        let mut contents = self.verify()?;
        let saved = self.saved_tokens()?;
        if self.delete {
            check_deleted_folder(self.selection.beginning())?;
            contents.folders = Folders::All;
        }

        let Probe { has_keys, revision: reached } = self.probe_cluster(&mut client)?;
        let view = match client.call().cluster() {
            Err(error) if self.selection.is_everything() && !self.merge => return Err(error.into()),
            // A token may lack the right to see the status, and can still restore its keys.
            result => result.ok(),
        };
        if self.tokens && saved.have_limits() {
            client.call().check_limits_level()?;
        }
        let history_keep = self.history_to_set(&mut client, view.as_ref(), &contents)?;
        let running = view.and_then(|view| view.cluster);
        let is_own_past = contents.is_from(running.as_deref()) && reached >= contents.revision;
        if !self.merge {
            self.check_without_merge(&mut client, is_own_past, has_keys)?;
        }

        let prefix = self.selection.beginning();
        let checksum = self.selection.checksum(contents.revision);
        let marker = Marker::new(prefix, checksum);
        let folders = FolderKeys::read_for(&mut client, prefix, &contents.folders)?;
        let mut suspicions = Vec::from_iter(contents.guarded.suspicion(&mut client)?);
        suspicions.extend(marker.suspicion(&folders, |_| self.delete));
        let may_set_history = history_keep.is_some() && client.call().may_administer()?;
        if history_keep.is_some() && !may_set_history {
            suspicions.push(String::from(
                "the backup has a setting of keva history --keep, which only root can restore; use root's access file",
            ));
        }
        self.refuse_mistakes(&contents, suspicions)?;
        if contents.is_continued_by(running.as_deref(), reached) {
            contents.services.keep_existing(&mut client)?;
        }
        if self.dry_run {
            self.check_writes(&mut client, &contents.services)?;
        } else if may_set_history && let Some(bytes) = history_keep {
            client.call().set_history_size(&format!("{bytes}B"))?;
        }
        self.continue_revisions(&client, running.as_deref(), reached, &contents)?;

        let task = Task::Restore { own_revision: if is_own_past { contents.revision } else { 0 } };
        // Raising the revision may have taken seconds, in which programs may have begun to use a new cluster.
        let in_use = InUse::find(&mut client, prefix, &contents.folders)
            .map_err(|reason| task.interrupted_by(&reason))?;
        let mut may_lack_tokens = true;
        if in_use.is_some() {
            may_lack_tokens = warn_of_other_cluster(running.as_deref(), contents.cluster.as_deref());
        }

        let records = contents.services.restore_records(&mut client, self.dry_run);
        records.map_err(|reason| task.interrupted_by(&reason))?;
        let planner =
            Planner { task, mode: Mode::of(self.dry_run, self.diff), prefix, in_use: in_use.as_ref() };
        let lines = self.key_lines(&contents.services);
        let report = if self.delete {
            replace_folder(&mut client, planner, lines, checksum, self.force)?
        } else {
            plan_and_write_lines(&mut client, planner, lines, marker, folders)?
        };

        if self.tokens && self.dry_run {
            saved.report_dry_run();
        } else if self.tokens {
            saved.store(&mut client)?;
            saved.report_restored();
        } else if !self.dry_run && may_lack_tokens && self.selection.is_everything() {
            // The backup's own cluster has newer tokens, and a prefix asks only for some keys.
            saved.report_not_restored();
        }
        let result = report.conclude();
        if !self.selection.is_everything() {
            contents.services.check_complete(&mut client)?;
        }
        result
    }

    /// Creates the first node of a new cluster in `directory`.
    ///
    /// Its revisions continue from the clock. A recovery with 0.9.0 or with a wrong clock can put a cluster's
    /// revisions up to eight months ahead of the clock. Only a backup from after that recovery shows this.
    pub(crate) fn bootstrap(&self, directory: &Path, stopped: &impl StoppedNodes) -> Result<(), Failure> {
        if self.input.is_none() {
            return self.with_input()?.bootstrap(directory, stopped);
        }

        let contents = self.verify()?;
        let saved = self.saved_tokens()?;
        self.refuse_mistakes(&contents, Vec::new())?;

        let mut pings = RestoredPings::default();
        let mut count = 0;
        let mut keys = self.key_lines(&contents.services).map(|line| {
            let line = line?;
            let origin = Origin::of_line(&line);
            if origin != Origin::Record {
                count += 1;
            }
            if origin == Origin::Ping {
                pings.add(&line.key);
            }
            saved_key(&line).map_err(|reason| self.refusal(reason))
        });
        let identity = self.node_identity.as_deref();
        let earlier = EarlierCluster {
            // Every backup comes from an earlier cluster, whatever its revision.
            revision: contents.revision.max(1),
            tokens: saved.tokens.clone(),
            needs_tokens: contents.needs_tokens,
            history_keep: contents.history_keep,
        };
        let Founded { identity, revision } = stopped.found(directory, identity, &earlier, &mut keys)?;

        drop(keys);
        pings.finish();
        saved.report_restored();
        warn(&format!(
            "{} is now the node \"{identity}\", and revisions continue after {revision}. Start this node as \
             usual; if its configuration has another name, restore again with --node-identity. Once it runs, \
             start the other nodes with empty directories, and they join it",
            directory.display()
        ));
        print_count(count)
    }

    /// Returns a copy of these arguments with the backup opened. If `file` is a directory, its newest intact backup is
    /// used.
    fn with_input(&self) -> Result<Restore, Failure> {
        let mut restore = self.clone();
        if !is_standard_input(&self.file) && self.file.is_dir() {
            let (file, alternatives) = newest_intact(&self.file)?;
            restore.file = file;
            restore.alternatives = Some(alternatives);
        }

        let input = Input::open(&restore.file).map_err(|error| restore.refusal(error))?;
        restore.input = Some(input);
        Ok(restore)
    }

    /// Verifies the whole file.
    fn verify(&self) -> Result<Contents, Failure> {
        let mut snapshot = self.reader();
        snapshot.progress = ProgressMeter::start("checking keys");
        let mut services = SavedServices::default();
        let mut guarded = GuardedKeys::default();
        let mut folders = Folders::none();
        let mut marked = Vec::new();
        let mut check = SelectionCheck::new(&self.selection);
        while let Some(line) = snapshot.next_key().map_err(|reason| self.refusal(reason))? {
            let is_selected = self.selection.contains(&line.key);
            if line.is_mark() {
                if is_selected || self.selection.beginning().starts_with(&line.key) {
                    marked.push(line.key);
                }
                continue;
            }
            check.add(&line.key);
            services.add(&line, is_selected);
            if !is_selected {
                continue;
            }
            guarded.add(&line.key);
            folders.add_key(&line.key);
        }

        let contents = Contents {
            revision: snapshot.revision,
            cluster: snapshot.cluster.clone(),
            history_keep: snapshot.history_keep,
            needs_tokens: snapshot.needs_tokens,
            services,
            guarded,
            folders,
            suspicion: check.suspicion(),
            marked,
        };
        snapshot.check_end().map_err(|reason| self.refusal(reason))?;
        Ok(contents)
    }

    /// Refuses if the backup or the selection is suspect, or if there are `others`. Otherwise says what is restored.
    fn refuse_mistakes(&self, contents: &Contents, others: Vec<String>) -> Result<(), Failure> {
        let mut suspicions = self.alternatives.clone().unwrap_or_default();
        suspicions.extend(contents.suspicion.clone());
        suspicions.extend(others);
        self.force.refuse(suspicions)?;

        // No refusal, because this may be the only backup.
        for folder in &contents.marked {
            warn(&format!("{}; afterwards, repeat that change", mark::describe_copy("backup", folder)));
        }
        if self.alternatives.is_some() {
            warn(&format!("restoring {}", self.file.display()));
        }
        Ok(())
    }

    /// The size of the history that this cluster takes from the backup. A cluster that has keys or a size of its own
    /// keeps its setting.
    fn history_to_set(
        &self,
        client: &mut Client,
        view: Option<&ClusterView>,
        contents: &Contents,
    ) -> Result<Option<u64>, Failure> {
        let Some(ClusterView { cluster, history, .. }) = view else {
            return Ok(None);
        };
        let is_new = *cluster != contents.cluster && history.keep == VERSIONS_BYTES_DEFAULT;
        if contents.history_keep.is_none() || !is_new || !self.selection.is_everything() {
            return Ok(None);
        }
        if self.selection.has_data_in(client)? {
            return Ok(None);
        }
        Ok(contents.history_keep)
    }

    /// Fails for a key that the nodes would refuse.
    fn check_writes(&self, client: &mut Client, services: &SavedServices) -> Result<(), Failure> {
        let mut check = WriteCheck::new(client);
        let mut snapshot = self.reader();
        while let Some(line) =
            self.next_key_line(&mut snapshot, services).map_err(|reason| self.refusal(reason))?
        {
            let saved = saved_key(&line).map_err(|reason| self.refusal(reason))?;
            check.add(&saved.key, saved.value.len());
        }
        check.conclude(client)
    }

    /// Iterates over the keys of the backup that are to be restored.
    fn key_lines(&self, services: &SavedServices) -> impl Iterator<Item = Result<Operation, Failure>> {
        let mut snapshot = self.reader();
        snapshot.progress = ProgressMeter::start("restoring keys");
        std::iter::from_fn(move || {
            let next = self.next_key_line(&mut snapshot, services);
            next.map_err(|reason| self.refusal(reason)).transpose()
        })
    }

    /// Reads the next key of the backup that is to be restored. Returns `None` at the end of the file.
    fn next_key_line(
        &self,
        snapshot: &mut SnapshotFile<BufReader<Input>>,
        services: &SavedServices,
    ) -> Result<Option<Operation>, String> {
        loop {
            let Some(line) = snapshot.next_key()? else { return Ok(None) };
            if self.selection.contains(&line.key)
                && !line.is_mark()
                && let Some(line) = services.restored(line)
            {
                return Ok(Some(line));
            }
        }
    }

    /// Reads the backup from its beginning.
    fn reader(&self) -> SnapshotFile<BufReader<Input>> {
        let input = self.input.clone().expect("a restore begins by opening its backup");
        SnapshotFile::new(BufReader::new(input))
    }

    fn saved_tokens(&self) -> Result<SavedTokens, Failure> {
        SavedTokens::read(self.reader()).map_err(|reason| self.refusal(reason))
    }

    fn refusal(&self, reason: impl std::fmt::Display) -> Failure {
        let name =
            if is_standard_input(&self.file) { "standard input".into() } else { self.file.to_string_lossy() };
        Failure::usage(format!("cannot restore {name}: {reason}"))
    }

    fn probe_cluster(&self, client: &mut Client) -> Result<Probe, Failure> {
        match probe(client, self.selection.beginning()) {
            Err(reason) if self.merge => Err(Task::Restore { own_revision: 0 }.interrupted_by(&reason)),
            result => result,
        }
    }

    /// Refuses a restore that needs `--merge`: one that may overwrite keys, and a whole one of another cluster's backup.
    /// A running cluster cannot take the place of another, because its revisions cannot leap.
    fn check_without_merge(
        &self,
        client: &mut Client,
        is_own_past: bool,
        has_keys: bool,
    ) -> Result<(), Failure> {
        if self.selection.is_everything() && !is_own_past {
            return Err(Failure::no(
                "the backup is not from this cluster. To replace a lost cluster, create its first \
                 node with keva restore --working-directory: see keva help backup. To copy only the keys, add \
                 --merge: fencing numbers can then fall, and a replaced root token can be valid again",
            ));
        }
        if has_keys && self.selection.has_data_in(client)? {
            let advice = "add --merge to keep them and overwrite those that are also in the backup";
            return Err(Failure::no(format!("the cluster has keys already; {advice}")));
        }
        Ok(())
    }

    /// Warns if this cluster may repeat revisions that the backup's cluster has used. In that case, also raises the
    /// cluster's revision from `reached` to that of the backup, if the gap is small.
    fn continue_revisions(
        &self,
        client: &Client,
        running: Option<&str>,
        reached: u64,
        contents: &Contents,
    ) -> Result<(), Failure> {
        if contents.is_continued_by(running, reached) {
            return Ok(());
        }
        warn(
            "this cluster may repeat revisions that the backup's cluster has used. If it replaces that \
             cluster, the fencing numbers of locks can fall, and clients that remember a revision must read \
             the keys again. keva restore --working-directory avoids that: see keva help backup",
        );

        let gap = contents.revision.saturating_sub(reached);
        if self.dry_run || gap > GAP_MAX {
            return Ok(());
        }
        advance_revision(client, reached, contents.revision)
    }
}

/// Warns if the backup is not from this cluster, and returns whether it did. That may be intended, so it
/// never stops a restore.
fn warn_of_other_cluster(running: Option<&str>, saved: Option<&str>) -> bool {
    let Some(saved) = saved else { return false };
    let Some(running) = running else { return false };
    if running == saved {
        return false;
    }

    warn(&format!("this backup is from another cluster: it names {saved}, and this cluster is {running}"));
    true
}

/// Prints the number of restored keys. Scripts get only the number.
fn print_count(count: u64) -> Result<(), Failure> {
    if !io::stdout().is_terminal() {
        return print_line(count);
    }
    let noun = if count == 1 { "key" } else { "keys" };
    print_line(format!("restored {count} {noun}"))
}

/// Decodes a line of a backup.
fn saved_key(line: &Operation) -> Result<SavedKey, String> {
    let PutFields { value, content_type, ttl } = line.decode_put()?;
    let ttl = ttl.as_deref().map(duration::ttl).transpose()?;
    let ttl_ms = ttl.map(|ttl| u64::try_from(ttl.as_millis()).expect("ten years at most"));
    Ok(SavedKey { key: line.key.clone(), value, content_type, ttl_ms })
}
