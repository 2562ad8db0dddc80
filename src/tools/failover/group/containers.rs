//! Judges the units that run containers. It does no I/O.
//!
//! A container belongs to its engine, and not to the unit that has started it. So it is outside the unit's control group,
//! and only the unit's `ExecStopPost=` stops it in every case.
//!
//! The manual's unit for Docker Compose follows from that, and from how Compose behaves:
//!
//! - `ExecStart=` calls the plugin itself. Before Docker 25, `docker compose` does not pass a stop on.
//! - With `KillMode=mixed` and no `ExecStop=`, Compose gets one signal, and gives each container its
//!   `stop_grace_period`. A second signal makes it kill them. On a busy host, it rarely counts one signal
//!   twice, and then logs `Killing`.
//! - A container that is still starting is killed at a stop, with Compose 2.26 only after 90 seconds.
//! - With `Requires=docker.service`, a crash of Docker can block the service.
//! - A restart policy starts the containers on a standby after a power cut. Only new containers lose it.
//! - Compose does not notice the exit of a container with `attach: false`.
//! - Without `--abort-on-container-exit`, a crashed container stays down, and only a `--check` notices that.
//! - Without `:nocopy`, creating a container can fail on a standby if its volume is on the group's disk.

use crate::tools::failover::systemd::unit::Unit;
use crate::tools::mistakes::delegated::{ClientCall, is_container_client};

/// The short options of `run` that take no value, in Docker and in Compose.
const RUN_SWITCHES: &str = "diqtPT";

/// Whether a unit calls a container client, to start or to stop.
pub(super) fn calls_container_client(unit: &Unit) -> bool {
    let commands = [unit.commands("ExecStart"), unit.commands("ExecStopPost")].concat();
    commands.iter().any(|command| !ClientCall::find_all(command).is_empty())
}

/// Whether the `ExecStart=` of a unit shows that a container can run while the unit does not.
pub(super) fn has_loose_container(unit: &Unit) -> bool {
    for command in unit.commands("ExecStart") {
        let is_direct = is_container_client(command[0]);
        if ClientCall::find_all(&command).iter().any(|call| is_loose(unit, call, is_direct)) {
            return true;
        }
    }
    false
}

/// Whether a call of a container client can leave something running. `is_direct`: no shell or `env` comes before it.
fn is_loose(unit: &Unit, call: &ClientCall, is_direct: bool) -> bool {
    let arguments = &call.arguments;
    let is_oneshot = unit.text("Type") == "oneshot";
    let stays_active = unit.text("RemainAfterExit") == "yes";
    let is_stopped = !unit.text("ExecStopPost").is_empty();
    let has_policy = arguments.windows(2).any(|pair| pair[0] == "--restart" && pair[1] != "no");
    let is_removed = arguments.iter().any(|word| word == "--rm");
    let is_detached = arguments.iter().any(|word| is_detach_option(word));

    match call.subcommand() {
        Some("logs") => false,
        // In a shell, it may be only a step before the server.
        None | Some("exec") => is_direct && !is_oneshot && !is_stopped,
        Some("run") if is_oneshot && is_removed && !is_detached => false,
        Some(_) => has_policy || stays_active || !is_stopped,
    }
}

/// Whether a word is `--detach`, or has `-d` among its short options. The last of those may take a value, as in `-itdp`
/// or `-dp80:80`.
fn is_detach_option(word: &str) -> bool {
    let Some(letters) = word.strip_prefix('-') else { return false };
    let rest = letters.trim_start_matches(|letter| RUN_SWITCHES.contains(letter));
    let switches = &letters[..letters.len() - rest.len()];
    // The program in the container may have long options with one dash, such as `-database`.
    let is_long = rest.len() > 1 && rest.chars().all(|letter| letter.is_ascii_lowercase() || letter == '-');
    word == "--detach" || (switches.contains('d') && !is_long)
}

#[cfg(test)]
mod tests {
    use self::Containers::{Loose, Supervised, Unused};
    use super::*;
    use crate::tools::failover::group::rules::tests::service;

    const ONESHOT: &str = "Type=oneshot RemainAfterExit=yes";
    const STOPPED: &str = "ExecStopPost=stop";

    #[derive(PartialEq, Eq, Debug)]
    enum Containers {
        Unused,
        Supervised,
        Loose,
    }

    fn judge_containers(unit: &Unit) -> Containers {
        if has_loose_container(unit) {
            Loose
        } else if calls_container_client(unit) {
            Supervised
        } else {
            Unused
        }
    }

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
    fn combined_options_can_detach() {
        for options in ["-dp 80:80", "-dp80:80", "-dv /a:/a", "-dv/a:/a", "-ditp 80:80", "-tde A=b", "-dP"] {
            assert_verdicts(&[(&format!("/usr/bin/docker run --rm {options} app"), ONESHOT, Loose)]);
        }
        for options in ["-itp 80:80", "-udaemon", "-w/data"] {
            assert_verdicts(&[(&format!("/usr/bin/docker run --rm {options} app"), ONESHOT, Supervised)]);
        }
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
