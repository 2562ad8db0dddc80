//! `keva put`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args, value_parser};

use crate::cli::client::Client;
use crate::cli::client::line::Waiter;
use crate::cli::client::reply::{CONDITION_FAILED, Reply};
use crate::cli::client::request::{Request, in_millis, key_path};
use crate::cli::duration::{duration_or_zero, ttl};
use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::input::{read_input, refuse_empty};
use crate::cli::process::output::{print, warn};
use crate::cli::process::table::quoted;
use crate::cli::slips::files::CredentialFinder;
use crate::cli::slips::names::warn_of_unfinished_key;
use crate::limits::SLOTS_MAX;

/// A grant that comes sooner is not confirmed. Otherwise a key with a tiny TTL would be written again and
/// again, and expire before each renewal.
const CONFIRM_AFTER_MIN: Duration = Duration::from_millis(100);

/// The arguments of `keva put`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(group = ArgGroup::new("turn").args(["if_absent", "slots"]).multiple(true))]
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

    /// Write only if the key exists, or if fewer than N keys begin with its part up to the last slash
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(SLOTS_MAX)))]
    #[arg(conflicts_with_all = ["if_rev", "add", "append"])]
    slots: Option<u32>,

    /// With --if-absent or --slots: wait in line for up to this time, until the key can be written
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    #[arg(requires = "turn", conflicts_with_all = ["if_rev", "add", "append"])]
    wait: Option<Duration>,
}

impl Put {
    /// Sets a value, appends to it, or adds a number to it.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let request = self.request()?;
        self.warn_of_slips(&client, &request.body);
        let mut reply = match self.wait {
            Some(wait) => self.wait_in_line(&mut client, request, BootTime::now() + wait)?,
            None => client.fetch(&request)?,
        };
        if !reply.is_success() {
            let needs_lines = self.wait.is_some() || self.slots.is_some();
            return Err(if needs_lines { reply.into_upgrade_failure() } else { reply.into_failure() });
        }

        if self.add.is_some() {
            reply.body.push(b'\n');
            print(&reply.body)?;
        }
        Ok(())
    }

    fn warn_of_slips(&self, client: &Client, value: &[u8]) {
        // Consul marks a folder with such a key and no value.
        if !value.is_empty() {
            warn_of_unfinished_key(&self.key);
        }

        let name = self.file.as_deref().unwrap_or(Path::new(&self.key));
        if let Some(credential) = CredentialFinder::new(client).recognize(name, value) {
            let key = quoted(&self.key);
            warn(&format!(
                "the value is {}, and every reader of {key} gets it; to take it back: keva rm {key} --forget",
                credential.text()
            ));
        }
    }

    fn wait_in_line(
        &self,
        client: &mut Client,
        mut write: Request,
        deadline: BootTime,
    ) -> Result<Reply, Failure> {
        loop {
            let waiter = Waiter { write: &write, key: &self.key, deadline: Some(deadline) };
            let sent_at = BootTime::now();
            let mut reply = client.wait_in_line(&waiter, &|| false, &mut |_| {})?;
            if reply.is_success() {
                reply = self.confirm(client, reply, sent_at)?;
            }
            if reply.head.status != CONDITION_FAILED || deadline.has_passed() {
                return Ok(reply);
            }

            // The place or the key was lost, for example while this host was suspended. The cluster would
            // repeat its answer to the same idempotency key.
            write.replace_idempotency_key();
        }
    }

    /// Renews the key after a long wait: its TTL began at the grant, which may have been long before the
    /// reply was read. Returns the reply that tells whether this client has the key.
    fn confirm(&self, client: &mut Client, grant: Reply, sent_at: BootTime) -> Result<Reply, Failure> {
        let Some(ttl) = self.ttl else { return Ok(grant) };
        if sent_at.elapsed() <= CONFIRM_AFTER_MIN.max(ttl / 3) {
            return Ok(grant);
        }

        let revision = grant.head.etag().unwrap_or_default();
        client.fetch(&Request::renew(&key_path(&self.key), ttl).parameter("if_rev", revision))
    }

    fn request(&self) -> Result<Request, Failure> {
        let path = key_path(&self.key);
        let request = match self.add {
            Some(number) => Request::write("POST", &path, Vec::new()).parameter("add", number),
            None if self.append => Request::write("POST", &path, self.value()?).flag("append"),
            None => Request::write("PUT", &path, self.value()?),
        };
        Ok(request
            .maybe_parameter("ttl", self.ttl.map(in_millis))
            .maybe_parameter("if_rev", self.if_rev)
            .maybe_parameter("slots", self.slots)
            .flag_if("if_absent", self.if_absent))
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
