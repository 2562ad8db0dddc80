//! Commands that only ask a daemon to run a service. `keva lock` cannot stop that service without `--stop`.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use crate::cli::terminal::output::{is_attended, warn};

/// The programs whose containers run outside the process that has started them.
const CONTAINER_CLIENTS: [&str; 4] = ["docker", "docker-compose", "podman", "podman-compose"];
/// The subcommands of a container client that start a container.
pub(in crate::cli) const CONTAINER_STARTS: [&str; 3] = ["run", "start", "up"];
/// The subcommands of `systemctl` that start a unit.
const UNIT_STARTS: [&str; 2] = ["start", "restart"];

/// Whether this name or path is that of a container client.
pub(in crate::cli) fn is_container_client(program: &str) -> bool {
    CONTAINER_CLIENTS.iter().any(|client| Path::new(program).ends_with(client))
}

pub(crate) fn warn_of_delegated_service(command: &[OsString]) {
    let Some((program, arguments)) = command.split_first() else { return };
    let Some(name) = Path::new(program).file_name().and_then(OsStr::to_str) else { return };
    let verbs: &[&str] = if is_container_client(name) {
        &CONTAINER_STARTS
    } else if name == "systemctl" {
        &UNIT_STARTS
    } else {
        return;
    };
    if is_attended() && arguments.iter().any(|word| verbs.iter().any(|verb| word == verb)) {
        warn(&format!(
            "what {name} starts can outlive the lock, and then run on two hosts; add --stop: see \
             keva help 'stop command'"
        ));
    }
}
