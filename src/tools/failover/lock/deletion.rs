//! How long `hold` and `once` may take to delete their key after the command.

use std::time::Duration;

use crate::client::lock::RELEASE_TIMEOUT;
use crate::tools::process::exit::Exit;
use crate::tools::process::signals::{Deferral, Signals};

/// Returns the timeout for deleting the key after the command has ended. After a signal, the deletion gets only a short
/// time. Otherwise it gets `timeout`, and a signal cuts it short.
pub(super) fn deletion_timeout(
    exit: Option<&Exit>,
    timeout: Duration,
    deferral: Deferral<'_>,
    signals: &Signals,
) -> Duration {
    if signals.is_pending() || exit.is_some_and(Exit::was_asked_to_stop) {
        deferral.keep_until_exit();
        return RELEASE_TIMEOUT;
    }
    timeout
}
