//! `keva put`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::cli::client::Client;
use crate::cli::client::request::{Request, in_millis, key_path};
use crate::cli::duration::ttl;
use crate::cli::failure::Failure;
use crate::cli::process::input::{read_input, refuse_empty};
use crate::cli::process::output::print;

/// The arguments of `keva put`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct Put {
    /// The key
    key: String,

    /// The value; - is a normal value here [default: read standard input]
    #[arg(conflicts_with = "file", allow_negative_numbers = true)]
    value: Option<String>,

    /// Read the value from this file
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,

    /// Allow an empty file or empty standard input; by default they are refused, because they usually mean
    /// that an earlier command failed. '' as VALUE always works
    #[arg(long)]
    allow_empty: bool,

    /// Append to the current value
    #[arg(long)]
    append: bool,

    /// Add this integer to the current value, and print the sum
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    #[arg(conflicts_with_all = ["value", "file", "append"])]
    add: Option<i64>,

    /// Time to live: the key expires after this time [default: never, even if it had a time to live]
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    ttl: Option<Duration>,

    /// Write only if the key still has this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "if_absent")]
    if_rev: Option<u64>,

    /// Write only if the key does not exist
    #[arg(long)]
    if_absent: bool,
}

impl Put {
    /// Sets a value, appends to it, or adds a number to it.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let path = key_path(&self.key);
        let request = match self.add {
            Some(number) => Request::write("POST", &path, Vec::new()).parameter("add", number),
            None if self.append => Request::write("POST", &path, self.value()?).flag("append"),
            None => Request::write("PUT", &path, self.value()?),
        };
        let request = request
            .maybe_parameter("ttl", self.ttl.map(in_millis))
            .maybe_parameter("if_rev", self.if_rev)
            .flag_if("if_absent", self.if_absent);

        let mut reply = client.execute(&request)?;
        if self.add.is_some() {
            reply.body.push(b'\n');
            print(&reply.body)?;
        }
        Ok(())
    }

    /// The value from the command line, the file or standard input.
    fn value(&self) -> Result<Vec<u8>, Failure> {
        if let Some(value) = &self.value {
            return Ok(value.clone().into_bytes());
        }

        let value = read_input(self.file.as_deref())?;
        if !self.allow_empty && !self.append {
            refuse_empty(&value, &self.key)?;
        }
        Ok(value)
    }
}
