//! `keva import`: writes the keys of a file from Keva, Consul or etcd, or of a file of settings.
//!
//! `format` parses the whole file, and `plan` checks all its keys. Then the cluster is asked whether it takes them.
//! Only then are they written, by the batches of `keva restore`.

mod dotenv;
mod entry;
mod etcd_v2;
mod expand;
mod format;
mod json;
mod json_object;
mod plan;
mod properties;

use std::fmt::Display;
use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _};
use std::path::{Path, PathBuf};

use clap::Args;

use crate::client::keys::Put;
use crate::client::transaction::Operation;
use crate::client::{Client, Refusal};
use crate::common::config::units::show_bytes;
use crate::tools::bulk::in_use::{InUse, probe, skipped_tool_keys};
use crate::tools::bulk::report::Task;
use crate::tools::bulk::writer::write_keys;
use crate::tools::failure::Failure;
use crate::tools::import::entry::Entry;
use crate::tools::import::format::ReadOptions;
use crate::tools::import::plan::{Plan, PlanOptions};
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::held::GuardedKeys;
use crate::tools::terminal::output::{print_line, warn};
use crate::tools::terminal::progress::ProgressMeter;
use crate::tools::terminal::table::{NameList, counted, quoted};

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

The whole file is checked before the first write. A value that may be misread, such as one with $NAME, needs \
--force. Even with --overwrite, these are skipped and named: \
{tool_keys}, and existing keys that are in use or expire within a day. Other keys with a time to live are \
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
    plan: PlanOptions,

    /// Import even if some of the keys exist; they get the values of the file
    #[arg(long)]
    overwrite: bool,

    /// Write nothing; print create, overwrite or skip for each key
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
        let entries = self.read_entries(&mut suspicions)?;
        self.refuse_empty(&entries)?;
        let plan = Plan::new(entries, &self.plan).map_err(|problem| self.refusal(problem))?;
        let total = plan.writes.len() as u64;

        let in_use = self.check_cluster(&mut client, &plan)?;
        suspicions.extend(plan.suspicions(&self.plan));
        suspicions.extend(locked_state(&mut client, &plan)?);
        self.force.refuse(suspicions)?;
        for notice in plan.notices(&self.plan) {
            warn(&notice);
        }

        let task = Task {
            name: "import",
            unfinished: "not everything was imported",
            continuation: "--overwrite",
            may_have_old_locks: plan.has_exported_ttl,
            may_have_old_pings: false,
            may_overwrite: self.overwrite,
            shows_diff: self.diff,
        };
        let mut progress = ProgressMeter::start("importing keys");
        let lines = (0..).zip(plan.writes).map(|(done, (key, write))| {
            progress.report(done, total);
            Ok(Operation::put(&key, &write.value, None, write.ttl))
        });
        let written = write_keys(&mut client, lines, in_use.as_ref(), self.dry_run, task)?;

        if self.dry_run {
            warn(&format!(
                "dry run: would import {written} of {}; nothing was written",
                counted(total, "key")
            ));
            Ok(())
        } else if io::stdout().is_terminal() {
            print_line(format!("imported {}", counted(written, "key")))
        } else {
            print_line(written)
        }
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

    fn read_entries(&self, suspicions: &mut Vec<String>) -> Result<Vec<Entry>, Failure> {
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

    /// Finds out before the first write whether the cluster takes the keys. Returns what is in use there, or `None` if
    /// the cluster or the plan has no keys.
    fn check_cluster(&self, client: &mut Client, plan: &Plan) -> Result<Option<InUse>, Failure> {
        let Some((key, largest)) = plan.writes.iter().max_by_key(|(_, write)| write.value.len()) else {
            return Ok(None);
        };
        let prefix = plan.common_prefix();
        let found = probe(client, prefix).map_err(|reason| {
            Failure::caused_by(
                reason.clone(),
                format!("nothing was imported: cannot list the keys that begin with {prefix:?}: {reason}"),
            )
        })?;
        check_write(client, key, largest.value.len())?;
        // Rights are prefixes. One that covers the first key and the last covers all. A token with several
        // prefixes may still lack a key between them: the import stops there, and a dry run does not show it.
        let mut keys = plan.writes.keys();
        for outer_key in [keys.next(), keys.next_back()].into_iter().flatten() {
            check_write(client, outer_key, 0)?;
        }

        let in_use = InUse::find(client, prefix)?;
        if let Some(in_use) = &in_use
            && found.has_keys
            && !self.overwrite
        {
            self.refuse_existing(client, in_use, plan)?;
        }
        Ok(in_use)
    }

    fn refuse_existing(&self, client: &mut Client, in_use: &InUse, plan: &Plan) -> Result<(), Failure> {
        let keys = plan.writes.keys().map(String::as_str).collect();
        let mut existing = NameList::default();
        let found = in_use.existing(client, &keys)?;
        for key in found.keys() {
            existing.add(key);
        }
        let verb = if found.len() == 1 { "exists" } else { "exist" };
        let Some(existing) = existing.describe("key") else { return Ok(()) };

        let alternative = if self.plan.prefix().is_empty() { ", or use --prefix" } else { "" };
        Err(Failure::no(format!(
            "nothing was imported: {existing} {verb} already; add --overwrite{alternative}"
        )))
    }
}

/// Describes a state of Terraform that the import would replace while its lock is held.
fn locked_state(client: &mut Client, plan: &Plan) -> Result<Option<String>, Failure> {
    let mut guarded = GuardedKeys::default();
    for key in plan.writes.keys() {
        guarded.add(key);
    }
    guarded.suspicion(client)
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
