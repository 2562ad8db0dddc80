//! The loop of `pull --watch` and `env --restart`.

use std::time::Duration;

use crate::client::watch::KeySet;
use crate::common::services::{Reason, ReportedState};
use crate::tools::deliver::delivery::{Delivery, RETRY_PAUSE, Unsupervised};
use crate::tools::deliver::report::Warnings;
use crate::tools::deliver::rollout::link::{LinkStage, RolloutLink, Task};
use crate::tools::deliver::rules::{Fault, FaultKind};
use crate::tools::deliver::target::{Setback, Target};
use crate::tools::failure::Failure;
use crate::tools::keys::mirror::Mirror;
use crate::tools::process::boot_time::BootTime;
use crate::tools::reporting::report;
use crate::tools::terminal::output::warn;

/// The longest pause before a change that has failed `--validate` is tried again. The pause doubles up to this, because
/// each trial exposes the invalid files to other programs.
const INVALID_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Watches the keys below a prefix, and delivers each change to the target. It has nothing to do with a Raft follower.
pub(super) struct DeliveryLoop<'a, T> {
    pub(super) delivery: Delivery<'a, T>,
    mirror: Mirror,
    /// The link to the rollout, which decides when a change is delivered. `None` without `--rollout`.
    rollout: Option<RolloutLink>,
    /// Keys that could not be placed, and when they are tried again.
    unplaced: Option<(KeySet, BootTime)>,
    invalid_pause: Duration,
    place_warnings: Warnings,
    watch_warnings: Warnings,
    /// How long the cluster may refuse the watch before `keva pull` exits. Until then it only warns, as `keva env`
    /// always does.
    pub(super) refusal_timeout: Duration,
    refused_since: Option<BootTime>,
}

