//! `keva diff`: compares the values of two folders. Either can be from another cluster, an earlier time or a file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};

use crate::client::Client;
use crate::client::folder::StoredKey;
use crate::tools::deliver::exclude::{Exclude, is_excluded};
use crate::tools::deliver::prefix::Prefix;
use crate::tools::failure::Failure;
use crate::tools::folders::settings::{is_folder_key, is_setting, read_settings};
use crate::tools::history::past::folder_at;
use crate::tools::history::rewind::Target;
use crate::tools::import::file::{ParsedFile, input_name};
use crate::tools::import::format::{LowercaseWarning, ReadOptions};
use crate::tools::import::keys::{FileKeys, KeyOptions};
use crate::tools::options::ClientOptions;
use crate::tools::terminal::diff::compare;
use crate::tools::terminal::output::{has_colours, print, warn};
use crate::tools::terminal::table::quoted;

/// The arguments of `keva diff`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(group = ArgGroup::new("other").args(["second", "file", "at", "other_endpoint", "other_access_file"])
    .required(true).multiple(true))]
#[command(after_help = "\
It names each key that only one side has, or whose values differ. It ignores locks, content types and times to live. It \
needs only the right to read; --at needs the history, and so the right to write.

Examples:
  keva diff staging/ prod/
  keva diff staging/ prod/ --values --exclude '*_URL'
  keva diff prod/ --at yesterday
  keva diff prod/ --file prod.yaml
  keva diff app/ --other-access-file site2.access

Exit codes:
  0  both sides are equal
  1  they differ
  2  the comparison failed, or both sides are empty")]
pub struct Diff {
    /// The first folder
    #[arg(value_name = "FOLDER", value_parser = Prefix::parse)]
    first: Prefix,

    /// The second folder [default: the same name]
    #[arg(value_name = "OTHER_FOLDER", value_parser = Prefix::parse)]
    second: Option<Prefix>,

    /// Also show the lines that differ; they may be secrets
    #[arg(long)]
    values: bool,

    /// Ignore these keys: a name such as '*_URL', or a path below the folder such as db/url; may be repeated
    #[arg(long, value_name = "PATTERN", value_parser = Exclude::parse)]
    exclude: Vec<Exclude>,

    /// Take the first folder as it was at this revision or time, such as 12, 10m or yesterday; keys with a time to
    /// live are then ignored
    #[arg(long, value_name = "WHEN", value_parser = Target::parse)]
    at: Option<Target>,

    /// Read the second folder from the cluster of this access file
    #[arg(long, value_name = "FILE")]
    other_access_file: Option<PathBuf>,

    /// Read the second folder from these nodes; they get no token but that of --other-access-file
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    other_endpoint: Vec<String>,

    /// Take the second side from a file that keva import reads; - is standard input
    #[arg(long, conflicts_with_all = ["second", "other_access_file", "other_endpoint"])]
    file: Option<PathBuf>,

    /// With --file: remove this from the beginning of each name; an export of keva get --prefix needs it
    #[arg(long, value_name = "PREFIX", requires = "file")]
    strip_prefix: Option<String>,

    #[command(flatten)]
    reading: ReadOptions,
}

/// One side of the comparison.
struct Side {
    /// What the output calls it.
    label: String,
    /// The values by their names, without the folder.
    values: BTreeMap<String, Vec<u8>>,
}

impl Side {
    fn new(label: String, folder: &str, keys: impl Iterator<Item = (String, Vec<u8>)>) -> Side {
        let settings = keys.filter(|(key, value)| !is_folder_key(key, value));
        let values = settings.map(|(mut key, value)| (key.split_off(folder.len()), value)).collect();
        Side { label, values }
    }
}

impl Diff {
    /// Prints the differences, and fails without a message if there are any.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let mut first = self.first_side(&mut client)?;
        let mut second = match &self.file {
            Some(path) => self.file_side(path)?,
            None => self.second_side(client, &first)?,
        };
        for side in [&mut first, &mut second] {
            side.values.retain(|name, _| !is_excluded(&self.exclude, name));
        }
        if first.values.is_empty() && second.values.is_empty() {
            return Err(Failure::no(format!(
                "neither {} nor {} has a key to compare; give two folders, and check their names with keva tree",
                first.label, second.label
            )));
        }
        for side in [&first, &second].into_iter().filter(|side| side.values.is_empty()) {
            warn(&format!("{} has no key to compare; is its name right?", side.label));
        }

