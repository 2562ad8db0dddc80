//! `keva delete`.

use clap::Args;
use serde::Deserialize;

use crate::cli::client::Client;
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
            client.execute(&request)?;
            return Ok(());
        }

        let request = Request::delete(KEYS_PATH).prefix(self.prefix.as_ref());
        let DeletedJson { deleted } = client.execute(&request)?.parse()?;
        print_line(deleted)
    }
}
