//! The properties of a unit, in the format that `systemctl show` prints for programs.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use crate::common::config::units::parse_duration_ms;
use crate::common::os::control_groups::{has_stuck_process, is_populated};
use crate::tools::failover::systemd::unit_file::UnitFile;

/// The settings and the state of a unit at one moment. See org.freedesktop.systemd1(5) for the names.
#[derive(Clone, Debug)]
pub(in crate::tools) struct Unit {
    properties: BTreeMap<String, String>,
}

impl Unit {
    /// Reads lines of the form `Name=value`. `None` if they have no state: in a chroot, `systemctl` succeeds
    /// without asking systemd.
    pub(in crate::tools) fn parse(output: &str) -> Option<Unit> {
        let mut properties = BTreeMap::<String, String>::new();
        for (name, value) in output.lines().filter_map(|line| line.split_once('=')) {
            // A setting such as `ExecStart=` has a line for each of its commands.
            if name.starts_with("Exec")
                && let Some(commands) = properties.get_mut(name)
            {
                *commands += &format!("\n{value}");
            } else {
                properties.insert(name.to_owned(), value.to_owned());
            }
        }
        if properties.contains_key("ActiveState") { Some(Unit { properties }) } else { None }
    }

    /// The value of a property. It is empty if the unit has no such property.
    pub(in crate::tools) fn text(&self, property: &str) -> &str {
        self.properties.get(property).map_or("", String::as_str)
    }

    /// The words of a property that is a list. `systemctl` quotes a word that has a space or a backslash.
    pub(in crate::tools) fn list(&self, property: &str) -> Vec<String> {
        let mut words = Vec::new();
        let mut word = String::new();
        let mut is_quoted = false;
        let mut characters = self.text(property).chars();
        while let Some(character) = characters.next() {
            match character {
                '"' => is_quoted = !is_quoted,
                '\\' if is_quoted => word.extend(characters.next()),
                ' ' if !is_quoted => words.push(mem::take(&mut word)),
                _ => word.push(character),
            }
        }
        if !word.is_empty() {
            words.push(word);
        }
        words
    }

    /// The value of a property that is a time, such as `1min 30s`. `None` if it is infinite, or a week or more.
    pub(in crate::tools) fn duration(&self, property: &str) -> Option<Duration> {
        let text = self.text(property).replace("min", "m").replace(' ', "");
        parse_duration_ms(&text).ok().map(Duration::from_millis)
    }

    /// The words of each command of a setting such as `ExecStart`, beginning with the path of its program. `systemctl`
    /// prints no quotes here, so the script of a shell is split into words too.
    pub(in crate::tools) fn commands(&self, setting: &str) -> Vec<Vec<&str>> {
        let mut commands = Vec::new();
        for line in self.text(setting).lines() {
            let fields = line.trim_start_matches("{ path=");
            let (program, fields) = fields.split_once(" ; argv[]=").unwrap_or((fields, ""));
            let arguments =
                fields.rsplit_once(" ; ignore_errors=").map_or(fields, |(arguments, _)| arguments);
            let mut words = vec![program];
            words.extend(arguments.split(' ').skip(1));
            commands.push(words);
        }
        commands
    }

    pub(in crate::tools) fn read_own_file(&self) -> UnitFile {
        UnitFile::read(self.text("FragmentPath"))
    }

    /// Reads the unit's drop-ins, in the order in which systemd applies them.
    pub(in crate::tools) fn read_drop_ins(&self) -> Vec<UnitFile> {
        self.list("DropInPaths").iter().map(|path| UnitFile::read(path)).collect()
    }

    /// The unit's full name, which is never an alias.
    pub(in crate::tools) fn name(&self) -> &str {
        self.text("Id")
    }

    pub(in crate::tools) fn is_service(&self) -> bool {
        kind_of(self.name()) == "service"
    }

