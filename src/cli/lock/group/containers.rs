//! Judges the units that run containers. It does no I/O.
//!
//! A container belongs to its engine, and not to the unit that has started it. So systemd cannot stop it, and the engine
//! may start it at boot. A command line shows only some of those cases: a restart policy may be in a file, or in a
//! container that already exists. So each such unit gets the same advice, and is refused only if its line shows one.

use crate::cli::mistakes::delegated::{CONTAINER_STARTS, is_container_client};
use crate::cli::systemd::unit::Unit;

/// The subcommands that use a running container. The words after them are no subcommands, even if one is `start`.
const CONTAINER_VISITS: [&str; 2] = ["exec", "logs"];
/// The short options of `run` that take no value, in Docker and in Compose.
const RUN_SWITCHES: &str = "diqtPT";

/// What the `ExecStart=` of a unit shows about its containers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Containers {
    /// The unit calls no container client.
    Unused,
    /// The containers end with the unit, unless they have a restart policy that the unit does not show.
    Supervised,
    /// A container can run while the unit does not.
    Loose,
}

pub(super) fn judge_containers(unit: &Unit) -> Containers {
    let mut verdict = Containers::Unused;
    for command in unit.start_commands() {
        let is_direct = is_container_client(command[0]);
        // A shell may call the client several times.
        let script = command.join(" ").replace("&&", ";").replace("||", ";");
        for arguments in script.split(';').filter_map(client_arguments) {
            if is_loose(unit, &arguments, is_direct) {
                return Containers::Loose;
            }
            verdict = Containers::Supervised;
        }
    }
    verdict
}

/// Whether a call of a container client can leave something running. `is_direct`: no shell or `env` comes before it.
fn is_loose(unit: &Unit, arguments: &[&str], is_direct: bool) -> bool {
    let is_oneshot = unit.text("Type") == "oneshot";
    let stays_active = unit.text("RemainAfterExit") == "yes";
    let is_stopped = !unit.text("ExecStopPost").is_empty();
    let has_policy = arguments.windows(2).any(|pair| pair[0] == "--restart" && pair[1] != "no");
    let runs_to_its_end = arguments.contains(&"--rm") && !arguments.iter().any(|word| is_detach_option(word));

    match subcommand(arguments) {
        Some("logs") => false,
        // In a shell, it may be only a step before the server.
        None | Some("exec") => is_direct && !is_oneshot && !is_stopped,
        Some("run") if is_oneshot && runs_to_its_end => false,
        Some(_) => has_policy || stays_active || !is_stopped,
    }
}

/// The first argument that starts or visits a container.
fn subcommand<'a>(arguments: &[&'a str]) -> Option<&'a str> {
    let mut follows_option = false;
    for word in arguments {
        // A project or a profile may be named `logs`.
        if CONTAINER_STARTS.contains(word) || (CONTAINER_VISITS.contains(word) && !follows_option) {
            return Some(word);
        }
        follows_option = word.starts_with('-');
    }
    None
}

/// Whether a word is `--detach`, or `-d` alone or together with other switches, as in `-itd`.
fn is_detach_option(word: &str) -> bool {
    let Some(letters) = word.strip_prefix('-') else { return false };
    let are_switches = letters.chars().all(|letter| RUN_SWITCHES.contains(letter));
    word == "--detach" || (are_switches && letters.contains('d'))
}

