//! When the stop command of a lock runs, and when the lock may be released.
//!
//! A command such as `docker run` only asks a daemon for the service. As long as one of its processes lives, a start
//! may be under way, and the stop command may succeed before it. So only a run that begins after their exit counts.

use std::time::Duration;

use crate::client::host::BootTime;

/// The pause between two runs.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What the caller must do now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StopStep {
    /// Start a run, and report its end with [`StopSchedule::on_end`].
    Start,
    /// Kill the run, and report that as a failure.
    Kill,
    /// Wait until this time, or until the run or the command's last process has exited.
    Wait(BootTime),
    /// The service has stopped, so the lock may be released.
    Release,
    /// The lock has expired, and the service may still run.
    GiveUp,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StopStage {
    /// No run that counts has ended. The next one is due then, or as soon as it would count.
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

/// The runs of the stop command, from the moment at which the service must stop.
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

    /// How long a run may take.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// `has_processes`: a process of the command may still live. One run that counts is made even after `expires_at`,
    /// as on a host that was frozen.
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
