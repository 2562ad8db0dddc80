//! Commands that only ask a daemon to run a service. `keva lock` cannot stop that service without `--stop`.

use std::ffi::OsString;
use std::path::Path;

use crate::tools::terminal::output::{is_attended, warn};

/// The programs whose containers run outside the process that has started them.
const CONTAINER_CLIENTS: [&str; 4] = ["docker", "docker-compose", "podman", "podman-compose"];
/// The subcommands of a container client that start a container.
const CONTAINER_STARTS: [&str; 3] = ["run", "start", "up"];
/// The subcommands that use a running container. The words after them are no subcommands, even if one is `start`.
const CONTAINER_VISITS: [&str; 2] = ["exec", "logs"];
/// The subcommands of `systemctl` that start a unit.
const UNIT_STARTS: [&str; 2] = ["start", "restart"];
/// The word that ends a step of a script.
const STEP_END: &str = ";";

/// One call of a container client.
pub(in crate::tools) struct ClientCall {
    /// The words after the client. An option and its value are two words, even if `=` joins them.
    pub(in crate::tools) arguments: Vec<String>,
}

impl ClientCall {
    /// Finds the calls in a command. A shell may call the client several times.
    pub(in crate::tools) fn find_all(command: &[&str]) -> Vec<ClientCall> {
        let words: Vec<String> = command.iter().flat_map(|argument| shell_words(argument)).collect();
        words.split(|word| word == STEP_END).filter_map(ClientCall::find).collect()
    }

    /// Finds the call in one step of a script. `sudo` or `env` may come before the client.
    fn find(step: &[String]) -> Option<ClientCall> {
        let parts = step.iter().flat_map(|word| word.split('='));
        let mut words = parts.filter(|word| !word.is_empty()).peekable();
        let mut previous = "";
        while let Some(word) = words.next() {
            // A directory, a user or the last argument of another program may have such a name too.
            if is_container_client(word) && !matches!(previous, "cd" | "-u") && words.peek().is_some() {
                return Some(ClientCall { arguments: words.map(String::from).collect() });
            }
            previous = word;
        }
        None
    }

    /// The first argument that starts or visits a container.
    pub(in crate::tools) fn subcommand(&self) -> Option<&str> {
        let mut follows_option = false;
        for word in self.arguments.iter().map(String::as_str) {
            // A project or a profile may be named `logs`.
            if CONTAINER_STARTS.contains(&word) || (CONTAINER_VISITS.contains(&word) && !follows_option) {
                return Some(word);
            }
            follows_option = word.starts_with('-');
        }
        None
    }

    fn starts_container(&self) -> bool {
        self.subcommand().is_some_and(|word| CONTAINER_STARTS.contains(&word))
    }
}

/// The words of an argument that may be a script, with [`STEP_END`] after each step. Text in quotes may be a script too, as
/// for `su -c`, and a missed call could leave a container on two hosts. systemd shows a script in pieces, which can have an
/// open quote.
fn shell_words(argument: &str) -> Vec<String> {
    let mut script = argument.replace("\\\n", "");
    for separator in ["\n", "&&", "||"] {
        script = script.replace(separator, &format!("\n{STEP_END}"));
    }
    let spaced = script.replace(STEP_END, &format!(" {STEP_END} "));
    let Some(words) = shlex::split(&spaced) else {
        return spaced.split_whitespace().map(String::from).collect();
    };
    let inner_words =
        |word: String| if word.contains(char::is_whitespace) { shell_words(&word) } else { vec![word] };
    words.into_iter().flat_map(inner_words).collect()
}

/// Whether this name or path is that of a container client.
pub(in crate::tools) fn is_container_client(program: &str) -> bool {
    CONTAINER_CLIENTS.iter().any(|client| Path::new(program).ends_with(client))
}

/// Describes the mistake if a lock's command starts a container or a unit. Call it only if `--stop` is missing.
pub(in crate::tools) fn delegated_service(command: &[OsString]) -> Option<String> {
    let words: Vec<&str> = command.iter().filter_map(|word| word.to_str()).collect();
    let (program, arguments) = words.split_first()?;
    let started = if ClientCall::find_all(&words).iter().any(ClientCall::starts_container) {
        "container"
    } else if Path::new(program).ends_with("systemctl")
        && arguments.iter().any(|word| UNIT_STARTS.contains(word))
    {
        "unit"
    } else {
        return None;
    };
    Some(format!(
        "the {started} that the command starts can outlive the lock, and then run on two hosts; add --stop: see \
         keva help 'stop command'"
    ))
}

/// Tells a user at a terminal of that mistake. `keva lock` does not refuse it, so that an installed unit keeps starting.
pub(crate) fn warn_of_delegated_service(command: &[OsString]) {
    if is_attended()
        && let Some(mistake) = delegated_service(command)
    {
        warn(&mistake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_start_of_a_container_or_a_unit_needs_a_stop_command() {
        for (line, is_delegated) in [
            ("docker run --rm app", true),
            ("/usr/libexec/docker/cli-plugins/docker-compose -p stack up", true),
            ("sudo podman start -a db", true),
            ("sh -c cd /srv && exec docker compose up", true),
            ("sh -c docker pull app\ndocker run app", true),
            ("sh -c docker exec db echo \"a b\"; docker start web", true),
            ("systemctl start --wait app", true),
            ("docker exec db pg_ctl start", false),
            ("docker logs -f up", false),
            ("sh -c cd /opt/docker && ./app start", false),
            ("app run", false),
        ] {
            let command: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert_eq!(delegated_service(&command).is_some(), is_delegated, "{line}");
        }
    }

    #[test]
    fn a_script_is_read_with_its_quotes() {
        for (script, is_delegated) in [
            ("'/usr/bin/docker' \"run\" app", true),
            ("cd /srv;docker \\\n compose up # it's the stack", true),
            ("# a comment\ndocker run app", true),
            ("su app -c 'cd /srv && docker compose up -d'", true),
            ("# build && it's done\ndocker run app", true),
            ("./app # not docker run", false),
        ] {
            let command = ["sh", "-c", script].map(OsString::from);
            assert_eq!(delegated_service(&command).is_some(), is_delegated, "{script}");
        }
    }
}
