//! `keva hold`.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;

use crate::cli::client::Client;
use crate::cli::duration::lock_ttl;
use crate::cli::failure::Failure;
use crate::cli::lock_key::LockKey;
use crate::cli::output::warn;
use crate::cli::running_command::RunningCommand;
use crate::cli::signals::Signals;

/// Pause after a failed renewal, and the timeout of a renewal. It bounds how long a signal waits.
const PAUSE: Duration = Duration::from_secs(1);

/// The arguments of `keva hold`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
The key shows that the command is running. keva writes the key, renews it while the command runs, and deletes it at the end. \
If this host fails or loses its connection, the key expires. When the connection is back, keva writes the key again.

If several processes hold the same key, for example during a restart, the newest value wins. An older process does not \
overwrite it, but writes its own value again if the key disappears.

  keva hold services/web/$(hostname) 192.0.2.7:80 -- nginx -g 'daemon off;'

Exit codes: the same as for keva lock.")]
pub struct Hold {
    /// The key
    key: String,

    /// The value
    value: String,

    /// Time to live of the key: it expires after this time unless it is renewed; at least 1s
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = lock_ttl)]
    ttl: Duration,

    /// The command to run, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Hold {
    /// Keeps a key alive while a command runs.
    pub(super) fn run(&self, client: Client, signals: &Signals) -> Result<(), Failure> {
        let timeout = client.timeout;
        let mut key = LockKey::new(client, &self.key, self.ttl);
        // Unlike a lock's value, this value need not be unique.
        key.value.clone_from(&self.value);
        key.put(timeout)?;
        signals.end_at_once(false);
        let mut command = RunningCommand::start(&self.command, |command| command);
        key.disable_notices();
        let mut has_warned = false;
        if let Ok(command) = &mut command {
            command.wait(signals, || {
                if !key.until_renewal().is_zero() {
                    return Some(key.until_renewal());
                }
                let error = key.keep(PAUSE).err();
                if let Some(reason) = error.as_ref().filter(|_| !has_warned) {
                    warn(&format!("cannot renew \"{}\", still trying: {reason}", self.key));
                }
                has_warned = error.is_some();
                Some(if has_warned { PAUSE } else { key.until_renewal() })
            });
        }
        if let Err(reason) = key.delete_own() {
            warn(&format!("cannot delete \"{}\"; it will expire: {reason}", self.key));
        }
        command?.exit_result()
    }
}
