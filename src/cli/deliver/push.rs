//! `keva push`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use crate::cli::client::Client;
use crate::cli::client::batch::{Batch, OPERATION_BYTES_MAX, large_put, put_operation, transaction};
use crate::cli::client::request::Request;
use crate::cli::deliver::directory::{Directory, GIT_FOLDER, Kind, TEMP_NAME};
use crate::cli::deliver::file_names::{check_folders, check_names};
use crate::cli::deliver::prefix::{Entry, Prefix};
use crate::cli::deliver::report::{Action, Report};
use crate::cli::failure::Failure;
use crate::cli::keys::key_set::{KeySet, SET_BYTES_MAX};
use crate::cli::process::output::{print_line, warn};
use crate::cli::process::progress::Progress;
use crate::cli::process::table::quoted;
use crate::limits::{KEY_BYTES_MAX, TRANSACTION_BODY_BYTES_MIN, TRANSACTION_OPERATIONS_MAX, VALUE_BYTES_MAX};

/// The status for a value that is too large.
const TOO_LARGE: u16 = 413;

/// The arguments of `keva push`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Each file becomes one key. Only keys that differ are written. Up to 1,000 changes with 1 MiB are one \
transaction, so other clients see all of them or none; keva warns if a push is larger. Nothing is written if \
the directory has no files, or has a symbolic link. keva leaves out .git.

  keva push conf.d nginx/ --delete")]
pub struct Push {
    /// The directory with the files
    directory: PathBuf,

    /// The files become keys that begin with this prefix and a slash
    #[arg(value_parser = Prefix::parse)]
    prefix: Prefix,

    /// Delete all keys with the prefix that have no file
    #[arg(long)]
    delete: bool,

    /// Print what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// The contents of the files, by key.
type Files = BTreeMap<String, Vec<u8>>;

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
        let files = self.read_files()?;
        let set = KeySet::read(&mut client, &self.prefix.0)?;
        self.check_result(&files, &set)?;

        let (report, writes) = self.compare(&files, &set);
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

    fn read_files(&self) -> Result<Files, Failure> {
        let shown = quoted(&self.directory.to_string_lossy());
        let directory = Directory::open(&self.directory).map_err(|error| {
            Failure::usage(format!(
                "cannot read the directory {shown}: {error}; name the directory first, then the prefix"
            ))
        })?;

        let mut files = Files::new();
        let mut total_bytes = 0;
        for (path, kind) in directory.scan(|_| true)? {
            if kind == Kind::Folder || path.ends_with(GIT_FOLDER) || path.ends_with(TEMP_NAME) {
                continue;
            }

            let (key, content) = self.read_file(&directory, &path, kind)?;
            total_bytes += key.len() + content.len();
            if total_bytes > SET_BYTES_MAX {
                let size = SET_BYTES_MAX >> 30;
                return Err(Failure::failed(format!(
                    "{shown} has more than {size} GiB; name another directory"
                )));
            }
            files.insert(key, content);
        }

        if files.is_empty() {
            let advice = "to delete keys, use keva rm --prefix";
            return Err(Failure::failed(format!("{shown} has no files, so nothing was changed; {advice}")));
        }
        Ok(files)
    }

    /// The key and the value of a file.
    fn read_file(
        &self,
        directory: &Directory,
        path: &Path,
        kind: Kind,
    ) -> Result<(String, Vec<u8>), Failure> {
        let refuse = |problem: &str| Err(Failure::failed(format!("{} {problem}", directory.shown(path))));
        // A link in a checked-out repository could publish any file of this host.
        if kind != Kind::File {
            return refuse(&format!("is {}; remove it, or replace it with a file", kind.text()));
        }
        let Some(name) = path.to_str() else { return refuse("has a name that is not UTF-8; rename it") };

        let key = format!("{}{name}", self.prefix.0);
        if key.len() > KEY_BYTES_MAX {
            return refuse(&format!("would have a key of more than {KEY_BYTES_MAX} bytes; shorten its path"));
        }

        let content = directory.read(path, VALUE_BYTES_MAX)?;
        if content.len() > VALUE_BYTES_MAX {
            return refuse(&format!(
                "is larger than a value can be ({} MiB); remove it",
                VALUE_BYTES_MAX >> 20
            ));
        }
        Ok((key, content))
    }

    /// Refuses a push whose files could not be pulled.
    fn check_result(&self, files: &Files, set: &KeySet) -> Result<(), Failure> {
        let mut entries = Vec::new();
        for (key, value) in files {
            entries.push(Entry { key, name: &key[self.prefix.0.len()..], value });
        }
        check_names(&entries)?;

        if !self.delete {
            entries.extend(self.prefix.entries(set));
        }
        check_folders(&entries)
    }

    fn compare<'a>(&self, files: &'a Files, set: &'a KeySet) -> (Report, Vec<Write<'a>>) {
        let mut report = Report::default();
        let mut writes = Vec::new();
        for (key, content) in files {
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
            if self.delete && !files.contains_key(key) {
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
        let largest = quoted(batch[0].key);
        return Err(Failure::failed(format!(
            "the value of {largest} is too large; raise max_value_size of the nodes"
        )));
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
