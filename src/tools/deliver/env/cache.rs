//! The file of `keva env --cache`: a line with a checksum, and a line of JSON.
//!
//! The file holds keys, not variables, so that the rules for variable names also apply to cached values. A problem with
//! the file never stops a command.
//!
//! No node can refuse a token during an outage. So a host whose token was removed can still start with its
//! cached values then, until the file is deleted.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::process::geteuid;
use serde::Deserialize;
use serde_json::json;

use crate::client::value_json::{KeyValueJson, decode_value};
use crate::client::watch::KeySet;
use crate::common::util::files::{create_private, sync, sync_name, with_suffix};
use crate::tools::deliver::layers::Layers;
use crate::tools::deliver::report::Warnings;
use crate::tools::duration::rough_text;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::signals::Signals;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

const MAGIC: &str = "keva-env-cache ";
/// The largest cache file that is read. The largest environment needs far less as JSON.
const FILE_BYTES_MAX: u64 = 256 << 20;
const WRITTEN_BY_OTHERS: u32 = 0o002;
const WRITTEN_BY_GROUP: u32 = 0o020;
/// The error kind for a cache file that another user may have forged. The next save replaces such a file, because it
/// could otherwise be trusted after a `chmod`.
const UNTRUSTED: ErrorKind = ErrorKind::InvalidData;
/// Pause before a save that has failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Loads and saves the file with the last good keys, from which the command can start during an outage.
pub(super) struct Cache<'a> {
    /// The cache file. With `None`, no cache is used, and the methods do nothing.
    path: Option<&'a Path>,
    layers: Layers<'a>,
    signals: &'a Signals,
    unsaved: Option<KeySet>,
    pub(super) retry_at: BootTime,
    warnings: Warnings,
}

/// The keys from a cache file, with their prefixes and the time at which they were saved.
pub(super) struct Cached {
    pub(super) set: KeySet,
    prefixes: Vec<String>,
    saved: Timestamp,
}

#[derive(Deserialize)]
struct CacheJson {
    prefix: String,
    /// The prefixes of the earlier layers.
    #[serde(default)]
    bases: Vec<String>,
    saved: i64,
    revision: u64,
    keys: Vec<KeyJson>,
}

#[derive(Deserialize)]
struct KeyJson {
    key: String,
    value: Option<String>,
    value_base64: Option<String>,
}

impl<'a> Cache<'a> {
    pub(super) fn new(path: Option<&'a Path>, layers: Layers<'a>, signals: &'a Signals) -> Cache<'a> {
        Cache {
            path,
            layers,
            signals,
            unsaved: None,
            retry_at: BootTime::NEVER,
            warnings: Warnings::default(),
        }
    }

    /// Reads the cached keys, if there are any. Warns if the file exists but cannot be used.
    pub(super) fn load(&mut self) -> Option<Cached> {
        let path = self.path?;
        let problem = match read(path) {
            Ok(bytes) => match Cached::decode(&bytes) {
                Some(cached) if cached.prefixes == self.layers.prefixes() => return Some(cached),
                Some(cached) => {
                    let prefixes: Vec<String> = cached.prefixes.iter().map(|prefix| quoted(prefix)).collect();
                    format!("it is for the prefix {}; give each prefix its own file", prefixes.join(" and "))
                }
                None => String::from("it is damaged; the next values will replace it"),
            },
            Err(error) if error.kind() == ErrorKind::NotFound => return None,
            Err(error) if error.kind() == UNTRUSTED => format!("{error}; the next values will replace it"),
            Err(error) => {
                // Never overwrite this file, because the user may need it.
                self.path = None;
                format!("{error}; remove it, or name another file")
            }
        };
        warn(&format!("cannot use the cache {}: {problem}", path.display()));
        None
    }

    pub(super) fn save(&mut self, set: &KeySet) {
        let Some(path) = self.path else { return };
        self.unsaved = None;
        self.retry_at = BootTime::NEVER;

        let content = encode(self.layers, set);
        let mut written = write(path, &content, self.signals);
        // The next outage must not bring back older values. On a full disk, this may also make space.
        if written.is_err() && is_outdated(path, set) && discard(path).is_ok() {
            written = write(path, &content, self.signals);
        }

        let Err(error) = written else { return self.warnings.clear() };
        self.warnings.warn(format!(
            "cannot write the cache {}: {error}; fix that, or these values may be missing in an outage",
            path.display()
        ));
        self.unsaved = Some(set.clone());
        self.retry_at = BootTime::now() + RETRY_PAUSE;
    }

    pub(super) fn retry_if_due(&mut self) {
        if self.retry_at.has_passed()
            && let Some(set) = self.unsaved.take()
        {
            self.save(&set);
        }
    }
}

impl Cached {
    /// Describes when the keys were saved, for a message.
    pub(super) fn age_text(&self) -> String {
        match Duration::try_from(Timestamp::now().duration_since(self.saved)) {
            Ok(age) => format!("{} ago, at {}", rough_text(age), self.saved),
            Err(_) => format!("at {}, which is ahead of this host's clock", self.saved),
        }
    }

