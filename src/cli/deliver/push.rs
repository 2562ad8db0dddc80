//! `keva push`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::cli::backup::restore_in_use::lock_reason;
use crate::cli::client::Client;
use crate::cli::client::batch::{Batch, OPERATION_BYTES_MAX, large_put, put_operation, transaction};
use crate::cli::client::reply::TOO_LARGE;
use crate::cli::client::request::Request;
use crate::cli::deliver::file_names::{check_folders, check_names};
use crate::cli::deliver::prefix::Entry;
use crate::cli::deliver::push_files::{FileSelection, Files};
use crate::cli::deliver::report::{Action, Report};
use crate::cli::failure::Failure;
use crate::cli::keys::key_set::KeySet;
use crate::cli::lock::usage::find_usage;
use crate::cli::process::output::{print_line, warn};
use crate::cli::process::progress::Progress;
use crate::cli::process::table::quoted;
use crate::cli::slips::dry_run::{WriteCheck, too_large};
use crate::cli::slips::files::CredentialFinder;
use crate::cli::slips::names::warn_of_empty_prefix;
use crate::limits::{TRANSACTION_BODY_BYTES_MIN, TRANSACTION_OPERATIONS_MAX};

/// `--delete` leaves a key that expires within this time. It may be a lock that was not renewed yet, and
/// otherwise it goes by itself.
const EXPIRES_SOON: Duration = Duration::from_secs(10 * 60);

/// The arguments of `keva push`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Each file becomes one key. Only keys that differ are written. Up to 1,000 changes with 1 MiB are one \
transaction, so other clients see all of them or none; keva warns if a push is larger. Nothing is written if \
the directory has no files, or has a symbolic link. keva leaves out .git, the cluster's secret and the \
access file in use. It neither changes nor deletes a key that is in use, such as a held lock.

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
}

/// The write of one key.
struct Write<'a> {
    key: &'a str,
    /// `None` deletes the key.
    value: Option<&'a [u8]>,
    /// The length of the operation. The JSON itself is not kept: it can be six times as long as the value.
    bytes: usize,
}

impl<'a> Write<'a> {
    fn new(key: &'a str, value: Option<&'a [u8]>) -> Write<'a> {
        let write = Write { key, value, bytes: 0 };
        Write { bytes: write.operation().len(), ..write }
    }

    fn operation(&self) -> String {
        match self.value {
            Some(value) => put_operation(self.key, value).to_string(),
            None => json!({"delete": self.key}).to_string(),
        }
    }
}

impl Push {
    /// Writes the files as keys.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let prefix = &self.selection.prefix.0;
        warn_of_empty_prefix(prefix);
        let files = self.selection.read(&CredentialFinder::new(&client))?;
        let set = KeySet::read(&mut client, prefix)?;

        let (mut report, mut writes) = self.compare(&files, &set);
        let spared = self.find_spared(&mut client, &writes, &set)?;
        writes.retain(|write| !spared.contains(write.key));
        report.actions.retain(|(_, key)| !spared.contains(key.as_str()));
        report.unchanged += spared.len();
        self.check_result(&files, &set, &writes)?;

        self.selection.warn_of_unused_patterns(&files, &set);
        files.warn_of_readers(&set);
        if self.dry_run {
            let mut check = WriteCheck::new(&mut client);
            for write in &writes {
                check.add(write.key, write.value.map_or(0, <[u8]>::len));
            }
            check.finish(&client);
        }

        let batches = into_batches(writes);
        if batches.len() > 1 {
            warn(&format!(
                "the push does not fit into one transaction: it takes {} revisions, and other clients can see \
                 it half done",
                batches.len()
            ));
        }

