//! `keva delete`.

use clap::Args;
use serde::Deserialize;

use crate::cli::client::Client;
use crate::cli::client::reply::Reply;
use crate::cli::client::request::{KEYS_PATH, Request, key_path};
use crate::cli::failure::Failure;
use crate::cli::process::output::print_line;

/// The arguments of `keva delete`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct Delete {
    /// The key; it is not an error if the key does not exist
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    key: Option<String>,

    /// Delete all keys that begin with this prefix, and print their number
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,

    /// Delete only if the key still has this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "prefix")]
    if_rev: Option<u64>,

    /// Also drop the earlier values from the history, even of keys that are deleted already; this cannot be
    /// undone. Copies remain in files for a while: see keva help security
    #[arg(long)]
    forget: bool,
}

/// The reply to a delete by prefix.
#[derive(Deserialize)]
struct DeletedJson {
    deleted: u64,
}

impl Delete {
    /// Deletes one key or all keys with a prefix.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        if let Some(key) = &self.key {
            let request = Request::delete(&key_path(key)).maybe_parameter("if_rev", self.if_rev);
            self.execute(&mut client, request)?;
            return Ok(());
        }

        let request = Request::delete(KEYS_PATH).prefix(self.prefix.as_ref());
        let DeletedJson { deleted } = self.execute(&mut client, request)?.parse()?;
        print_line(deleted)
    }

    fn execute(&self, client: &mut Client, request: Request) -> Result<Reply, Failure> {
        if !self.forget {
            return client.execute(&request);
        }

        let reply = client.fetch(&request.flag("forget"))?;
        if reply.needs_upgrade() {
            let reason = reply.into_upgrade_failure();
            return Err(Failure::failed(format!("nothing was deleted, because of --forget: {reason}")));
        }
        if reply.is_success() { Ok(reply) } else { Err(reply.into_failure()) }
    }
}
