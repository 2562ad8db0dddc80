//! Finds the units that could run on two hosts, or could keep their group from moving. It does no I/O.
//!
//! A hazard is a refusal only for a unit that is new to its service. An installed group must keep running, so it gets
//! the same text as a warning.

use crate::cli::lock::group::rules::{GroupFacts, Member, guard_name, own_instances};
use crate::cli::mistakes::delegated::{CONTAINER_STARTS, is_container_client};
use crate::cli::systemd::unit::Unit;
use crate::cli::systemd::unit_file::UnitFile;

/// What is wrong with a unit, and the remedy.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Hazard {
    #[error(
        "the containers of {0} can run on a standby, as after a power cut; run them in the foreground, without \
         RemainAfterExit= or a restart policy, and remove them in ExecStopPost=: see keva help 'Docker Compose'"
    )]
    LooseContainer(String),
    #[error(
        "'{path}' gives {unit} KillMode=none, so it can still run when the next host starts it; remove that line"
    )]
    NeverKilled { unit: String, path: String },
    #[error("{unit} starts {instance}, which could then run on a standby; list {instance} instead, or too")]
    UnlistedInstance { unit: String, instance: String },
    #[error(
        "'{path}' removes the conditions of {unit}, so that unit could start on a standby; rename the file to \
         10-{file_name}, and run systemctl daemon-reload"
    )]
    EmptiedConditions { unit: String, path: String, file_name: String },
    #[error(
        "'{path}' restarts {unit} after each crash, so the service would never move; remove Restart= there, or add \
         a --check"
    )]
    Restart { unit: String, path: String },
}

/// The hazards of one member of a group.
pub(super) fn find_hazards(group: &GroupFacts, member: &Member, has_check: bool) -> Vec<Hazard> {
    let unit = member.unit.name().to_owned();
    let mut hazards = Vec::new();
    if has_loose_container(&member.unit) {
        hazards.push(Hazard::LooseContainer(unit.clone()));
    }
    if let Some(instance) = own_instances(&member.unit).into_iter().find(|name| !group.lists(name)) {
        hazards.push(Hazard::UnlistedInstance { unit: unit.clone(), instance });
    }

    // systemd applies drop-ins in the order of their names, whatever their directories.
    let guard = guard_name(&group.service);
    let later: Vec<&UnitFile> = member.drop_ins.iter().filter(|file| file_name(file) > guard).collect();
    if let Some(file) = later.iter().find(|file| empties_conditions(file)) {
        hazards.push(Hazard::EmptiedConditions {
            unit: unit.clone(),
            path: file.path.clone(),
            file_name: file_name(file),
        });
    }
    if let Some((path, "none")) = last_setting(&later, "KillMode")
        && member.unit.is_service()
    {
        hazards.push(Hazard::NeverKilled { unit: unit.clone(), path });
    }
    if let Some((path, policy)) = last_setting(&later, "Restart")
        && policy != "no"
        && !has_check
    {
        hazards.push(Hazard::Restart { unit, path });
    }
    hazards
}

/// The path of the last file that has a setting, and the value there.
fn last_setting<'a>(files: &[&'a UnitFile], setting: &'a str) -> Option<(String, &'a str)> {
    files.iter().rev().find_map(|file| Some((file.path.clone(), file.values(setting).next_back()?)))
}

/// Whether a unit starts a container that it does not watch, does not remove, or that its engine starts at boot.
fn has_loose_container(unit: &Unit) -> bool {
    let is_supervised = unit.text("RemainAfterExit") != "yes" && !unit.text("ExecStopPost").is_empty();
    for command in unit.start_commands() {
        let words = container_arguments(&command);
        let has_policy = words.windows(2).any(|pair| pair[0] == "--restart" && pair[1] != "no");
        if words.iter().any(|word| CONTAINER_STARTS.contains(word)) && (has_policy || !is_supervised) {
            return true;
        }
    }
    false
}

