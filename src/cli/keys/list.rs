//! `keva keys`.
//!
//! Keys are fetched and printed page by page, so only one page is in memory. Each page is consistent in
//! itself, but two pages may show different revisions.

use std::io::{IsTerminal as _, Write as _, stdout};

use clap::Args;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cli::client::Client;
use crate::cli::client::reply::OLDER_RELEASE;
use crate::cli::client::request::{KEYS_PATH, Request};
use crate::cli::failure::Failure;
use crate::cli::process::output::{print, print_json};
use crate::cli::process::table::UNKNOWN;

/// The arguments of `keva keys`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct Keys {
    /// List only keys that begin with this prefix; same as --prefix PREFIX
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,

    #[arg(long = "prefix", value_name = "PREFIX", conflicts_with = "prefix", hide = true)]
    same_prefix: Option<String>,

    /// End each key with a NUL byte, for xargs -0; without this option, keys that contain a newline are
    /// skipped and the exit code is 1
    #[arg(short = '0', long)]
    null: bool,

    /// Print only the number of keys
    #[arg(long, conflicts_with_all = ["null", "long", "writers"])]
    count: bool,

    /// Print revision, size in bytes, seconds to live (- if unlimited) and key, separated by tabs
    #[arg(short, long)]
    long: bool,

    /// Print the time of the last write and the writer (- if unknown) before the key, separated by tabs
    #[arg(long)]
    writers: bool,

    /// Print the JSON from GET /v1/storage/keys, with all pages joined into one
    #[arg(long, conflicts_with_all = ["null", "long", "writers"])]
    json: bool,
}

/// One page of a listing.
#[derive(Deserialize)]
pub(crate) struct PageJson<K> {
    revision: u64,
    pub(crate) keys: Vec<K>,
    /// The last key of this page, if more pages follow.
    next: Option<String>,
}

#[derive(Deserialize)]
struct KeyJson {
    key: String,
    revision: u64,
    size: u64,
    /// Remaining time to live, in seconds.
    ttl: Option<u64>,
    writer: Option<String>,
    written: Option<String>,
}

impl Keys {
    /// Prints the keys with a prefix, or their number.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let prefix = self.same_prefix.as_ref().unwrap_or(&self.prefix);
        let request = Request::get(KEYS_PATH).prefix(Some(prefix));
        if self.count {
            return self.print_count(&mut client, request);
        }
        if self.json {
            return print_listing(&mut client, request);
        }

        if self.writers {
            check_writers_are_known(&mut client, prefix)?;
        }

        let mut left_out = 0;
        each_page(&mut client, request, |page| {
            let (text, count) = self.lines(&page.keys);
            left_out += count;
            print(&text)
        })?;
        if left_out == 0 {
            return Ok(());
        }

        let why = if self.null {
            "a NUL byte in them; shells cannot handle them, but GET /v1/storage/keys shows them"
        } else {
            "a newline in them; --null shows them"
        };
        Err(Failure::failed(format!("left out {left_out} keys that have {why}")))
    }

    fn print_count(&self, client: &mut Client, mut request: Request) -> Result<(), Failure> {
        if self.json {
            request = request.header("Accept", "application/json");
        }
        let reply = client.execute(&request.flag("count"))?;
        print(&reply.body)
    }

    /// Formats keys, and counts those that are skipped. A script would read a key that contains the separator
    /// as two keys.
    fn lines(&self, keys: &[KeyJson]) -> (Vec<u8>, usize) {
        let end = if self.null { '\0' } else { '\n' };
        // A key may contain terminal escape sequences.
        let is_terminal = stdout().is_terminal();

        let mut text = Vec::new();
        let mut left_out = 0;
        for KeyJson { key, revision, size, ttl, writer, written } in keys {
            if key.contains(end) {
                left_out += 1;
                continue;
            }
            if self.long {
                let ttl = match ttl {
                    Some(seconds) => seconds.to_string(),
                    None => String::from("-"),
                };
                write!(text, "{revision}\t{size}\t{ttl}\t").expect("writing to memory cannot fail");
            }
            if self.writers {
                for cell in [written, writer] {
                    let cell = cell.as_deref().unwrap_or(UNKNOWN).replace(char::is_control, "?");
                    write!(text, "{cell}\t").expect("writing to memory cannot fail");
                }
            }
            let key = if is_terminal { &key.replace(char::is_control, "?") } else { key };
            text.extend_from_slice(key.as_bytes());
            text.push(end as u8);
        }
        (text, left_out)
    }
}

/// Fails if the cluster records no writers. Its listings would only lack the fields.
fn check_writers_are_known(client: &mut Client, prefix: &str) -> Result<(), Failure> {
    // After this read, the node has applied an upgrade that came before the command.
    client.execute(&Request::get(KEYS_PATH).parameter("prefix", prefix).parameter("limit", 1))?;

    let reply = client.fetch(&Request::get("/v1/cluster"))?;
    if !reply.is_success() {
        // A client without a token may be allowed to list keys, and nothing else.
        return Ok(());
    }
    match reply.parse::<Value>()?.get("history") {
        None => Err(Failure::failed(OLDER_RELEASE)),
        Some(Value::Null) => Err(Failure::failed(
            "this cluster still uses the format of an older Keva, which records no writers; when all nodes \
             run this version, run keva upgrade",
        )),
        Some(_) => Ok(()),
    }
}

/// Prints a listing as one JSON object. It has the revision of the first page, so a watch from there misses
/// no change. After a failure the object stays open, so that a part of the keys cannot be mistaken for all of
/// them.
fn print_listing(client: &mut Client, request: Request) -> Result<(), Failure> {
    let mut has_begun = false;
    let mut has_keys = false;
    each_page(client, request, |page: PageJson<Value>| {
        let mut text = String::new();
        if !has_begun {
            text += &format!("{{\"revision\":{},\"keys\":[", page.revision);
            has_begun = true;
        }

        for key in page.keys {
            if has_keys {
                text.push(',');
            }
            text += &key.to_string();
            has_keys = true;
        }
        print_json(text.as_bytes())
    })?;
    print(b"],\"next\":null}\n")
}

/// Calls `take` with each page of a listing.
pub(crate) fn each_page<K: DeserializeOwned>(
    client: &mut Client,
    request: Request,
    mut take: impl FnMut(PageJson<K>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let request = request.header("Accept", "application/json");
    let mut after = None;
    loop {
        let page_request = request.clone().maybe_parameter("after", after);
        let reply = client.execute(&page_request)?;
        let page: PageJson<K> = reply.parse()?;
        after = page.next.clone();
        take(page)?;
        if after.is_none() {
            return Ok(());
        }
    }
}