    fn decode(bytes: &[u8]) -> Option<Cached> {
        let (first_line, body) = str::from_utf8(bytes).ok()?.split_once('\n')?;
        if first_line != header(body) {
            return None;
        }

        let json: CacheJson = serde_json::from_str(body).ok()?;
        let mut set = KeySet::default();
        set.revision = json.revision;
        for KeyJson { key, value, value_base64 } in json.keys {
            set.values.insert(key, decode_value(value, value_base64).ok()??.into());
        }
        let prefixes = json.bases.into_iter().chain([json.prefix]).collect();
        Some(Cached { set, prefixes, saved: Timestamp::from_second(json.saved).ok()? })
    }
}

fn header(body: &str) -> String {
    format!("{MAGIC}1 {:08x}", crc32c::crc32c(body.as_bytes()))
}

fn encode(layers: Layers<'_>, set: &KeySet) -> String {
    let keys = Vec::from_iter(set.values.iter().map(|(key, value)| KeyValueJson::of(key, value)));
    let saved = Timestamp::now().as_second();
    let mut json = json!({"prefix": layers.top.0, "saved": saved, "revision": set.revision, "keys": keys});
    if !layers.bases.is_empty() {
        json["bases"] = layers.bases.iter().map(|base| base.0.as_str()).collect();
    }
    let body = format!("{json}\n");
    format!("{}\n{body}", header(&body))
}

/// Opens a file without following a symbolic link, and without blocking on a named pipe.
fn open(path: &Path, access: OFlags) -> io::Result<File> {
    let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    match rustix::fs::open(path, flags, Mode::empty()) {
        Err(Errno::LOOP) => Err(io::Error::other("it is a symbolic link")),
        result => Ok(result?.into()),
    }
}

/// Reads the cache file. Fails unless the file is this user's cache, or what a crash has left of it.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = open(path, OFlags::RDONLY)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(io::Error::other("it is not a cache of keva env"));
    }

    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    if bytes.iter().all(|byte| *byte == 0) {
        return Ok(bytes);
    }
    if !bytes.starts_with(MAGIC.as_bytes()) && !MAGIC.as_bytes().starts_with(&bytes) {
        return Err(io::Error::other("it is not a cache of keva env"));
    }
    if metadata.uid() != geteuid().as_raw() || metadata.mode() & WRITTEN_BY_OTHERS != 0 {
        return Err(io::Error::new(UNTRUSTED, "another user can write it"));
    }
    if metadata.mode() & WRITTEN_BY_GROUP != 0 {
        let problem = "another user can write it, through its group (in a pod with fsGroup, set \
                       fsGroupChangePolicy: OnRootMismatch)";
        return Err(io::Error::new(UNTRUSTED, problem));
    }
    Ok(bytes)
}

fn write(path: &Path, content: &str, signals: &Signals) -> io::Result<()> {
    // Several instances of a service may share the cache.
    let temp = with_suffix(path, &format!(".{:08x}.part", fastrand::u32(..)));
    let file = signals.create_temp(&temp, create_private)?;
    let result = put_in_place(file, content, &temp, path);
    if result.is_err() {
        let _ = fs::remove_file(&temp);
    }
    signals.forget_temp();
    result
}

fn put_in_place(mut file: File, content: &str, temp: &Path, path: &Path) -> io::Result<()> {
    file.write_all(content.as_bytes())?;
    sync(&file)?;
    fs::rename(temp, path)?;
    sync_name(path)
}

fn is_outdated(path: &Path, set: &KeySet) -> bool {
    let Ok(bytes) = read(path) else { return false };
    Cached::decode(&bytes).is_some_and(|cached| cached.set.values != set.values)
}

fn discard(path: &Path) -> io::Result<()> {
    if fs::remove_file(path).is_ok() {
        return sync_name(path);
    }
    // The folder may be read-only.
    sync(&open(path, OFlags::WRONLY | OFlags::TRUNC)?)
}