impl<'a, T: Target> DeliveryLoop<'a, T> {
    pub(super) fn new(
        delivery: Delivery<'a, T>,
        mirror: Mirror,
        rollout: Option<RolloutLink>,
    ) -> DeliveryLoop<'a, T> {
        DeliveryLoop {
            delivery,
            mirror,
            rollout,
            unplaced: None,
            invalid_pause: RETRY_PAUSE,
            place_warnings: Warnings::default(),
            watch_warnings: Warnings::default(),
            refusal_timeout: Duration::ZERO,
            refused_since: None,
        }
    }

    /// Delivers the keys that were read at the start, without the rollout lock. If they fail but should be tried again,
    /// the watch in `mirror` returns them once more.
    pub(super) fn deliver_first(&mut self, set: &KeySet) -> Result<(), Failure> {
        match self.delivery.deliver(set, &Unsupervised) {
            Ok(()) => {}
            Err(Setback::Exit(failure)) => return Err(failure),
            Err(setback) if !self.delivery.has_trials() => return Err(setback.into_failure()),
            Err(Setback::Unplaced(_) | Setback::Io(_)) => {}
            // Without keys from the mirror, the host would never take the rollout lock.
            Err(_) if self.rollout.is_some() => {}
            Err(Setback::Invalid(_)) if self.delivery.is_invalid_anyway()? => {}
            Err(Setback::Invalid(_) | Setback::Fault(_)) => self.mirror.skip(set),
        }
        Ok(())
    }

    /// Runs the rollout's steps before the program's first start, so that it can start with the newest keys. Only the
    /// time spent waiting for the cluster counts towards the deadline.
    pub(super) fn await_early_trial(&mut self, mut deadline: BootTime) -> Result<(), Failure> {
        let Some(link) = self.rollout.clone() else { return Ok(()) };
        while link.stage() == LinkStage::EarlyTrial && !deadline.has_passed() {
            let due_at = self.delivery.idle()?;
            let time_left = deadline.time_left();
            if self.serve(&link, None)? {
                deadline = BootTime::now() + time_left;
            } else {
                self.delivery.target.wait(deadline.min(due_at));
            }
        }
        Ok(())
    }

    /// Delivers each change, until the process must end.
    pub(super) fn run(mut self) -> Result<(), Failure> {
        let rollout = self.rollout.take();
        loop {
            if rollout.as_ref().is_some_and(|link| link.stage() == LinkStage::Following) {
                self.delivery.target.on_first_result();
            }
            let due_at = self.delivery.idle()?;
            self.report(rollout.as_ref());
            let news = self.take_news()?;
            let has_acted = match &rollout {
                Some(link) => self.serve(link, news)?,
                None => self.deliver(news)?,
            };
            if !has_acted {
                self.wait(due_at);
            }
        }
    }

    fn report(&self, rollout: Option<&RolloutLink>) {
        let state = match (self.delivery.target.service_state(), self.trouble(rollout)) {
            (ReportedState::Active | ReportedState::Outdated(_), _) if self.delivery.is_sick() => {
                ReportedState::Sick(Reason::CheckFailed)
            }
            (ReportedState::Active, Some(reason)) => ReportedState::Outdated(reason),
            (state, _) => state,
        };
        report(|status, now| status.set(now, state));
    }

    /// Why the target lacks the newest keys.
    fn trouble(&self, rollout: Option<&RolloutLink>) -> Option<Reason> {
        if self.mirror.is_refused() {
            Some(Reason::Error)
        } else if let Some(link) = rollout {
            link.trouble()
        } else if self.delivery.has_failed {
            Some(Reason::ChangeFailed)
        } else {
            None
        }
    }

    fn take_news(&mut self) -> Result<Option<KeySet>, Failure> {
        if !self.mirror.is_refused() {
            self.refused_since = None;
        }
        match self.mirror.take() {
            Ok(None) => Ok(None),
            Ok(news) => {
                self.watch_warnings.clear();
                Ok(news)
            }
            Err(failure) => {
                let refused_for = self.refused_since.get_or_insert_with(BootTime::now).elapsed();
                if !T::IS_PROGRAM && refused_for >= self.refusal_timeout {
                    return Err(failure);
                }
                self.watch_warnings.warn(format!("{}: {failure}", T::OUTDATED_WARNING));
                Ok(None)
            }
        }
    }

    /// Delivers new keys, or earlier ones whose retry is due. Returns whether there were any.
    fn deliver(&mut self, news: Option<KeySet>) -> Result<bool, Failure> {
        if news.is_some() {
            self.invalid_pause = RETRY_PAUSE;
        }
        let due = self.unplaced.take_if(|(_, due_at)| news.is_some() || due_at.has_passed());
        let Some(set) = news.or(due.map(|(set, _)| set)) else { return Ok(false) };
        match self.delivery.deliver(&set, &Unsupervised) {
            Err(Setback::Invalid(_)) if self.delivery.is_invalid_anyway()? => {
                self.place_warnings
                    .warn(String::from("--validate also fails without the change, so it is tried again"));
                self.unplaced = Some((set, BootTime::now() + self.invalid_pause));
                self.invalid_pause = INVALID_PAUSE_MAX.min(2 * self.invalid_pause);
            }
            // Any other change that has failed its trial is not tried again.
            Ok(()) | Err(Setback::Invalid(_) | Setback::Fault(_)) => self.place_warnings.clear(),
            Err(Setback::Unplaced(failure) | Setback::Io(failure)) => {
                self.place_warnings.warn(format!("{}: {failure}", T::OUTDATED_WARNING));
                self.unplaced = Some((set, BootTime::now() + RETRY_PAUSE));
            }
            Err(Setback::Exit(failure)) => return Err(failure),
        }
        Ok(true)
    }

    /// Passes new keys to the rollout thread, and runs the step that it has requested. Returns whether there was one.
    fn serve(&mut self, link: &RolloutLink, news: Option<KeySet>) -> Result<bool, Failure> {
        if let Some(set) = news {
            link.show_keys(set.values);
        }
        let result = match link.take_task() {
            None => return Ok(false),
            Some(Task::Adopt(set)) if self.delivery.target.adopt(&set) => Ok(()),
            Some(Task::Adopt(_)) => Err(Setback::Fault(Fault::new("the keys differ"))),
            Some(Task::Test(test)) => self.delivery.test(test, link),
            Some(Task::Exit(failure)) => return Err(failure),
            Some(Task::Try(set)) => {
                let result = self.delivery.deliver(&set, link);
                if result.is_ok() {
                    warn("the change has passed its trial");
                }
                result
            }
        };

        if let Err(Setback::Unplaced(failure) | Setback::Io(failure)) = &result {
            warn(&format!("keeping the old {}: {failure}", T::NOUN));
        }
        match result {
            Ok(()) => link.finish_task(Ok(())),
            Err(setback) => {
                let mut fault = setback.into_fault()?;
                if self.delivery.must_go_back() {
                    // The change has left its files on this host, so the stop key must stay.
                    fault.kind = FaultKind::Other;
                }
                link.finish_task(Err(fault));
            }
        }
        Ok(true)
    }

    fn wait(&mut self, until: BootTime) {
        let retry_at = self.unplaced.as_ref().map_or(BootTime::NEVER, |(_, due_at)| *due_at);
        self.delivery.wait_idle(until.min(self.mirror.due_at()).min(retry_at));
    }
}
