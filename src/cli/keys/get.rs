//! `keva get`.

use std::io::{IsTerminal as _, stdout};
use std::time::Duration;

use clap::{Args, value_parser};

use crate::cli::client::Client;
use crate::cli::client::reply::Reply;
use crate::cli::client::request::{KEYS_PATH, Request, key_path};
use crate::cli::duration::duration;
use crate::cli::failure::Failure;
use crate::cli::keys::listing::{Format, KeyJson, print_listing};
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::output::{print, print_json, print_line};
use crate::util::text::for_terminal;

/// The arguments of `keva get`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct Get {
    /// The key
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    key: Option<String>,

    /// Print all keys that begin with this prefix, with their values, one line of JSON each
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["revision", "wait"])]
    prefix: Option<String>,

    /// Print the key's revision instead of its value, for use with --if-rev
    #[arg(long)]
    revision: bool,

    /// Read from one node without asking the other nodes; the value may be out of date
    #[arg(long)]
    stale: bool,

    /// Print this value if the key does not exist; if no node answers, the command still fails
    #[arg(long, value_name = "VALUE", conflicts_with_all = ["prefix", "stale", "revision"])]
    #[arg(allow_hyphen_values = true)]
    default: Option<String>,

    /// How long to wait for the key to exist [default: do not wait]
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "stale")]
    wait: Option<Duration>,

    /// Print the value that the key had at this revision; keva history shows the revisions
    #[arg(long, value_name = "REVISION", value_parser = value_parser!(u64).range(1..))]
    #[arg(conflicts_with_all = ["prefix", "default", "wait"])]
    at: Option<u64>,
}

impl Get {
    /// Prints a key's value or revision, or all keys with a prefix.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        match &self.key {
            Some(key) => self.print_one(&mut client, key),
            None => self.print_all(&mut client),
        }
    }

    fn print_one(&self, client: &mut Client, key: &str) -> Result<(), Failure> {
        let request = Request::get(&key_path(key)).consistency(self.stale);
        if let Some(revision) = self.at {
            let reply = client.execute_at_level_3(&request.parameter("rev", revision))?;
            return self.print_found(&reply);
        }

        let reply = match self.wait {
            Some(wait) => {
                let deadline = BootTime::now() + wait;
                client.wait(&request, 204, Some(deadline))?
            }
            None => client.fetch(&request)?,
        };

        match reply.head.status {
            200 => self.print_found(&reply),
            204 => self.print_default(key, &reply),
            _ => Err(reply.into_failure()),
        }
    }

    fn print_found(&self, reply: &Reply) -> Result<(), Failure> {
        if self.revision
            && let Some(etag) = reply.head.header("etag")
        {
            return print_line(etag.trim_matches('"'));
        }
        print_value(&reply.body)
    }

    /// Prints `--default` for a key that does not exist, or fails.
    fn print_default(&self, key: &str, reply: &Reply) -> Result<(), Failure> {
        // Other servers send 204 too, but without this header.
        let is_from_keva = reply.head.header("keva-revision").is_some();
        if is_from_keva && let Some(default) = &self.default {
            return print_value(default.as_bytes());
        }
        Err(Failure::failed(format!("there is no key \"{key}\"")))
    }

    /// Prints all keys with the prefix, and their values.
    fn print_all(&self, client: &mut Client) -> Result<(), Failure> {
        let request =
            Request::get(KEYS_PATH).prefix(self.prefix.as_ref()).flag("values").consistency(self.stale);
        print_listing(client, request, &mut JsonLines)
    }
}

/// Each key as a line of JSON.
struct JsonLines;

impl Format for JsonLines {
    fn key(&mut self, _: &KeyJson<'_>, json: &str, out: &mut Vec<u8>) {
        out.extend_from_slice(json.as_bytes());
        out.push(b'\n');
    }

    fn print(&mut self, out: &[u8]) -> Result<(), Failure> {
        print_json(out)
    }
}

/// Prints a value unchanged. A terminal gets it without control characters, and with a newline so that the
/// prompt starts on its own line.
fn print_value(value: &[u8]) -> Result<(), Failure> {
    if !stdout().is_terminal() {
        return print(value);
    }
    let text = for_terminal(&String::from_utf8_lossy(value));
    print_line(text.strip_suffix('\n').unwrap_or(&text))
}
