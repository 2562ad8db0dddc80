//! `keva get`.

use std::io::{IsTerminal as _, stdout};
use std::time::Duration;

use clap::Args;
use serde_json::Value;

use crate::cli::client::Client;
use crate::cli::client::request::{KEYS_PATH, Request, key_path};
use crate::cli::duration::duration;
use crate::cli::failure::Failure;
use crate::cli::keys::list::each_page;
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
    #[arg(long, value_name = "VALUE", conflicts_with_all = ["prefix", "stale", "revision"], allow_hyphen_values = true)]
    default: Option<String>,

    /// How long to wait for the key to exist [default: do not wait]
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "stale")]
    wait: Option<Duration>,
}

impl Get {
    /// Prints a key's value or revision, or all keys with a prefix.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let Some(key) = &self.key else {
            let request = Request::get(KEYS_PATH).prefix(self.prefix.as_ref());
            return each_page(&mut client, request.flag("values").consistency(self.stale), |page| {
                print_json(
                    page.keys.iter().map(|key: &Value| format!("{key}\n")).collect::<String>().as_bytes(),
                )
            });
        };
        let request = Request::get(&key_path(key)).consistency(self.stale);
        let reply = match self.wait {
            Some(time) => client.wait(&request, 204, Some(BootTime::now() + time))?,
            None => client.fetch(&request)?,
        };
        match (reply.head.status, reply.head.header("etag")) {
            (200, Some(etag)) if self.revision => print_line(etag.trim_matches('"')),
            (200, _) => print_value(&reply.body),
            // Other servers send 204 too, but without this header.
            (204, _) if self.default.is_some() && reply.head.header("keva-revision").is_some() => {
                print_value(self.default.as_deref().unwrap_or_default().as_bytes())
            }
            (204, _) => Err(Failure::failed(format!("there is no key \"{key}\""))),
            _ => Err(reply.into_failure()),
        }
    }
}

/// Prints a value unchanged. A terminal gets it without control characters, and with a newline so that the prompt starts on
/// its own line.
fn print_value(value: &[u8]) -> Result<(), Failure> {
    if !stdout().is_terminal() {
        return print(value);
    }
    let text = for_terminal(&String::from_utf8_lossy(value));
    print_line(text.strip_suffix('\n').unwrap_or(&text))
}
