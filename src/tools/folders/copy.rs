//! `keva copy`: reads a key or a folder at one revision, and writes it like an import.

use std::time::Duration;

use clap::Args;

use crate::client::Client;
use crate::client::folder::StoredKey;
use crate::common::content_type::guessed_content_type;
use crate::common::limits::KEY_BYTES_MAX;
use crate::tools::bulk::existing::Wanted;
use crate::tools::bulk::task::{Mode, Task};
use crate::tools::deliver::exclude::Exclude;
use crate::tools::failure::Failure;
use crate::tools::folders::settings::empty_folder;
use crate::tools::import::upload::{Input, Upload};
use crate::tools::keys::rename::check_two_names;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::spelling::{literal_arguments, mistaken_prefix};
use crate::tools::terminal::table::quoted;

/// The arguments of `keva copy`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
All keys are from the same revision, and only those that differ are written. keva pull and keva env see all changes or \
none. Values, content types and times to live stay. Locks with a holder's value are not copied.

Examples:
  keva copy app/config app/config.old
  keva copy staging/ prod/ --overwrite --delete --exclude '*_URL' --dry-run --diff
  keva copy staging/ prod/ --overwrite --delete --exclude '*_URL'
  keva undo --rev 345     (the way back; keva copy prints it at a terminal, and keva history shows it)

A pattern matches the key's own name, in the same case: '*_URL' spares DB_URL, but db/url needs its own --exclude.

More help: keva help environments")]
pub struct CopyKeys {
    /// The key, or a folder with a slash at its end
    source: String,

    /// The name of the copy; for a folder, with a slash at its end
    target: String,

    /// Copy even if some of the keys exist; they get the values of the source
    #[arg(long)]
    overwrite: bool,

    /// Delete all keys of the target folder that the source lacks
    #[arg(long)]
    delete: bool,

    /// Neither write nor delete these keys: a name such as '*_URL', or a path below the folder such as db/url; may be
    /// repeated
    #[arg(long, value_name = "PATTERN", value_parser = Exclude::parse)]
    exclude: Vec<Exclude>,

    /// Write nothing; print create, overwrite, delete or skip for each key that differs
    #[arg(long)]
    dry_run: bool,

    /// With --dry-run, also show the lines that each key would lose and gain
    #[arg(long, requires = "dry_run")]
    diff: bool,

    #[command(flatten)]
    force: Force,
}

impl CopyKeys {
    /// Copies a key or a folder.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        self.check_names()?;
        let mut keys =
            if self.is_folder() { self.read_folder(&mut client)? } else { self.read_key(&mut client)? };
        let mut input = Input::default();
        for stored in &mut keys {
            let is_setting = stored.is_setting();
            stored.key.replace_range(..self.source.len(), &self.target);
            if is_setting {
                self.check_new_name(&stored.key)?;
                input.wanted.push(wanted_of(stored));
            } else {
                input.left_out.insert(&stored.key);
            }
        }
        if literal_arguments() == 0 {
            input.suspicions.extend(mistaken_prefix(&self.target));
        }
        let upload = Upload {
            task: Task::Copy,
            mode: Mode::of(self.dry_run, self.diff),
            prefix: &self.target,
            overwrites: self.overwrite,
            deletes: self.delete,
            exclude: &self.exclude,
            force: self.force,
        };
        upload.run(&mut client, input)
    }

    fn is_folder(&self) -> bool {
        self.source.ends_with('/')
    }

    fn check_names(&self) -> Result<(), Failure> {
        check_two_names(&self.source, &self.target)?;
        let source = quoted(&self.source);
        let target = quoted(&self.target);
        if !self.is_folder() && (self.delete || !self.exclude.is_empty()) {
            return Err(Failure::usage(
                "--delete and --exclude are for folders; end both names with a slash",
            ));
        }
        if self.is_folder() && self.target.starts_with(&self.source) {
            return Err(Failure::usage(format!(
                "{target} is in {source}, so each copy would copy the last one; choose a folder outside it"
            )));
        }
        if self.delete && self.source.starts_with(&self.target) {
            return Err(Failure::usage(format!(
                "{source} is in {target}, so --delete would delete the source; is a variable empty?"
            )));
        }
        Ok(())
    }

    fn check_new_name(&self, key: &str) -> Result<(), Failure> {
        if key.len() > KEY_BYTES_MAX {
            return Err(Failure::usage(format!(
                "the name of a copy would have more than {KEY_BYTES_MAX} bytes; choose a shorter target"
            )));
        }
        if self.is_folder() && key.starts_with(&self.source) {
            return Err(Failure::usage(format!(
                "the copy {} would be in the source; choose another target",
                quoted(key)
            )));
        }
        Ok(())
    }

    fn read_folder(&self, client: &mut Client) -> Result<Vec<StoredKey>, Failure> {
        let keys = client.call().read_folder(&self.source)?.keys;
        if keys.iter().any(StoredKey::is_setting) { Ok(keys) } else { Err(empty_folder(&self.source)) }
    }

    fn read_key(&self, client: &mut Client) -> Result<Vec<StoredKey>, Failure> {
        let source = quoted(&self.source);
        let Some(item) = client.call().get(&self.source)? else {
            return Err(Failure::no(format!(
                "there is no key {source}; to copy a folder, end both names with a slash"
            )));
        };
        let stored = StoredKey {
            key: self.source.clone(),
            revision: item.revision,
            ttl: item.ttl.map(|ttl| ttl.as_secs()),
            content_type: item.content_type.filter(|name| name != guessed_content_type(&item.value)),
            value: item.value,
        };
        if !stored.is_setting() {
            return Err(Failure::no(format!(
                "{source} belongs to a lock or a job, and its copy would have no holder"
            )));
        }
        Ok(vec![stored])
    }
}

fn wanted_of(stored: &StoredKey) -> Wanted<'_> {
    // A key with no time left exists until the cluster deletes it.
    let ttl = stored.ttl.map(|seconds| Duration::from_secs(seconds.max(1)));
    Wanted { key: &stored.key, value: &stored.value, content_type: stored.content_type.as_deref(), ttl }
}