/// The words of a command from its first container client on. A shell or `env` may come before that.
fn container_arguments<'a>(command: &[&'a str]) -> Vec<&'a str> {
    let words: Vec<&str> = command.iter().flat_map(|word| word.split(['=', ';'])).collect();
    let mut previous = "";
    for (position, word) in words.iter().enumerate() {
        // A directory or a user may have such a name too.
        if is_container_client(word) && !matches!(previous, "cd" | "-u") {
            return words[position..].to_vec();
        }
        previous = word;
    }
    Vec::new()
}

fn file_name(file: &UnitFile) -> String {
    file.path.rsplit('/').next().unwrap_or_default().to_owned()
}

/// An empty value for any condition removes all conditions: see systemd.unit(5).
fn empties_conditions(file: &UnitFile) -> bool {
    file.settings().any(|(name, value)| name.starts_with("Condition") && value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::lock::group::rules::tests::group;

    fn hazards_of(facts: &GroupFacts) -> Vec<Hazard> {
        facts.members.iter().flat_map(|member| find_hazards(facts, member, false)).collect()
    }

    #[test]
    fn a_container_must_end_with_its_unit() {
        let oneshot = "RemainAfterExit=yes\nExecStopPost=down";
        for (commands, properties, is_loose) in [
            (&["/usr/bin/docker-compose up -d"][..], oneshot, true),
            (&["/usr/bin/docker compose up -d", "/bin/echo done"], oneshot, true),
            (&["/bin/sh -c cd /srv && docker start web"], oneshot, true),
            (&["/usr/bin/env podman run web"], "", true),
            (&["/usr/bin/docker run --restart=always web"], "ExecStopPost=rm", true),
            (&["/usr/bin/docker run --restart no web"], "ExecStopPost=rm", false),
            (&["/usr/bin/docker compose up"], "ExecStopPost=down", false),
            (&["/usr/bin/docker network create web"], oneshot, false),
            (&["/bin/sh -c cd /opt/docker && ./app start"], "", false),
            (&["/usr/bin/wg-quick up docker"], oneshot, false),
        ] {
            let mut text = format!("Id=a.service\nActiveState=active\n{properties}");
            for command in commands {
                let program = command.split(' ').next().unwrap_or_default();
                text += &format!(
                    "\nExecStart={{ path={program} ; argv[]={command} ; ignore_errors=no ; pid=0 }}"
                );
            }
            let unit = Unit::parse(&text).expect("it has a state");
            assert_eq!(has_loose_container(&unit), is_loose, "{commands:?}");
        }
    }

    #[test]
    fn a_unit_stands_only_for_instances_of_its_own_name() {
        for property in ["Wants", "Requires", "ConsistsOf"] {
            let mail = format!("Id=mail.service {property}=mail@main.service");
            assert!(
                matches!(hazards_of(&group(&[&mail]))[..], [Hazard::UnlistedInstance { .. }]),
                "{property}"
            );
            assert_eq!(hazards_of(&group(&["Id=mail@main.service", &mail])), []);
        }
        assert_eq!(hazards_of(&group(&["Id=nfs-server.service ConsistsOf=rpc-svcgssd.service"])), []);
        assert_eq!(hazards_of(&group(&["Id=mail.service Wants=mailman@main.service"])), []);
    }

    #[test]
    fn only_a_drop_in_after_the_guard_can_defeat_it() {
        for (drop_ins, has_check, count) in [
            (&[("/a/override.conf", "Restart=always")][..], false, 1),
            (&[("/a/override.conf", "Restart=always")], true, 0),
            (&[("/z/10-own.conf", "Restart=always\nConditionHost=")], false, 0),
            (&[("/a/override.conf", "Restart=always"), ("/a/z.conf", "Restart=no")], false, 0),
            (&[("/a/override.conf", "KillMode=none")], true, 1),
            (&[("/a/10-own.conf", "KillMode=none"), ("/a/override.conf", "KillMode=process")], false, 0),
            (&[("/a/override.conf", "ConditionHost=")], true, 1),
            (&[("/a/override.conf", "ConditionHost=a")], false, 0),
        ] {
            let mut facts = group(&["Id=a.service"]);
            facts.members[0].drop_ins =
                drop_ins.iter().map(|(path, text)| UnitFile::parse(path, text)).collect();
            assert_eq!(find_hazards(&facts, &facts.members[0], has_check).len(), count, "{drop_ins:?}");
        }
    }
}