    /// The directory of a mount unit. `None` for other kinds.
    pub(in crate::tools) fn mount_point(&self) -> Option<&str> {
        if kind_of(self.name()) == "mount" { Some(self.text("Where")) } else { None }
    }

    /// Whether a start, a stop or a reload is queued or under way.
    pub(in crate::tools) fn has_job(&self) -> bool {
        !matches!(self.text("Job"), "" | "0")
    }

    /// Whether the unit has finished its start.
    pub(in crate::tools) fn is_up(&self) -> bool {
        self.text("ActiveState") == "active" && !self.has_job()
    }

    /// Whether the unit is inactive or has failed, and will stay so. In the middle of a restart, it has a job.
    pub(in crate::tools) fn is_down(&self) -> bool {
        matches!(self.text("ActiveState"), "inactive" | "failed") && !self.has_job()
    }

    /// Whether nothing is left of the unit. A service has stopped when its control group is empty, whatever its result.
    ///
    /// systemd's state is not enough. `KillMode=process` leaves workers running. On a hanging disk, a service, `mount` or
    /// `umount` survives SIGKILL, and writes to the disk as soon as that works again.
    pub(in crate::tools) fn has_stopped(&self) -> bool {
        if !self.is_down() {
            return false;
        }
        if self.is_service() {
            return !self.has_processes();
        }
        // Other units may leave harmless processes, such as the SSH connection of a mount.
        !has_stuck_process(self.text("ControlGroup"))
    }

    /// Whether the unit's control group has a process. systemd counts them only if the kernel offers it the controller
    /// `pids`, so this also asks the kernel.
    fn has_processes(&self) -> bool {
        self.text("TasksCurrent").parse::<u32>().is_ok_and(|tasks| tasks > 0)
            || is_populated(self.text("ControlGroup"))
    }
}

/// The suffix of a unit's full name, such as `service` or `mount`.
pub(in crate::tools) fn kind_of(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(_, kind)| kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_or_a_reload_is_neither_up_nor_down() {
        for (state, job, is_up, is_down) in [
            ("active", "", true, false),
            ("active", "7", false, false),
            ("reloading", "", false, false),
            ("activating", "7", false, false),
            ("deactivating", "", false, false),
            ("inactive", "7", false, false),
            ("inactive", "", false, true),
            ("failed", "0", false, true),
        ] {
            let unit = Unit::parse(&format!("ActiveState={state}\nJob={job}")).expect("it has a state");
            assert_eq!((unit.is_up(), unit.is_down()), (is_up, is_down), "{unit:?}");
        }
        assert!(Unit::parse("").is_none());
    }

    #[test]
    fn a_command_begins_with_the_path_of_its_program() {
        let command = "ExecStart={ path=/my bin/sh ; argv[]=sh -c a ; b ; ignore_errors=no ; pid=0 }";
        let unit = Unit::parse(&format!("ActiveState=active\n{command}\n{command}")).expect("it has a state");
        assert_eq!(unit.commands("ExecStart"), [["/my bin/sh", "-c", "a", ";", "b"]; 2]);
    }

    #[test]
    fn a_time_may_have_several_units() {
        for (text, millis) in
            [("1min 30s", Some(90_000)), ("1h", Some(3_600_000)), ("500ms", Some(500)), ("infinity", None)]
        {
            let unit = Unit::parse(&format!("ActiveState=active\nTime={text}")).expect("it has a state");
            assert_eq!(unit.duration("Time"), millis.map(Duration::from_millis), "{text}");
        }
    }

    #[test]
    fn a_list_may_have_quoted_words() {
        let list = r#"-.mount "a\\x2db.mount" c\x2dd.mount "/e f""#;
        let unit = Unit::parse(&format!("ActiveState=active\nAfter={list}")).expect("it has a state");
        assert_eq!(unit.list("After"), ["-.mount", r"a\x2db.mount", r"c\x2dd.mount", "/e f"]);
        assert!(unit.list("Before").is_empty());
    }
}
