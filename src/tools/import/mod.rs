//! `keva import`: writes the keys of a file from Keva, Consul or etcd, or of a file of settings.
//!
//! `format` parses the whole file, and `keys` names and checks its keys. Then the cluster is asked whether it takes
//! them. Only then are they planned and written, like the files of `keva push`.

mod deletion;
mod dotenv;
mod entry;
mod etcd_v2;
mod expand;
mod format;
mod json;
mod json_object;
mod keys;
mod properties;

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use clap::Args;

use crate::client::keys::Put;
use crate::client::transaction::Condition;
use crate::client::{Client, Refusal};
use crate::common::config::units::show_bytes;
use crate::common::mark;
use crate::tools::bulk::commit::commit;
use crate::tools::bulk::existing::Reach;
use crate::tools::bulk::in_use::{Folders, InUse, Skip, probe, skipped_tool_keys};
use crate::tools::bulk::marks::checksum;
use crate::tools::bulk::plan::{Decision, Plan, Planner};
use crate::tools::bulk::report::Report;
use crate::tools::bulk::task::{Mode, Task};
use crate::tools::failure::Failure;
use crate::tools::import::entry::{Completeness, Entry};
use crate::tools::import::format::ReadOptions;
use crate::tools::import::keys::{FileKeys, KeyOptions};
use crate::tools::mistakes::dry_run::WriteCheck;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::held::locked_state;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::{NameList, quoted};

/// The maximum size of an imported file. All its keys are in memory, because a pipe cannot be read a second time.
const FILE_BYTES_MAX: u64 = 1 << 30;

fn help() -> String {
    let tool_keys = skipped_tool_keys();
    format!(
        "\
Examples:
  keva import .env --prefix app/
  consul kv export app/ | keva import -
  etcdctl get --prefix /app/ -w json | keva import - --strip-prefix /
  keva get --prefix app/ | keva import - --strip-prefix app/ --prefix staging/

Only keys that differ are written. keva pull and keva env see all changes or none. \
The whole file is checked before the first write. A value that may be misread, such as one with $NAME, needs \
--force. Even with --overwrite, these are skipped and named, and the exit code is 1: \
{tool_keys}, and existing keys that a client holds or renews. Other keys with a time to live are \
overwritten and named.

More help, and the way back to etcd, Consul and .env: keva help import"
    )
}

/// The arguments of `keva import`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = help())]
pub struct Import {
    /// A .env or .properties file, a JSON object, or the output of keva get --prefix, consul kv export or
    /// etcdctl get -w json; - is standard input
    file: PathBuf,

    #[command(flatten)]
    naming: KeyOptions,

    /// Import even if some of the keys exist; they get the values of the file
    #[arg(long)]
    overwrite: bool,

    /// Delete all keys below --prefix that the file lacks; an export of Keva needs keva get --with-count
    #[arg(long, requires = "prefix")]
    delete: bool,

    /// Write nothing; print create, overwrite, delete or skip for each key that differs
    #[arg(long)]
    dry_run: bool,

    /// With --dry-run, also show the lines that each key would lose and gain
    #[arg(long, requires = "dry_run")]
    diff: bool,

    /// Accept a file without keys, or one in which all values are empty
    #[arg(long)]
    allow_empty: bool,

    #[command(flatten)]
    reading: ReadOptions,

    #[command(flatten)]
    force: Force,
}

impl Import {
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let mut suspicions = Vec::new();
        let keys = self.read_keys(&mut suspicions)?;
        suspicions.extend(keys.suspicions(&self.naming));
        let mut notices = keys.notices(&self.naming);

        let prefix = if self.delete { self.naming.prefix() } else { keys.common_prefix() };
        let is_surplus = |key: &str| !keys.left_out.contains(key);
        let mut in_use = None;
        let mut reach = Reach::Nothing;
        if self.delete || !keys.writes.is_empty() {
            in_use = Some(self.check_cluster(&mut client, prefix, &keys)?);
            reach = if self.delete { Reach::FolderWithDeletion(&is_surplus) } else { Reach::WantedKeys };
        }

