//! `keva txn`.

use std::path::PathBuf;

use clap::Args;

use crate::client::Client;
use crate::client::keys::Transacted;
use crate::tools::failure::Failure;
use crate::tools::terminal::input::read_input;
use crate::tools::terminal::output::{print_json, warn};

/// The arguments of `keva txn`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Example:
  echo '{\"if\": [{\"key\": \"a\", \"absent\": true}], \"then\": [{\"put\": \"a\", \"value\": \"1\"}]}' | \
keva txn

Exit codes:
  0  all conditions were true, and \"then\" was run
  1  a condition was false: \"else\" was run and its results are printed, or nothing was done;
     also any failure, such as an outage (--detailed-exit-codes tells them apart)
  2  the transaction is malformed")]
pub struct Txn {
    /// A file with the transaction as JSON [default: standard input]
    file: Option<PathBuf>,
}

impl Txn {
    /// Runs a transaction and prints its results.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let transaction = read_input(self.file.as_deref())?;
        let Transacted { succeeded, json } = client.call().transact(transaction)?;
        let Some(json) = json else {
            warn("the transaction has succeeded, but the cluster no longer has its revision and results");
            return print_json(b"{\"succeeded\":true}\n");
        };

        let printed = print_json(&json);
        // A closed output must not hide a failed condition.
        if !succeeded {
            return Err(Failure::no("a condition does not hold: \"else\" was done"));
        }
        printed
    }
}
