//! Finds the units that could run on two hosts, or could keep their group from moving. It does no I/O.
//!
//! A hazard is a refusal only for a unit that is new to its service. An installed group must keep running, so it gets
//! the same text as a warning.

use std::iter::once;

use crate::tools::failover::group::containers::has_loose_container;
use crate::tools::failover::group::returned_containers::find_uncopied_specifier;
use crate::tools::failover::group::rules::{GroupFacts, Member, guard_name, own_instances};
use crate::tools::failover::systemd::unit_file::UnitFile;

/// What is wrong with a unit, and the remedy.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Hazard {
    #[error(
        "the containers of {0} can outlive it, and then run on two hosts. A container that keeps running must have no \
         restart policy, and its unit must run it in the foreground, have no RemainAfterExit=, and stop it in \
         ExecStopPost=: see keva help 'Docker Compose'. A oneshot may use exec, or run with --rm and without -d"
    )]
    Container(String),
    #[error(
        "a standby cannot expand {specifier} for the ExecStopPost= of {unit}, so it could miss a container; write that \
         value out, or use %n, %N, %p or %i"
    )]
    Specifier { unit: String, specifier: &'static str },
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
        hazards.push(Hazard::Container(unit.clone()));
    }
    if let Some(specifier) =
        find_uncopied_specifier(&member.unit, once(&member.own_file).chain(&member.drop_ins))
    {
        hazards.push(Hazard::Specifier { unit: unit.clone(), specifier });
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
    use crate::tools::failover::group::rules::tests::group;

    fn hazards_of(facts: &GroupFacts) -> Vec<Hazard> {
        facts.members.iter().flat_map(|member| find_hazards(facts, member, false)).collect()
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