        let mut text = report.text("key", self.dry_run);
        if !self.dry_run && !batches.is_empty() {
            let revision = send(&mut client, &batches)?;
            text += &format!("; revision {revision}");
        }
        print_line(text)
    }

    /// The keys of these writes that other clients are using. Each is named.
    fn find_spared<'a>(
        &self,
        client: &mut Client,
        writes: &[Write<'a>],
        set: &KeySet,
    ) -> Result<BTreeSet<&'a str>, Failure> {
        let existing =
            writes.iter().map(|write| write.key).filter(|key| set.values.contains_key(*key)).collect();
        let usages = find_usage(client, &self.selection.prefix.0, &existing)?;

        let mut spared = BTreeSet::new();
        for write in writes {
            let is_deletion = write.value.is_none();
            let Some(usage) = usages.get(write.key) else {
                // A lock that was just released may have a new holder by the time of the deletion.
                if is_deletion {
                    spared.insert(write.key);
                }
                continue;
            };

            let lock_ttl_max = if is_deletion { EXPIRES_SOON } else { Duration::ZERO };
            let reason = match lock_reason(write.key) {
                Some(reason) => reason.to_owned(),
                None if usage.may_be_held(lock_ttl_max) => usage.to_string(),
                None => continue,
            };
            warn(&format!("leaving {} as it is: {reason}; keva rm deletes it", quoted(write.key)));
            spared.insert(write.key);
        }
        Ok(spared)
    }

    /// Refuses a push whose files could not be pulled.
    fn check_result(&self, files: &Files, set: &KeySet, writes: &[Write<'_>]) -> Result<(), Failure> {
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

    fn compare<'a>(&self, files: &'a Files, set: &'a KeySet) -> (Report, Vec<Write<'a>>) {
        let mut report = Report::default();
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
            writes.push(Write::new(key, Some(content)));
        }

        for key in set.values.keys() {
            if self.delete && self.selection.has_no_file(key, files) {
                report.actions.push((Action::Delete, key.clone()));
                writes.push(Write::new(key, None));
            }
        }
        (report, writes)
    }
}

/// Groups the writes into requests: one, if they fit into a transaction.
fn into_batches(mut writes: Vec<Write<'_>>) -> Vec<Vec<Write<'_>>> {
    if writes.is_empty() {
        return Vec::new();
    }
    // A value that is too large for the nodes is refused before any other is written. Deletions come last.
    writes.sort_by_key(|write| Reverse(write.value.map(<[u8]>::len)));

    let empty_bytes = transaction(Vec::new(), &[]).body.len();
    let body_bytes = empty_bytes + writes.iter().map(|write| write.bytes + 1).sum::<usize>();
    if writes.len() <= TRANSACTION_OPERATIONS_MAX && body_bytes <= TRANSACTION_BODY_BYTES_MIN {
        return vec![writes];
    }

    let mut batches = Vec::new();
    let mut batch = Batch::new();
    for write in writes {
        let bytes = write.bytes;
        if !batch.has_room(bytes, 1) {
            batches.push(batch.take());
        }
        batch.push(write, bytes, 1);
    }
    batches.push(batch.take());
    batches.retain(|batch| !batch.is_empty());
    batches
}

/// Returns the revision of the last batch.
fn send(client: &mut Client, batches: &[Vec<Write<'_>>]) -> Result<u64, Failure> {
    let total: usize = batches.iter().map(Vec::len).sum();
    let mut progress = Progress::start("writing keys");
    let mut done = 0;
    let mut revision = 0;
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

/// Returns the revision.
fn write(client: &mut Client, batch: &[Write<'_>]) -> Result<u64, Failure> {
    let reply = client.fetch(&request(batch))?;
    if reply.head.status == TOO_LARGE {
        return Err(Failure::failed(too_large(batch[0].key)));
    }
    if !reply.is_success() {
        return Err(reply.into_failure());
    }
    Ok(reply.head.number("keva-revision").unwrap_or_default())
}

fn request(batch: &[Write<'_>]) -> Request {
    if let [Write { key, value: Some(value), bytes }] = batch
        && *bytes > OPERATION_BYTES_MAX
    {
        return large_put(key, value.to_vec(), None);
    }

    let operations: Vec<String> = batch.iter().map(Write::operation).collect();
    transaction(Vec::new(), &Vec::from_iter(operations.iter().map(String::as_bytes)))
}