        let differences = self.describe(&first, &second);
        if differences.is_empty() {
            return Ok(());
        }
        match print(differences.as_bytes()) {
            Err(failure) if failure != Failure::Done => Err(failure),
            _ => Err(Failure::silent_no()),
        }
    }

    fn first_side(&self, client: &mut Client) -> Result<Side, Failure> {
        let folder = &self.first.0;
        let Some(target) = self.at else {
            let keys = read_settings(client, folder)?.keys;
            return Ok(Side::new(quoted(folder), folder, keys.into_iter().map(key_and_value)));
        };

        let past = folder_at(client, folder, target)?;
        if let Some(keys) = past.left_out.describe("key") {
            warn(&format!(
                "the history may lack changes of {keys} with a time to live; they are not compared"
            ));
        }
        let mut keys = Vec::with_capacity(past.keys.len());
        for key in past.keys {
            keys.push((key.key, key.value.decode().map_err(Failure::failed)?));
        }
        Ok(Side::new(format!("{} at revision {}", quoted(folder), past.revision), folder, keys.into_iter()))
    }

    fn second_side(&self, mut client: Client, first: &Side) -> Result<Side, Failure> {
        let folder = &self.second.as_ref().unwrap_or(&self.first).0;
        let mut label = quoted(folder);
        if self.other_access_file.is_some() || !self.other_endpoint.is_empty() {
            let mut options = ClientOptions::of_service(self.other_endpoint.clone(), client.timeout());
            options.access_file.clone_from(&self.other_access_file);
            client = options.client()?;
            label += " of the other cluster";
        } else if self.at.is_none() && *folder == self.first.0 {
            return Err(Failure::usage("both names are the same; check your variables"));
        }

        let mut keys = read_settings(&mut client, folder)?.keys;
        if self.at.is_some() {
            keys.retain(|stored| {
                stored.ttl.is_none() || first.values.contains_key(&stored.key[folder.len()..])
            });
        }
        Ok(Side::new(label, folder, keys.into_iter().map(key_and_value)))
    }

    /// Reads a file. A value that may be misread only causes a warning, because nothing is written.
    fn file_side(&self, path: &Path) -> Result<Side, Failure> {
        let label = input_name(path).replace(char::is_control, "?");
        let refusal = |problem| Failure::usage(format!("cannot read {label}: {problem}"));
        let file = ParsedFile::read(path, &self.reading, LowercaseWarning::Never).map_err(refusal)?;
        let naming = KeyOptions::stripping(self.strip_prefix.clone().unwrap_or_default());
        let keys = FileKeys::new(file.entries, &naming).map_err(refusal)?;
        for warning in file.suspicions.into_iter().chain(keys.suspicions(&naming)) {
            warn(&warning);
        }
        let settings = keys
            .writes
            .into_iter()
            .filter(|(name, write)| is_setting(name, &write.value, write.ttl.is_some()));
        Ok(Side::new(label, "", settings.map(|(name, write)| (name, write.value))))
    }

    /// A line for each name that differs, in their order. With `--values`, the diff of its values follows.
    fn describe(&self, first: &Side, second: &Side) -> String {
        let has_colours = has_colours();
        let names: BTreeSet<&String> = first.values.keys().chain(second.values.keys()).collect();
        let mut text = String::new();
        for name in names {
            let old = first.values.get(name).map(Vec::as_slice);
            let new = second.values.get(name).map(Vec::as_slice);
            match (old, new) {
                _ if old == new => continue,
                (_, None) => text.extend(["only in ", &first.label]),
                (None, _) => text.extend(["only in ", &second.label]),
                _ => text.push_str("differs"),
            }
            text.extend([": ", &quoted(name), "\n"]);
            if self.values {
                text += &compare(old.unwrap_or_default(), new.unwrap_or_default(), has_colours);
            }
        }
        text
    }
}

fn key_and_value(stored: StoredKey) -> (String, Vec<u8>) {
    (stored.key, stored.value)
}
