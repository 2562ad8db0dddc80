//! `keva push`: writes the files of a directory as keys below a prefix.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;

use crate::client::batch::{Batcher, Outcome, Size, Write, fit_one_transaction};
use crate::client::history::Scope;
use crate::client::transaction::Operation;
use crate::client::watch::KeySet;
use crate::client::{Client, Refusal};
use crate::common::config::pattern_hint;
use crate::common::util::shell::shell_word;
use crate::tools::bulk::in_use::{LockState, guarding_lock, lock_reason, lock_state};
use crate::tools::bulk::usage::find_usage;
use crate::tools::deliver::file_names::{check_folders, check_names};
use crate::tools::deliver::prefix::Entry;
use crate::tools::deliver::push_files::{FileSelection, Files};
use crate::tools::deliver::report::{Action, ChangeSummary};
use crate::tools::deliver::rollout::suggest_rollout;
use crate::tools::failure::Failure;
use crate::tools::history::next_command;
use crate::tools::mistakes::dry_run::{WriteCheck, too_large};
use crate::tools::mistakes::files::CredentialFinder;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::names::empty_prefix;
use crate::tools::terminal::diff;
use crate::tools::terminal::output::{has_colours, print, print_line, warn};
use crate::tools::terminal::progress::ProgressMeter;
use crate::tools::terminal::table::quoted;

/// `--delete` leaves a key that expires within this time. It may be a lock that was not renewed yet, and
/// otherwise it goes by itself.
const EXPIRES_SOON: Duration = Duration::from_secs(10 * 60);

/// The arguments of `keva push`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Each file becomes one key. Only keys that differ are written. Up to 1,000 changes with 1 MiB are one \
transaction, so other clients see all of them or none; keva warns if a push is larger. Nothing is written if \
the directory has no files, has a symbolic link without --follow-links, or has another access file or a \
node's data. keva leaves out .git, the cluster's secret and the access file in use. Even with --force, it \
neither changes nor deletes a key that is in use, such as a held lock.

  keva push conf.d nginx/ --delete")]
pub struct Push {
    #[command(flatten)]
    selection: FileSelection,

    /// Delete all keys with the prefix that have no file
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

/// The write of one key.
struct PlannedWrite<'a> {
    key: &'a str,
    /// The new value, or `None` to delete the key.
    value: Option<&'a [u8]>,
    /// The size of the encoded operation. The operation is not kept, because it can be six times as long as the value.
    size: Size,
}

impl<'a> PlannedWrite<'a> {
    fn new(key: &'a str, value: Option<&'a [u8]>) -> PlannedWrite<'a> {
        PlannedWrite { key, value, size: Size::of(&operation(key, value)) }
    }
}

/// The keys that a push leaves as they are, because other clients use them.
#[derive(Default)]
struct Spared<'a> {
    keys: BTreeSet<&'a str>,
    /// One line for each key that is in use.
    notices: Vec<String>,
    /// The changes that the push would miss. A lock that has no file is none: it is a client's key, and not the user's.
    suspicions: Vec<String>,
}

impl<'a> Spared<'a> {
    fn add(&mut self, key: &'a str, reason: &str, is_missed: bool) {
        self.keys.insert(key);
        let key = quoted(key);
        self.notices.push(format!("leaving {key} as it is: {reason}; keva rm deletes it"));
        if is_missed {
            self.suspicions
                .push(format!("{key} cannot be changed: {reason}; try again later, or use --exclude"));
        }
    }
}

fn operation(key: &str, value: Option<&[u8]>) -> Operation {
    match value {
        Some(value) => Operation::put(key, value, None, None),
        None => Operation::delete(key),
    }
}

impl Push {
    /// Writes the files as keys.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let prefix = &self.selection.prefix.0;
        // These come first, because reading a home directory can take long.
        let suspicions = [empty_prefix(prefix), pattern_hint(prefix), self.selection.special_directory()];
        self.force.refuse(suspicions.into_iter().flatten())?;
        let files = self.selection.read(&CredentialFinder::new(&client))?;
        let set = client.call().read_set(prefix)?;

