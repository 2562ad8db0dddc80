//! `keva restore`.

use std::io::{self, BufReader, IsTerminal as _};
use std::path::{Path, PathBuf};

use clap::Args;

use crate::cli::backup::directory::newest_intact;
use crate::cli::backup::restore_input::{Input, is_standard_input};
use crate::cli::backup::restore_revisions::{GAP_MAX, advance_revision};
use crate::cli::backup::restore_services::{SkippedJobs, has_data, is_restored};
use crate::cli::backup::restore_tokens::SavedTokens;
use crate::cli::backup::snapshot_file::SnapshotFile;
use crate::cli::backup::stopped_node::{Founded, SavedKey, StoppedNodes};
use crate::cli::bulk::in_use::{InUse, probe, skipped_tool_keys};
use crate::cli::bulk::origin::Origin;
use crate::cli::bulk::report::{RestoredPings, Task};
use crate::cli::bulk::writer::write_keys;
use crate::cli::duration;
use crate::cli::failure::Failure;
use crate::cli::mistakes::dry_run::WriteCheck;
use crate::cli::mistakes::names::{
    ends_in_word, is_in_other_folder, is_similar, suggestion, warn_of_missing_slash,
};
use crate::cli::terminal::output::{print_line, warn};
use crate::cli::terminal::progress::ProgressMeter;
use crate::client::Client;
use crate::client::listing::Probe;
use crate::client::transaction::{Operation, PutFields};
use crate::config::pattern_hint;
use crate::raft::types::Index;
use crate::replica::recover::leap_from;

const RESTORE: Task = Task {
    name: "restore",
    unfinished: "not everything was restored",
    continuation: "--merge",
    may_have_old_locks: true,
    may_have_old_pings: true,
    may_overwrite: true,
    shows_diff: false,
};

