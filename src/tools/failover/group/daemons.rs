//! Notices the death of a daemon whose unit stays active.
//!
//! The unit of an init script has `Type=forking` and `RemainAfterExit=yes`. When its daemon dies, only its substate
//! changes, from `running` to `exited`. Units of other types make that change even when they are healthy. An init script
//! without a daemon is never `running`.

use std::collections::BTreeMap;

use rustix::process::{Pid, test_kill_process};

use crate::common::os::control_groups::is_populated;
use crate::tools::failover::systemd::unit::Unit;

/// The daemons of the forking services that were seen running, by the names of their units.
#[derive(Default)]
pub(super) struct Daemons(BTreeMap<String, Daemon>);

/// Where the kernel shows a daemon.
struct Daemon {
    control_group: String,
    /// `None` if systemd does not know the main process.
    main_process: Option<Pid>,
}

impl Daemons {
    /// Remembers the daemon of a unit, if one runs.
    pub(super) fn observe(&mut self, unit: &Unit) {
        if unit.text("Type") == "forking"
            && unit.text("RemainAfterExit") == "yes"
            && unit.text("SubState") == "running"
        {
            let daemon = Daemon {
                control_group: unit.text("ControlGroup").to_owned(),
                main_process: unit.text("MainPID").parse().ok().and_then(Pid::from_raw),
            };
            self.0.insert(unit.name().to_owned(), daemon);
        }
    }

    /// Whether the unit had a daemon, and has none now.
    pub(super) fn has_died(&self, unit: &Unit) -> bool {
        self.0.contains_key(unit.name()) && unit.is_up() && unit.text("SubState") == "exited"
    }

    /// Whether the kernel still shows each daemon. This only saves questions to systemd, which cost far more.
    pub(super) fn seem_to_run(&self) -> bool {
        self.0.values().all(Daemon::seems_to_run)
    }
}

impl Daemon {
    fn seems_to_run(&self) -> bool {
        match self.main_process {
            Some(pid) => test_kill_process(pid).is_ok(),
            None => is_populated(&self.control_group),
        }
    }
}
