//! `keva renew`.

use std::time::Duration;

use clap::Args;
use serde::Deserialize;

use crate::cli::client::Client;
use crate::cli::client::request::{KEYS_PATH, Request, key_path};
use crate::cli::duration::ttl;
use crate::cli::failure::Failure;
use crate::cli::process::output::print_line;

/// The arguments of `keva renew`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
A renewal keeps the value and the revision, and watchers see no change. Only keys that have a time to live \
can be renewed.

Exit codes:
  0  the key was renewed; with --prefix: at least one key
  1  the key is gone, has another revision or has no time to live, or no node answers")]
pub struct Renew {
    /// The key
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    key: Option<String>,

    /// Renew all keys that begin with this prefix, and print their number; they then expire together
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,

    /// The new time to live, counted from now
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    ttl: Duration,

    /// Renew only if the key still has this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "prefix")]
    if_rev: Option<u64>,
}

/// The reply to a renewal by prefix.
#[derive(Deserialize)]
struct RenewedJson {
    renewed: u64,
}

impl Renew {
    /// Renews one key or all keys with a prefix.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        if let Some(key) = &self.key {
            let request = Request::renew(&key_path(key), self.ttl).maybe_parameter("if_rev", self.if_rev);
            client.execute_at_level_3(&request)?;
            return Ok(());
        }

        let request = Request::renew(KEYS_PATH, self.ttl).prefix(self.prefix.as_ref());
        let RenewedJson { renewed } = client.execute_at_level_3(&request)?.parse()?;
        if renewed == 0 {
            let prefix = self.prefix.as_deref().unwrap_or_default();
            return Err(Failure::failed(format!("no key that begins with {prefix:?} has a time to live")));
        }
        print_line(renewed)
    }
}
