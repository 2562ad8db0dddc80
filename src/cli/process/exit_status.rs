//! Turns the exit status of the user's command into the result of this process.

use rustix::process::WaitStatus;

use crate::cli::failure::{EXIT_SIGNAL, Failure};
use crate::cli::process::signals::signal_text;
use crate::util::signals::signal_of;

pub(super) fn exit_result(name: &str, status: WaitStatus) -> Result<(), Failure> {
    match status.exit_status() {
        Some(0) => Ok(()),
        Some(number) => Err(Failure { code: exit_code(number), reason: String::new() }),
        None => {
            let number = status.terminating_signal().unwrap_or_default();
            let reason = format!("{name} {}", describe_exit(status));
            Err(Failure { code: EXIT_SIGNAL + exit_code(number), reason })
        }
    }
}

pub(super) fn describe_exit(status: WaitStatus) -> String {
    if let Some(code) = status.exit_status() {
        return format!("exited with code {code}");
    }
    let number = status.terminating_signal().unwrap_or_default();
    format!("was ended by {}", signal_of(number).map_or_else(|| number.to_string(), signal_text))
}

fn exit_code(number: i32) -> u8 {
    u8::try_from(number).unwrap_or(u8::MAX)
}