/// The words after the container client, if this step of a script has one. `sudo` or `env` may come before it.
fn client_arguments(step: &str) -> Option<Vec<&str>> {
    let mut words = step.split([' ', '=']).filter(|word| !word.is_empty()).peekable();
    let mut previous = "";
    while let Some(word) = words.next() {
        // A directory, a user or the last argument of another program may have such a name too.
        if is_container_client(word) && !matches!(previous, "cd" | "-u") && words.peek().is_some() {
            return Some(words.collect());
        }
        previous = word;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::Containers::{Loose, Supervised, Unused};
    use super::*;
    use crate::cli::lock::group::rules::tests::service;

    const ONESHOT: &str = "Type=oneshot RemainAfterExit=yes";
    const STOPPED: &str = "ExecStopPost=stop";

    #[track_caller]
    fn assert_verdicts(cases: &[(&str, &str, Containers)]) {
        for (command, properties, verdict) in cases {
            assert_eq!(
                judge_containers(&service(&[command], properties)),
                *verdict,
                "{command}, {properties}"
            );
        }
    }

    #[test]
    fn a_container_that_outlives_its_unit_is_loose() {
        assert_verdicts(&[
            ("/usr/bin/docker-compose up -d", "RemainAfterExit=yes ExecStopPost=down", Loose),
            ("/bin/sh -c cd /srv && docker start web", ONESHOT, Loose),
            ("/usr/bin/docker run --restart=always web", STOPPED, Loose),
            ("/usr/bin/env podman run web", "", Loose),
            ("/usr/bin/docker start -a db", "", Loose),
            ("/usr/bin/docker exec app worker", "", Loose),
            ("/usr/bin/docker attach db", "", Loose),
        ]);
        let start = "/usr/bin/docker compose up -d";
        for steps in [["/bin/echo starting", start], [start, "/bin/echo done"]] {
            assert_eq!(judge_containers(&service(&steps, ONESHOT)), Loose, "{steps:?}");
        }
    }

    #[test]
    fn a_container_that_its_unit_stops_is_supervised() {
        assert_verdicts(&[
            ("/usr/bin/docker compose -p stack up --abort-on-container-exit", STOPPED, Supervised),
            ("/usr/bin/docker run --restart no web", STOPPED, Supervised),
            ("/usr/bin/podman run --replace --rm -d --sdnotify=conmon web", STOPPED, Supervised),
            ("/usr/bin/docker exec app worker", STOPPED, Supervised),
        ]);
    }

    #[test]
    fn a_step_that_leaves_no_container_needs_no_stop() {
        assert_verdicts(&[
            ("/usr/bin/docker run --rm app migrate", ONESHOT, Supervised),
            ("/usr/bin/docker run --rm -v/data:/data migrate -database db up", ONESHOT, Supervised),
            ("/usr/bin/docker exec db pg_ctl start", ONESHOT, Supervised),
            ("/usr/bin/docker network create web", ONESHOT, Supervised),
            ("/usr/bin/docker logs -f up", "", Supervised),
            ("/bin/sh -c docker exec db ready && server", "", Supervised),
            ("/usr/bin/docker run --rm -itd app", ONESHOT, Loose),
            ("/usr/bin/docker run --rm --detach=true app", ONESHOT, Loose),
            ("/usr/bin/docker run app migrate", ONESHOT, Loose),
            ("/usr/bin/docker run --rm app", "", Loose),
            ("/bin/sh -c docker run --rm app migrate; docker compose up -d", ONESHOT, Loose),
            ("/bin/sh -c docker exec db ready && sudo docker compose up -d", ONESHOT, Loose),
        ]);
    }

    #[test]
    fn the_value_of_an_option_hides_nothing() {
        assert_verdicts(&[
            ("/usr/bin/docker run -v /usr/bin/docker:/usr/bin/docker --restart always ci", STOPPED, Loose),
            ("/usr/bin/docker run --rm -v /srv/app:/docker -d app", ONESHOT, Loose),
            ("/usr/bin/docker compose -p logs up -d", ONESHOT, Loose),
            ("/usr/bin/docker compose --profile=logs up", "", Loose),
        ]);
    }

    #[test]
    fn a_directory_a_user_or_an_argument_is_no_client() {
        assert_verdicts(&[
            ("/bin/sh -c cd /opt/docker && ./app start", "", Unused),
            ("/usr/bin/sudo -u docker app run", "", Unused),
            ("/usr/bin/wg-quick up docker", ONESHOT, Unused),
        ]);
    }
}
