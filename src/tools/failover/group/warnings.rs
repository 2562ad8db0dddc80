//! Describes what a group may have, but is often a mistake. It does no I/O.

use std::path::Path;

use crate::tools::failover::group::rules::{GroupFacts, Member, has_timer, is_helper, own_instances};
use crate::tools::failover::systemd::unit::{Unit, kind_of};

impl GroupFacts {
    /// Describes what is allowed, but often a mistake.
    pub(super) fn warnings(&self, has_check: bool) -> Vec<String> {
        let mut warnings = Vec::new();
        for Member { unit, .. } in &self.members {
            self.add_warnings(unit, has_check, &mut warnings);
        }
        if let Some(mount_point) = self.members.last().and_then(|member| member.unit.mount_point())
            && self.members.iter().any(|member| member.unit.is_service() && !is_helper(&member.unit))
        {
            warnings.push(format!("{mount_point} is mounted last; list it before the services that use it"));
        }
        warnings
    }

    fn add_warnings(&self, unit: &Unit, has_check: bool, warnings: &mut Vec<String>) {
        let name = unit.name();
        for trigger in unit.list("TriggeredBy") {
            if kind_of(&trigger) == "timer" && !self.lists(&trigger) {
                warnings.push(format!(
                    "{trigger} cannot start {name} on a standby; disable the timer, or list it"
                ));
            }
        }
        for triggered in unit.list("Triggers") {
            if self.lists(&triggered) {
                continue;
            }
            let remedy = if kind_of(name) == "timer" {
                "disable the timer, and run the job with keva once"
            } else {
                "list it too"
            };
            warnings.push(format!("{name} starts {triggered}, which a move does not stop; {remedy}"));
        }
        if unit.text("RemainAfterExit") == "yes" && !is_helper(unit) && own_instances(unit).is_empty() {
            if has_timer(unit) {
                warnings.push(format!(
                    "{name} stays active, so its timer cannot start it again; run a job with keva once"
                ));
            } else if !has_check && unit.text("Type") != "forking" {
                warnings.push(format!(
                    "{name} stays active after a crash; add a --check, or list the unit that runs the server"
                ));
            }
        }
        for other in [unit.list("RequiredBy"), unit.list("BoundBy")].concat() {
            if unit.is_service() && kind_of(&other) == "service" && !self.lists(&other) {
                warnings
                    .push(format!("{other} needs {name}, but has no guard and does not move; list it too"));
            }
        }
        warnings.extend(describe_survivors(unit));
    }
}

/// Describes what a unit starts outside its control group, where Keva cannot see it: containers, or a login session.
fn describe_survivors(unit: &Unit) -> Option<String> {
    let name = unit.name();
    let commands = unit.commands("ExecStart");
    if commands.iter().any(|words| Path::new(words[0]).ends_with("dockerd")) {
        return Some(format!(
            "the containers of {name} can outlive it, and then run on two hosts; let Docker run on all hosts, and list \
             a unit for the containers instead: see keva help 'Docker Compose'"
        ));
    }
    if commands.iter().flatten().any(|word| Path::new(word).ends_with("su")) {
        return Some(format!(
            "what {name} starts with su can outlive it; remove su, and give the unit User="
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use crate::tools::failover::group::rules::tests::{APP, MOUNT, group, service};

    #[test]
    fn what_outlives_a_unit_gets_the_remedy_that_reaches_it() {
        for (command, properties, advice) in [
            ("/usr/sbin/dockerd -H fd://", "KillMode=process", "list a unit for the containers"),
            ("/bin/su - app -c server", "KillMode=process", "give the unit User="),
            ("/bin/sh -c exec su app", "", "give the unit User="),
        ] {
            let warning = super::describe_survivors(&service(&[command], properties));
            assert!(warning.is_some_and(|text| text.contains(advice)), "{command}");
        }
    }

    #[test]
    fn likely_mistakes_get_one_warning_each() {
        assert!(group(&[MOUNT, APP]).warnings(false).is_empty());
        let checked = group(&["Id=a.service RemainAfterExit=yes"]);
        assert!(checked.warnings(true).is_empty());
        let init_script = group(&["Id=a.service Type=forking RemainAfterExit=yes KillMode=process"]);
        assert!(init_script.warnings(false).is_empty());
        for (units, advice) in [
            (&[APP, MOUNT][..], "list it before"),
            (&["Id=a.service TriggeredBy=a.timer"], "disable the timer"),
            (&["Id=a.socket Triggers=a.service"], "list it too"),
            (&["Id=a.timer Triggers=a.service"], "keva once"),
            (
                &["Id=a.timer", "Id=a.service TriggeredBy=a.timer RemainAfterExit=yes"],
                "cannot start it again",
            ),
            (&["Id=a.service RemainAfterExit=yes ConsistsOf=b.service"], "add a --check"),
            (&["Id=a.service RemainAfterExit=yes"], "add a --check"),
            (&["Id=a.service RequiredBy=b.service"], "b.service needs a.service"),
        ] {
            let warnings = group(units).warnings(false);
            assert!(matches!(&warnings[..], [warning] if warning.contains(advice)), "{warnings:?}");
        }
    }
}