        let task = Task::Import {
            has_exported_ttl: keys.has_exported_ttl,
            has_content_types: keys.has_content_types,
        };
        let planner =
            Planner { task, mode: Mode::of(self.dry_run, self.diff), prefix, in_use: in_use.as_ref() };
        let wanted = keys.wanted();
        let committed = commit(&mut client, planner, &wanted, reach, checksum(&wanted), |client, plan| {
            self.check_plan(client, plan, &suspicions)?;
            for notice in notices.drain(..) {
                warn(&notice);
            }
            Ok(())
        })?;
        Report::of(&mut client, committed, planner)?.conclude()
    }

    /// Reads the file, and refuses it unless all its keys can be imported.
    fn read_keys(&self, suspicions: &mut Vec<String>) -> Result<FileKeys, Failure> {
        if self.delete {
            deletion::check_prefix(self.naming.prefix()).map_err(Failure::usage)?;
        }
        let (mut entries, completeness) = self.read_entries(suspicions)?;
        for entry in entries.extract_if(.., |entry| mark::is_mark(&entry.key, entry.content_type.as_deref()))
        {
            suspicions.push(mark::describe_copy("export", &entry.key));
        }
        self.refuse_empty(&entries)?;
        if self.delete {
            let is_regular_file = !self.is_standard_input() && self.file.is_file();
            deletion::check_complete(&completeness, is_regular_file, &self.naming)
                .map_err(|problem| self.refusal(problem))?;
        }
        FileKeys::new(entries, &self.naming).map_err(|problem| self.refusal(problem))
    }

    fn is_standard_input(&self) -> bool {
        self.file == Path::new("-")
    }

    fn read_bytes(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        if self.is_standard_input() {
            io::stdin().lock().take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        } else {
            File::open(&self.file)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        }
        Ok(bytes)
    }

    fn read_entries(&self, suspicions: &mut Vec<String>) -> Result<(Vec<Entry>, Completeness), Failure> {
        let bytes = self.read_bytes().map_err(|error| self.refusal(error))?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            let limit = show_bytes(FILE_BYTES_MAX);
            return Err(self.refusal(format!("it is longer than {limit}; export one prefix at a time")));
        }
        if bytes.starts_with(b"\x1f\x8b") {
            return Err(self.refusal("it is compressed; unpack it first, with gunzip"));
        }
        self.reading
            .read(&self.file, &bytes, self.overwrite, suspicions)
            .map_err(|problem| self.refusal(problem))
    }

    /// Refuses a file without keys, or with only empty values, unless `--allow-empty` is given. Such a file usually
    /// comes from a mistake in the command that has written it.
    fn refuse_empty(&self, entries: &[Entry]) -> Result<(), Failure> {
        if self.allow_empty || entries.iter().any(|entry| !entry.value.is_empty()) {
            return Ok(());
        }
        let problem = if entries.is_empty() {
            "it has no keys, as after an export that has failed or has a wrong prefix"
        } else {
            "all its values are empty, as in a template or after etcdctl get --keys-only"
        };
        Err(self.refusal(format!("{problem}; if that is intended, add --allow-empty")))
    }

    fn refusal(&self, problem: impl Display) -> Failure {
        let name =
            if self.is_standard_input() { "standard input".into() } else { self.file.to_string_lossy() };
        Failure::usage(format!("cannot import {name}: {problem}"))
    }

    /// Finds out before the first write whether the cluster takes the keys. Returns what is in use there.
    fn check_cluster(&self, client: &mut Client, prefix: &str, keys: &FileKeys) -> Result<InUse, Failure> {
        probe(client, prefix).map_err(|reason| {
            Failure::caused_by(
                reason.clone(),
                format!("nothing was imported: cannot list the keys that begin with {prefix:?}: {reason}"),
            )
        })?;
        if !self.dry_run {
            check_writes(client, keys)?;
        }

        let mut folders = if self.delete { Folders::All } else { Folders::none() };
        for key in keys.writes.keys() {
            folders.add_key(key);
        }
        InUse::within(client, prefix, &folders)
    }

    /// Refuses a plan that is probably a mistake, or if the file has `suspicions`. A dry run also fails if the nodes
    /// would refuse a value.
    fn check_plan(&self, client: &mut Client, plan: &Plan<'_>, suspicions: &[String]) -> Result<(), Failure> {
        if !self.overwrite {
            self.refuse_existing(plan)?;
        }

        let mut suspicions = suspicions.to_vec();
        suspicions.extend(plan.unfinished.clone());
        suspicions.extend(plan.lost_folders(self.naming.prefix()));
        suspicions.extend(plan.steps.iter().find_map(|step| match &step.decision {
            Decision::Skip(Skip::Guarded { lock }) => Some(locked_state(lock)),
            _ => None,
        }));
        self.force.refuse(suspicions)?;

        if self.dry_run { WriteCheck::of_plan(client, plan) } else { Ok(()) }
    }

    fn refuse_existing(&self, plan: &Plan<'_>) -> Result<(), Failure> {
        let mut existing = NameList::default();
        let mut count = 0;
        for step in &plan.steps {
            if step.wanted.is_some() && step.found != Condition::Absent {
                existing.add(&step.key);
                count += 1;
            }
        }
        let Some(existing) = existing.describe("key") else { return Ok(()) };

        let verb = if count == 1 { "exists" } else { "exist" };
        let alternative = if self.naming.prefix().is_empty() { ", or use --prefix" } else { "" };
        Err(Failure::no(format!(
            "nothing was imported: {existing} {verb} already; add --overwrite{alternative}"
        )))
    }
}

/// Asks whether the nodes take the keys of the file.
fn check_writes(client: &mut Client, keys: &FileKeys) -> Result<(), Failure> {
    if let Some((key, largest)) = keys.writes.iter().max_by_key(|(_, write)| write.value.len()) {
        check_write(client, key, largest.value.len())?;
    }
    // Rights are prefixes. One that covers the first key and the last covers all. A token with several
    // prefixes may still lack a key between them: a large import stops there.
    let mut names = keys.writes.keys();
    for outer_key in [names.next(), names.next_back()].into_iter().flatten() {
        check_write(client, outer_key, 0)?;
    }
    Ok(())
}

/// Asks whether a value of this size may be written to the key.
fn check_write(client: &mut Client, key: &str, value_bytes: usize) -> Result<(), Failure> {
    let Err(mut error) = client.call().check_write(Put::new(key, vec![0; value_bytes])) else {
        return Ok(());
    };
    if error.is_refused(Refusal::ValueTooLarge) {
        error.reason = format!(
            "its value has {value_bytes} bytes, more than the nodes take; raise max_value_size in keva.toml, \
             or remove the key from the file"
        );
    }
    Err(Failure::caused_by(
        error.clone(),
        format!("nothing was imported: cannot write {}: {error}", quoted(key)),
    ))
}