        let (mut report, mut writes) = self.compare(&files, &set);
        let spared = self.find_spared(&mut client, &writes, &set)?;
        writes.retain(|write| !spared.keys.contains(write.key));
        report.actions.retain(|(_, key)| !spared.keys.contains(key.as_str()));
        report.unchanged += spared.keys.len();
        self.check_result(&files, &set, &writes)?;

        self.force.refuse([self.selection.mistyped_patterns(&files, &set), spared.suspicions].concat())?;
        if self.dry_run {
            self.check_writes(&mut client, &writes)?;
        }
        for notice in &spared.notices {
            warn(notice);
        }
        files.warn_of_readers(&set);

        let batches = into_batches(writes);
        if batches.len() > 1 {
            warn_of_parts(batches.len(), prefix, set.revision);
        }

        if self.diff {
            return print_diffs(&report, &files, &set);
        }
        let mut text = report.text("key", self.dry_run);
        if self.dry_run || batches.is_empty() {
            return print_line(text);
        }

        let revision = send(&mut client, &batches)?;
        match revision {
            Some(revision) => text += &format!("; revision {revision}"),
            None => {
                warn("the keys were written, but the cluster no longer knows the revision; see keva history");
            }
        }
        print_line(text)?;
        suggest_rollout(&client, prefix);
        Ok(())
    }

    /// Finds the keys that the push must skip because other clients use them, such as held locks.
    fn find_spared<'a>(
        &self,
        client: &mut Client,
        writes: &[PlannedWrite<'a>],
        set: &KeySet,
    ) -> Result<Spared<'a>, Failure> {
        let existing =
            writes.iter().map(|write| write.key).filter(|key| set.values.contains_key(*key)).collect();
        let usages = find_usage(client, &self.selection.prefix.0, &existing)?;

        let mut spared = Spared::default();
        for write in writes {
            let is_deletion = write.value.is_none();
            let usage = usages.get(write.key);
            let lock_ttl_max = if is_deletion { EXPIRES_SOON } else { Duration::ZERO };
            if usage.is_none() && is_deletion {
                // A lock that was just released may have a new holder by the time of the deletion.
                spared.keys.insert(write.key);
            } else if usage.is_some()
                && let Some(reason) = lock_reason(write.key)
            {
                spared.add(write.key, reason, !is_deletion);
            } else if let Some(usage) = usage
                && usage.may_be_held(lock_ttl_max)
            {
                spared.add(write.key, &usage.to_string(), !is_deletion);
            } else if let Some(lock) = guarding_lock(write.key)
                && lock_state(client, &lock)? == LockState::Held
            {
                let is_missed = true;
                spared.add(write.key, &format!("a run of Terraform holds {}", quoted(&lock)), is_missed);
            }
        }
        Ok(spared)
    }

    /// Fails in a dry run if the nodes would refuse a write.
    fn check_writes(&self, client: &mut Client, writes: &[PlannedWrite<'_>]) -> Result<(), Failure> {
        let mut check = WriteCheck::new(client);
        for write in writes {
            check.add(write.key, write.value.map_or(0, <[u8]>::len));
        }
        check.conclude(client, self.force)
    }

    /// Refuses a push whose files could not be pulled.
    fn check_result(&self, files: &Files, set: &KeySet, writes: &[PlannedWrite<'_>]) -> Result<(), Failure> {
        let prefix = &self.selection.prefix;
        let mut entries = Vec::new();
        for (key, value) in &files.contents {
            entries.push(Entry { key, name: &key[prefix.0.len()..], value });
        }
        check_names(&entries)?;

        let written: BTreeSet<&str> = writes.iter().map(|write| write.key).collect();
        entries.extend(prefix.entries(set).into_iter().filter(|entry| !written.contains(entry.key)));
        check_folders(&entries)
    }

    fn compare<'a>(&self, files: &'a Files, set: &'a KeySet) -> (ChangeSummary, Vec<PlannedWrite<'a>>) {
        let mut report = ChangeSummary::default();
        let mut writes = Vec::new();
        for (key, content) in &files.contents {
            let action = match set.values.get(key) {
                None => Action::Create,
                Some(value) if **value != **content => Action::Change,
                Some(_) => {
                    report.unchanged += 1;
                    continue;
                }
            };
            report.actions.push((action, key.clone()));
            writes.push(PlannedWrite::new(key, Some(content)));
        }

        for key in set.values.keys() {
            if self.delete && self.selection.has_no_file(key, files) {
                report.actions.push((Action::Delete, key.clone()));
                writes.push(PlannedWrite::new(key, None));
            }
        }
        (report, writes)
    }
}

