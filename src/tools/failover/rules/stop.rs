//! When the stop command of a lock (`--stop`) runs, and when the lock may be released.
//!
//! A main command such as `docker run` only asks a daemon to start the service. While one of its processes lives, the
//! service could still start after the stop command has succeeded. So the lock is released only after a run of the stop
//! command that began when all those processes had exited.

use std::time::Duration;

use crate::client::host::BootTime;

/// The pause between two runs of the stop command.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What the caller of `StopSchedule::next_step` must do now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StopStep {
    /// Start the stop command, and report its end with [`StopSchedule::on_end`].
    Start,
    /// Kill the stop command, and report that as a failure.
    Kill,
    /// Wait until this time, or until the stop command or the last process of the main command has exited.
    Wait(BootTime),
    /// The service has stopped, so the lock may be released.
    Release,
    /// The lock has expired, and the service may still run.
    GiveUp,
}

/// The progress of the stop command. A run *counts* only if it began after all processes of the main command had
/// exited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StopStage {
    /// The stop command has not run since the main command's last process exited. It is due at `due_at`, or right after
    /// that exit.
    Early {
        due_at: BootTime,
    },
    Running {
        counts: bool,
        kill_at: BootTime,
    },
    Failed {
        due_at: BootTime,
    },
    Succeeded,
}

/// Schedules the runs of the stop command (`--stop`), from the moment at which the service must stop.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub struct StopSchedule {
    timeout: Duration,
    stage: StopStage,
}

impl StopSchedule {
    #[must_use]
    pub fn new(ttl: Duration) -> StopSchedule {
        StopSchedule { timeout: ttl / 3, stage: StopStage::Early { due_at: BootTime::default() } }
    }

    /// How long one run of the stop command may take.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Decides what to do next. `has_processes` says whether a process of the main command may still live. After the
    /// last one has exited, the stop command runs at least once, even if the lock has expired, as on a host that was
    /// frozen.
    pub fn next_step(&mut self, now: BootTime, has_processes: bool, expires_at: BootTime) -> StopStep {
        match self.stage {
            StopStage::Succeeded => StopStep::Release,
            StopStage::Running { counts, mut kill_at } => {
                if !counts && !has_processes {
                    // The run that counts needs time before the lock expires.
                    kill_at = kill_at.min(now + expires_at.since(now).saturating_sub(self.timeout / 2));
                }
                if now < kill_at { StopStep::Wait(kill_at) } else { StopStep::Kill }
            }
            StopStage::Early { due_at } if has_processes && now < due_at => StopStep::Wait(due_at),
            StopStage::Failed { .. } if expires_at <= now => StopStep::GiveUp,
            StopStage::Failed { due_at } if now < due_at => StopStep::Wait(due_at.min(expires_at)),
            StopStage::Early { .. } | StopStage::Failed { .. } => {
                self.stage = StopStage::Running { counts: !has_processes, kill_at: now + self.timeout };
                StopStep::Start
            }
        }
    }

    pub fn on_end(&mut self, now: BootTime, has_succeeded: bool) {
        let StopStage::Running { counts, .. } = self.stage else { return };
        let due_at = now + RETRY_PAUSE;
        self.stage = if !counts {
            StopStage::Early { due_at }
        } else if has_succeeded {
            StopStage::Succeeded
        } else {
            StopStage::Failed { due_at }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(30);

    fn at(seconds: u64) -> BootTime {
        BootTime(Duration::from_secs(seconds))
    }

    #[test]
    fn a_run_that_hangs_or_fails_is_repeated_until_the_lock_expires() {
        let mut schedule = StopSchedule::new(TTL);
        assert_eq!(schedule.next_step(at(0), false, at(30)), StopStep::Start);
        assert_eq!(schedule.next_step(at(10), false, at(40)), StopStep::Kill);
        schedule.on_end(at(10), false);

        assert_eq!(schedule.next_step(at(10), false, at(40)), StopStep::Wait(at(11)));
        assert_eq!(schedule.next_step(at(11), false, at(40)), StopStep::Start);
        schedule.on_end(at(12), false);
        assert_eq!(schedule.next_step(at(40), false, at(40)), StopStep::GiveUp);
    }

    #[test]
    fn a_run_that_cannot_count_leaves_time_for_one_that_does() {
        let mut schedule = StopSchedule::new(TTL);
        assert_eq!(schedule.next_step(at(18), true, at(30)), StopStep::Start);
        schedule.on_end(at(19), true);
        assert_eq!(schedule.next_step(at(19), true, at(30)), StopStep::Wait(at(20)));
        assert_eq!(schedule.next_step(at(20), true, at(30)), StopStep::Start);
        assert_eq!(schedule.next_step(at(20), true, at(30)), StopStep::Wait(at(20) + schedule.timeout()));
        assert_eq!(schedule.next_step(at(21), false, at(30)), StopStep::Wait(at(25)));
        assert_eq!(schedule.next_step(at(25), false, at(30)), StopStep::Kill);
    }
}
