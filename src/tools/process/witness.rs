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

use crate::common::os::processes::has_process_list;
use crate::common::os::records::Mark;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::helper_shell::{ANSWER_TIMEOUT, HelperShell, ProcessGroup};

/// How much later than this process a witness shell may get a signal, because a sender signals processes one by one.
pub(super) const SENDER_DELAY: Duration = Duration::from_millis(100);
/// The signal with which an outer `keva` tells the witness shells of a nested one that no signal for them will follow.
/// They report it, and any report ends the nested `keva`'s wait of `SENDER_DELAY`.
pub(super) const NO_FURTHER_SIGNAL: Signal = Signal::USR1;
/// How long a witness shell's report of a signal is valid. An older one belongs to a signal that this process did not
/// get.
const REPORT_AGE_MAX: Duration = Duration::from_secs(1);

const SCRIPT: &str = include_str!("witness.sh");

/// The processes that a sender has signalled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reach {
    ThisProcess,
    /// The process group of this process in a terminal, as with Ctrl-C.
    Job,
    /// All processes in the control group of this process, as when systemd stops a unit.
    All,
}

/// The idle shells that run beside one command, and show whether a signal went to other processes too.
#[derive(Debug, Default)]
pub(super) struct Witnesses {
    /// The witnesses, with the widest `Reach` first.
    all: Vec<Witness>,
}

/// An idle shell that reports each signal that it gets.
#[derive(Debug)]
struct Witness {
    shell: HelperShell,
    /// The processes that must have got a signal if this witness has got it.
    reach: Reach,
    /// When each signal was last reported, by the signal's number.
    reported_at: BTreeMap<i32, BootTime>,
    open_questions: usize,
}

impl Witnesses {
    pub(super) fn start(has_terminal: bool) -> Witnesses {
        let mut witnesses = Witnesses::default();
        witnesses.all.extend(Witness::start(Reach::All, ProcessGroup::Own));
        if has_terminal {
            witnesses.all.extend(Witness::start(Reach::Job, ProcessGroup::Inherited));
        }

        // Without a list of processes, the witnesses could not be told from the command's children. This is asked last,
        // because it may wait for `ps`, and the command already runs.
        if !has_process_list() {
            witnesses.end(BootTime::now());
        }
        witnesses
    }

    /// Ends the shells, and waits for them at most until `deadline`.
    pub(super) fn end(&mut self, deadline: BootTime) {
        for witness in &mut self.all {
            witness.shell.exit_by = deadline;
        }
        self.all.clear();
    }

    /// Reads the signals that the witnesses have reported, and notes the time, so that old reports can be ignored
    /// later.
    pub(super) fn poll(&mut self) {
        for witness in &mut self.all {
            while witness.read(BootTime::now()) {}
        }
    }

    /// Waits up to `delay` for the witness shells to report a signal, then asks each for signals that it has not
    /// reported yet. Takes at most `time_left` in total. Returns whether any has recently reported a signal.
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

    /// Returns which processes got `signal` together with this one, and consumes the reports of it. `None` if that is
    /// unknown, because there is no report and a witness is missing.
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

    /// Reads one event from the shell: a signal, or the answer to a probe. Returns `false` if none has come by the
    /// deadline.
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
