//! `keva import`: writes the keys of a file from Keva, Consul or etcd, or of a file of settings.
//!
//! `file` and `format` parse the whole file, and `keys` names and checks its keys. Only then does `upload` write them.

mod deletion;
mod dotenv;
mod entry;
mod etcd_v2;
mod expand;
pub(super) mod file;
pub(super) mod format;
mod json;
pub(super) mod json_object;
pub(super) mod keys;
mod properties;
mod toml_file;
mod tree;
pub(super) mod upload;
pub(super) mod yaml;

use std::fmt::Display;
use std::path::PathBuf;

use clap::Args;

use crate::client::Client;
use crate::tools::bulk::in_use::skipped_tool_keys;
use crate::tools::bulk::task::{Mode, Task};
use crate::tools::deliver::exclude::Exclude;
use crate::tools::failure::Failure;
use crate::tools::import::entry::Entry;
use crate::tools::import::file::{ParsedFile, input_name, is_standard_input};
use crate::tools::import::format::{LowercaseWarning, ReadOptions};
use crate::tools::import::keys::{FileKeys, KeyOptions};
use crate::tools::import::upload::{Input, Upload};
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::spelling::check_deleted_prefix;

fn help() -> String {
    let tool_keys = skipped_tool_keys();
    format!(
        "\
Examples:
  keva import .env --prefix app/
  keva import prod.yaml --prefix prod/ --overwrite --delete --exclude '*_PASSWORD'
  consul kv export app/ | keva import -
  etcdctl get --prefix /app/ -w json | keva import - --strip-prefix /
  keva get --prefix app/ | keva import - --access-file site2.access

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
    /// A .env, .properties, JSON, YAML or TOML file, or the output of keva get --prefix, consul kv export or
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

    /// Neither write nor delete these keys: a name such as '*_URL', or a path below --prefix such as db/url; may be
    /// repeated
    #[arg(long, value_name = "PATTERN", value_parser = Exclude::parse)]
    exclude: Vec<Exclude>,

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
        let (keys, mut suspicions) = self.read_keys()?;
        suspicions.extend(keys.suspicions(&self.naming));
        let input = Input {
            wanted: keys.wanted(),
            left_out: keys.left_out.iter().map(String::as_str).collect(),
            suspicions,
            notices: keys.notices(&self.naming),
        };
        let upload = Upload {
            task: Task::Import {
                has_exported_ttl: keys.has_exported_ttl,
                has_content_types: keys.has_content_types,
            },
            mode: Mode::of(self.dry_run, self.diff),
            prefix: self.naming.prefix(),
            overwrites: self.overwrite,
            deletes: self.delete,
            exclude: &self.exclude,
            force: self.force,
        };
        upload.run(&mut client, input)
    }

    /// Reads the file, and refuses it unless all its keys can be imported. Also returns the signs that it was misread.
    fn read_keys(&self) -> Result<(FileKeys, Vec<String>), Failure> {
        if self.delete {
            check_deleted_prefix(self.naming.prefix()).map_err(Failure::usage)?;
        }
        // A recurring job needs --overwrite.
        let lowercase = if self.overwrite { LowercaseWarning::ForProxies } else { LowercaseWarning::Always };
        let ParsedFile { entries, completeness, suspicions } =
            ParsedFile::read(&self.file, &self.reading, lowercase)
                .map_err(|problem| self.refusal(problem))?;
        self.refuse_empty(&entries)?;
        if self.delete {
            let is_regular_file = !is_standard_input(&self.file) && self.file.is_file();
            deletion::check_complete(&completeness, is_regular_file, &self.naming)
                .map_err(|problem| self.refusal(problem))?;
        }
        let keys = FileKeys::new(entries, &self.naming).map_err(|problem| self.refusal(problem))?;
        Ok((keys, suspicions))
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
        Failure::usage(format!("cannot import {}: {problem}", input_name(&self.file)))
    }
}