fn help() -> String {
    let tool_keys = skipped_tool_keys();
    format!(
        "\
Get some keys back, after a look at what would change:
  keva restore --merge --prefix app/ --dry-run FILE
  keva restore --merge --prefix app/ FILE

A cluster without keys gets all keys of the backup. In any other cluster, these are skipped and named: \
{tool_keys}, and existing keys that are in use or expire within a day. Other keys with a time to live are \
overwritten and named. Missing ones, such as released locks, are created again and named. What wrappers \
have reported below _services/ is never restored, and a ping only if it is absent. Neither needs --merge.

After the loss of all hosts, create the new cluster from the backup. Its revisions, and so the fencing \
numbers of its locks, are higher than all that the lost cluster has used:
  keva restore --working-directory DIRECTORY FILE
Start this node as usual. Then start the other nodes with empty directories, and they join it.

Another cluster that is running already can only catch up with the backup, by at most {GAP_MAX} revisions. \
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

    /// Restore even if the cluster has keys; keys that are also in the backup are overwritten
    #[arg(long)]
    merge: bool,

    /// Restore only the keys that begin with this prefix; --merge is needed only if the cluster has such keys
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    prefix: String,

    /// Write nothing; print create, overwrite or skip for each key
    #[arg(long, conflicts_with = "working_directory")]
    dry_run: bool,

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
}

/// What a verified backup contains.
struct Contents {
    revision: u64,
    cluster: Option<String>,
    /// The number of keys to restore, among those that match `--prefix`.
    selected: u64,
}

impl Contents {
    /// Whether the `running` cluster, now at the revision `reached`, is sure to repeat no revision of the backup's
    /// cluster. That includes the revisions that were used after the backup was taken.
    fn is_continued_by(&self, running: Option<&str>, reached: u64) -> bool {
        if reached < self.revision {
            return false;
        }
        let is_own_cluster = running.is_some() && running == self.cluster.as_deref();
        is_own_cluster || Index(reached) >= leap_from(Index(self.revision))
    }
}

impl Restore {
    /// Writes the keys of a backup to the cluster. The whole file is verified before the first write.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        if self.input.is_none() {
            return self.with_input()?.run(client);
        }

        let contents = self.verify()?;
        let saved = self.saved_tokens()?;

        let reached = self.check_cluster(&mut client)?;
        // The ID decides only about warnings.
        let running = client.call().cluster().ok().and_then(|view| view.cluster);
        self.continue_revisions(&client, running.as_deref(), reached, &contents)?;

        // Raising the revision may have taken seconds, in which programs may have begun to use a new cluster.
        let in_use =
            InUse::find(&mut client, &self.prefix).map_err(|reason| RESTORE.interrupted_by(&reason))?;
        let mut may_lack_tokens = true;
        if in_use.is_some() {
            may_lack_tokens = warn_of_other_cluster(running.as_deref(), contents.cluster.as_deref());
        }

        let written = write_keys(&mut client, self.key_lines(), in_use.as_ref(), self.dry_run, RESTORE)?;

        if self.dry_run {
            self.check_writes(&mut client)?;
            warn(&format!(
                "dry run: would restore {written} of {} keys; nothing was written",
                contents.selected
            ));
            if self.tokens {
                saved.report_dry_run();
            }
            return Ok(());
        }
        if self.tokens {
            saved.store(&mut client)?;
            saved.report_restored();
        } else if may_lack_tokens && self.prefix.is_empty() {
            // The backup's own cluster has newer tokens, and a prefix asks only for some keys.
            saved.report_not_restored();
        }
        print_count(written)
    }

    /// Creates the first node of a new cluster in `directory`.
    pub(crate) fn bootstrap(&self, directory: &Path, stopped: &impl StoppedNodes) -> Result<(), Failure> {
        if self.input.is_none() {
            return self.with_input()?.bootstrap(directory, stopped);
        }

        let contents = self.verify()?;
        let saved = self.saved_tokens()?;

        let mut pings = RestoredPings::default();
        let lines = self.key_lines();
        let mut keys = lines.map(|line| {
            let line = line?;
            pings.add(&line);
            saved_key(&line).map_err(|reason| self.refusal(reason))
        });
        let identity = self.node_identity.as_deref();
        // Every backup comes from an earlier cluster, whatever its revision.
        let last_revision = contents.revision.max(1);
        let Founded { identity, revision } =
            stopped.found(directory, identity, last_revision, &saved.tokens, &mut keys)?;

        pings.finish();
        saved.report_restored();
        warn(&format!(
            "{} is now the node \"{identity}\", and revisions continue after {revision}. Start this node as \
             usual; if its configuration has another name, restore again with --node-identity. Once it runs, \
             start the other nodes with empty directories, and they join it. Make a new backup \
             at once, because a second restore of this one would repeat revisions",
            directory.display()
        ));
        print_count(contents.selected)
    }

    /// Returns a copy of these arguments with the backup opened. If `file` is a directory, its newest intact backup is
    /// used.
    fn with_input(&self) -> Result<Restore, Failure> {
        let mut restore = self.clone();
        if !is_standard_input(&self.file) && self.file.is_dir() {
            restore.file = newest_intact(&self.file)?;
        }

        let input = Input::open(&restore.file).map_err(|error| restore.refusal(error))?;
        restore.input = Some(input);
        Ok(restore)
    }

    /// Verifies the whole file.
    fn verify(&self) -> Result<Contents, Failure> {
        let mut snapshot = self.reader();
        snapshot.progress = ProgressMeter::start("checking keys");
        let mut selected = 0;
        let mut skipped = 0;
        let mut jobs = SkippedJobs::default();
        while let Some(line) = snapshot.next_key().map_err(|reason| self.refusal(reason))? {
            if !line.key.starts_with(&self.prefix) {
                continue;
            }
            let origin = Origin::of_line(&line);
            jobs.add(&line.key, origin);
            if is_restored(origin) {
                selected += 1;
            } else {
                skipped += 1;
            }
        }

        let contents = Contents { revision: snapshot.revision, cluster: snapshot.cluster.clone(), selected };
        snapshot.check_end().map_err(|reason| self.refusal(reason))?;

        jobs.warn();
        if selected + skipped == 0 && !self.prefix.is_empty() {
            self.warn_of_unknown_prefix()?;
        } else if ends_in_word(&self.prefix)
            && let Some(key) = self.find_key(|key| is_in_other_folder(key, &self.prefix))?
        {
            warn_of_missing_slash(&self.prefix, &key);
        }
        Ok(contents)
    }

    fn warn_of_unknown_prefix(&self) -> Result<(), Failure> {
        let prefix = &self.prefix;
        if let Some(hint) = pattern_hint(prefix) {
            warn(&hint);
            return Ok(());
        }

        let depth = prefix.split_inclusive('/').count();
        let beginning = |key: &str| key.split_inclusive('/').take(depth).collect::<String>();
        let similar_key = self.find_key(|key| is_similar(prefix, &beginning(key)))?;
        let meant = similar_key.as_deref().map(beginning);
        warn(&format!(
            "the backup has no key that begins with {prefix}{}",
            suggestion(prefix, meant.as_deref())
        ));
        Ok(())
    }

    /// Finds the first key of the backup that `is_wanted` accepts, regardless of `--prefix`.
    fn find_key(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Option<String>, Failure> {
        let whole = Restore { prefix: String::new(), ..self.clone() };
        let mut snapshot = self.reader();
        while let Some(line) = whole.next_key_line(&mut snapshot).map_err(|reason| self.refusal(reason))? {
            if is_wanted(&line.key) {
                return Ok(Some(line.key));
            }
        }
        Ok(None)
    }

    /// Warns of a key that the nodes would refuse.
    fn check_writes(&self, client: &mut Client) -> Result<(), Failure> {
        let mut check = WriteCheck::new(client);
        let mut snapshot = self.reader();
        while let Some(line) = self.next_key_line(&mut snapshot).map_err(|reason| self.refusal(reason))? {
            let saved = saved_key(&line).map_err(|reason| self.refusal(reason))?;
            check.add(&saved.key, saved.value.len());
        }
        check.finish(client);
        Ok(())
    }

    /// Iterates over the keys of the backup that are to be restored.
    fn key_lines(&self) -> impl Iterator<Item = Result<Operation, Failure>> {
        let mut snapshot = self.reader();
        snapshot.progress = ProgressMeter::start("restoring keys");
        std::iter::from_fn(move || {
            let next = self.next_key_line(&mut snapshot);
            next.map_err(|reason| self.refusal(reason)).transpose()
        })
    }

    /// Reads the next key of the backup that is to be restored. Returns `None` at the end of the file.
    fn next_key_line(
        &self,
        snapshot: &mut SnapshotFile<BufReader<Input>>,
    ) -> Result<Option<Operation>, String> {
        loop {
            let Some(line) = snapshot.next_key()? else { return Ok(None) };
            if line.key.starts_with(&self.prefix) && is_restored(Origin::of_line(&line)) {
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

    /// Checks that the cluster may take the keys. Returns its revision.
    fn check_cluster(&self, client: &mut Client) -> Result<u64, Failure> {
        let Probe { has_keys, revision } = match probe(client, &self.prefix) {
            Ok(found) => found,
            Err(reason) if self.merge => return Err(RESTORE.interrupted_by(&reason)),
            Err(reason) => return Err(reason),
        };

        if has_keys && !self.merge && has_data(client, &self.prefix)? {
            let advice = "add --merge to keep them and overwrite those that are also in the backup";
            if !self.dry_run {
                return Err(Failure::no(format!("the cluster has keys already; {advice}")));
            }
            warn(&format!("dry run: the cluster has keys already; for a real run, {advice}"));
        }
        Ok(revision)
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
