//! `keva renew`.

use std::time::Duration;

use clap::Args;

use crate::client::Client;
use crate::tools::duration::ttl;
use crate::tools::failure::Failure;
use crate::tools::mistakes::spelling::pattern_advice;
use crate::tools::terminal::output::print_line;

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

impl Renew {
    /// Renews one key or all keys with a prefix.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        if let Some(key) = &self.key {
            return Ok(client.call().renew(key, self.ttl, self.if_rev)?);
        }

        let prefix = self.prefix.as_deref().unwrap_or_default();
        let renewed = client.call().renew_prefix(prefix, self.ttl)?;
        if renewed == 0 {
            let advice = pattern_advice(prefix);
            return Err(Failure::no(format!(
                "no key that begins with {prefix:?} has a time to live{advice}"
            )));
        }
        print_line(renewed)
    }
}
