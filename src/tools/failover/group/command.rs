//! The hidden command `keva unit-group run|stop SERVICE UNIT...`, which is a group's runner or its stop command.
//!
//! It has a parser of its own, so that no help page, completion or suggestion offers it. Installed units have the
//! form with `stop` in their `ExecStopPost=`, so that form must not change.

use std::env;
use std::ffi::OsString;

use crate::common::services::is_name;
use crate::tools::failover::group::directory::GroupDirectory;
use crate::tools::failover::group::{runner, stop};
use crate::tools::failure::Failure;
use crate::tools::process::signals::Signals;

pub(in crate::tools) const COMMAND_NAME: &str = "unit-group";

/// Runs the hidden command with the words after its name.
pub(crate) fn run(arguments: &[OsString], signals: &Signals) -> Result<(), Failure> {
    let misuse = Failure::usage("only keva lock --unit runs this command; see keva help groups");
    let words: Vec<String> = arguments.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let [action, service, units @ ..] = &words[..] else { return Err(misuse) };
    if !is_name(service) || units.is_empty() {
        return Err(misuse);
    }

    let directory = GroupDirectory::of(service);
    match (action.as_str(), env::var("KEVA_LOCK_REVISION")) {
        ("run", Ok(revision)) => runner::run(&directory, &revision, units, signals),
        ("stop", _) => stop::clean_up(&directory, units, signals),
        _ => Err(misuse),
    }
}
