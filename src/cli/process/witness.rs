//! Finds out whether the user's command has received a signal too, so that it does not get a second one.
//!
//! The system does not tell a process whom else the sender has signalled. So a *witness* runs beside the command: an
//! idle shell that reports the signals that it gets.
//!
//! | sender | the witness in its own process group | the one in the terminal's job |
//! |---|---|---|
//! | `kill PID`, `pkill keva`, `docker stop`, systemd with `KillMode=mixed`, an outer `keva` | no | no |
//! | Ctrl-C, `kill %1`, a terminal that closes | no | yes |
//! | systemd by default, a shutdown | yes | yes |
//!
//! Without `/bin/sh` there is no witness, so a unit needs `KillMode=mixed` to avoid a second signal.

use std::collections::BTreeMap;
use std::time::Duration;

use rustix::process::Signal;

use crate::cli::process::boot_time::BootTime;
use crate::cli::process::helper_shell::{ANSWER_TIMEOUT, HelperShell, ProcessGroup};
use crate::os::processes::has_process_list;
use crate::os::records::Mark;

/// How long a sender may need to get from this process to the witness.
pub(super) const SENDER_DELAY: Duration = Duration::from_millis(100);
/// An outer `keva` sends this to the witnesses of an inner one. Any report ends the wait for the sender.
pub(super) const NO_FURTHER_SIGNAL: Signal = Signal::USR1;
/// An older report belongs to a signal that this process did not get.
const REPORT_AGE_MAX: Duration = Duration::from_secs(1);

const SCRIPT: &str = include_str!("witness.sh");

/// The processes that a sender has signalled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reach {
    ThisProcess,
    /// Its process group in a terminal.
    Job,
    /// All in its control group.
    All,
}

/// The witnesses of one command.
#[derive(Debug, Default)]
pub(super) struct Witnesses {
    /// The widest reach comes first.
    all: Vec<Witness>,
}

#[derive(Debug)]
struct Witness {
    shell: HelperShell,
    /// What a report of this witness proves.
    reach: Reach,
    /// By the number of the signal.
    reported_at: BTreeMap<i32, BootTime>,
    open_questions: usize,
}

impl Witnesses {
    pub(super) fn start(has_terminal: bool) -> Witnesses {
        // Without a list, they could not be told from the command's children.
        if !has_process_list() {
            return Witnesses::default();
        }

        let mut all = Vec::new();
        all.extend(Witness::start(Reach::All, ProcessGroup::Own));
        if has_terminal {
            all.extend(Witness::start(Reach::Job, ProcessGroup::Inherited));
        }
        Witnesses { all }
    }

    /// Ends the shells, and waits for them at most until `deadline`.
    pub(super) fn end(&mut self, deadline: BootTime) {
        for witness in &mut self.all {
            witness.shell.exit_by = deadline;
        }
        self.all.clear();
    }

    /// Reads the reports that have arrived, so that their age is known.
    pub(super) fn poll(&mut self) {
        for witness in &mut self.all {
            while witness.read(BootTime::now()) {}
        }
    }

    /// Waits up to `delay` for a sender, and then for the reports of all signals so far. All that takes at most
    /// `time_left`. Returns whether there is a report.
    pub(super) fn collect(&mut self, delay: Duration, time_left: Duration) -> bool {
        let now = BootTime::now();
        for witness in &mut self.all {
            witness.reported_at.retain(|_, time| now.since(*time) < REPORT_AGE_MAX);
            while witness.reported_at.is_empty() && witness.read(now + delay.min(time_left)) {}

            // The shell handles a pending signal before it answers.
            witness.shell.send_line("");
            witness.open_questions += 1;
            while witness.open_questions > 0 && witness.read(now + ANSWER_TIMEOUT.min(time_left)) {}
        }
        self.all.iter().any(|witness| !witness.reported_at.is_empty())
    }

    /// Uses up the collected reports of a signal that this process has received. `None`: there are none, and
    /// a witness is missing.
    pub(super) fn take_reach(&mut self, signal: Signal) -> Option<Reach> {
        let mut reach = None;
        if !self.all.is_empty() && !self.all.iter().any(|witness| witness.shell.has_exited()) {
            reach = Some(Reach::ThisProcess);
        }
        for witness in self.all.iter_mut().rev() {
            if witness.reported_at.remove(&signal.as_raw()).is_some() {
                reach = Some(witness.reach);
            }
        }
        reach
    }
}

impl Witness {
    fn start(reach: Reach, group: ProcessGroup) -> Option<Witness> {
        let shell = HelperShell::start("signal-witness", SCRIPT, group, Mark::Inherited, None).ok()?;
        Some(Witness { shell, reach, reported_at: BTreeMap::new(), open_questions: 0 })
    }

    /// Returns whether an event has come by the deadline.
    fn read(&mut self, deadline: BootTime) -> bool {
        let Some(event) = self.shell.read(deadline) else { return false };
        if event == 0 {
            self.open_questions = self.open_questions.saturating_sub(1);
        } else {
            self.reported_at.insert(i32::from(event), BootTime::now());
        }
        true
    }
}