fn warn_of_parts(count: usize, prefix: &str, revision_before: u64) {
    warn(&format!(
        "the push does not fit into one transaction: it takes {count} revisions, and other clients can see it half \
         done. Hosts with --rollout wait for all of it if you push under keva lock {}. To take all of it back: \
         {}",
        shell_word(&format!("rollout/{prefix}turn")),
        next_command::undo_to(revision_before, Scope::Prefix(prefix))
    ));
}

/// Prints the report of a dry run, with a diff below each key.
fn print_diffs(report: &ChangeSummary, files: &Files, set: &KeySet) -> Result<(), Failure> {
    let is_dry_run = true;
    let has_colours = has_colours();
    for (action, key) in &report.actions {
        let old = set.values.get(key).map(Arc::as_ref).unwrap_or_default();
        let new = files.contents.get(key).map(Vec::as_slice).unwrap_or_default();
        let text = action.line(key, is_dry_run) + &diff::compare(old, new, has_colours);
        print(text.as_bytes())?;
    }
    print_line(report.summary("key", is_dry_run))
}

/// Groups the writes into requests: one, if they fit into a transaction.
fn into_batches(mut writes: Vec<PlannedWrite<'_>>) -> Vec<Vec<PlannedWrite<'_>>> {
    if writes.is_empty() {
        return Vec::new();
    }
    // A value that is too large for the nodes is refused before any other is written. Deletions come last.
    writes.sort_by_key(|write| Reverse(write.value.map(<[u8]>::len)));

    if fit_one_transaction(writes.iter().map(|write| write.size)) {
        return vec![writes];
    }

    let mut batches = Vec::new();
    let mut batcher = Batcher::new();
    for write in writes {
        let size = write.size;
        if let Some(batch) = batcher.push(write, size) {
            batches.push(batch);
        }
    }
    batches.push(batcher.finish());
    batches
}

/// Writes the batches in order, and returns the revision of the last one, if it is known.
fn send(client: &mut Client, batches: &[Vec<PlannedWrite<'_>>]) -> Result<Option<u64>, Failure> {
    let total: usize = batches.iter().map(Vec::len).sum();
    let mut progress = ProgressMeter::start("writing keys");
    let mut done = 0;
    let mut revision = None;
    for batch in batches {
        revision = write(client, batch).map_err(|mut failure| {
            if done > 0 {
                failure.reason +=
                    &format!("; {done} of {total} changes were written, and another push does the rest");
            }
            failure
        })?;
        done += batch.len();
        progress.report(done as u64, total as u64);
    }
    Ok(revision)
}

/// Writes one batch. Returns its revision, or `None` if the write was applied but the cluster no longer stores its
/// outcome.
fn write(client: &mut Client, batch: &[PlannedWrite<'_>]) -> Result<Option<u64>, Failure> {
    let writes: Vec<Write> =
        batch.iter().map(|write| Write::new(operation(write.key, write.value))).collect();
    let mut outcomes = Vec::new();
    if let Err(mut error) = client.call().write_batch(&writes, &mut outcomes) {
        if error.is_refused(Refusal::ValueTooLarge) || error.is_refused(Refusal::TooLarge) {
            error.reason = too_large(batch[0].key);
        }
        return Err(error.into());
    }

    let Some(Outcome::Written { revision }) = outcomes.pop() else {
        unreachable!("a push has no conditions")
    };
    Ok(revision)
}
