//! The loop of `pull --watch` and `env --restart`.

use std::time::Duration;

use crate::cli::deliver::delivery::{Delivery, RETRY_PAUSE, Unsupervised};
use crate::cli::deliver::report::Warnings;
use crate::cli::deliver::rollout::link::{RolloutLink, Task};
use crate::cli::deliver::target::{Setback, Target};
use crate::cli::failure::Failure;
use crate::cli::keys::mirror::Mirror;
use crate::cli::process::boot_time::BootTime;
use crate::cli::terminal::output::warn;
use crate::client::rollout::Fault;
use crate::client::watch::KeySet;

/// The pause before an invalid change is tried again doubles up to this. Each trial shows its files to other readers.
const INVALID_PAUSE_MAX: Duration = Duration::from_secs(30);

struct Follower<'a, T> {
    delivery: Delivery<'a, T>,
    mirror: Mirror,
    /// Keys that could not be placed, and when they are tried again.
    unplaced: Option<(KeySet, BootTime)>,
    invalid_pause: Duration,
    place_warnings: Warnings,
    watch_warnings: Warnings,
}

/// Tries keys that have not come from the mirror. If they cannot be placed, [`follow`] finds that too, and warns.
pub(super) fn try_first<T: Target>(
    delivery: &mut Delivery<'_, T>,
    set: &KeySet,
    mirror: &mut Mirror,
) -> Result<(), Failure> {
    match delivery.deliver(set, &Unsupervised) {
        Ok(()) | Err(Setback::Unplaced(_)) => {}
        Err(Setback::Invalid(_)) if delivery.is_invalid_anyway()? => {}
        Err(Setback::Invalid(_) | Setback::Fault(_)) => mirror.skip(set),
        Err(Setback::Exit(failure)) => return Err(failure),
    }
    Ok(())
}

/// Delivers each change, until the process must end. With a `rollout`, that decides when.
pub(super) fn follow<T: Target>(
    delivery: Delivery<'_, T>,
    mirror: Mirror,
    rollout: Option<RolloutLink>,
) -> Result<(), Failure> {
    let mut follower = Follower {
        delivery,
        mirror,
        unplaced: None,
        invalid_pause: RETRY_PAUSE,
        place_warnings: Warnings::default(),
        watch_warnings: Warnings::default(),
    };
    loop {
        let due_at = follower.delivery.idle()?;
        let news = follower.take_news()?;
        let has_acted = match &rollout {
            Some(link) => follower.serve(link, news)?,
            None => follower.deliver(news)?,
        };
        if !has_acted {
            follower.wait(due_at);
        }
    }
}

impl<T: Target> Follower<'_, T> {
    fn take_news(&mut self) -> Result<Option<KeySet>, Failure> {
        match self.mirror.take() {
            Ok(None) => Ok(None),
            Ok(news) => {
                self.watch_warnings.clear();
                Ok(news)
            }
            Err(failure) if T::IS_PROGRAM => {
                self.watch_warnings.warn(format!("{}: {failure}", T::OUTDATED_WARNING));
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }

    /// Returns whether there were keys to deliver.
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
            Err(Setback::Unplaced(failure)) => {
                self.place_warnings.warn(format!("{}: {failure}", T::OUTDATED_WARNING));
                self.unplaced = Some((set, BootTime::now() + RETRY_PAUSE));
            }
            Err(Setback::Exit(failure)) => return Err(failure),
        }
        Ok(true)
    }

    /// Returns whether the rollout had a step for this host.
    fn serve(&mut self, link: &RolloutLink, news: Option<KeySet>) -> Result<bool, Failure> {
        if let Some(set) = news {
            link.show_keys(set.values);
        }
        let result = match link.take_task() {
            None => return Ok(false),
            Some(Task::Adopt(set)) if self.delivery.target.adopt(&set) => Ok(()),
            Some(Task::Adopt(_)) => Err(Setback::Fault(Fault::new("the keys differ"))),
            Some(Task::Examine) => self.delivery.examine(link),
            Some(Task::Try(set)) => {
                let result = self.delivery.deliver(&set, link);
                if result.is_ok() {
                    warn("the change has passed its trial");
                }
                result
            }
        };

        if let Err(Setback::Unplaced(failure)) = &result {
            warn(&format!("keeping the old {}: {failure}", T::NOUN));
        }
        match result {
            Ok(()) => link.finish_task(Ok(())),
            Err(setback) => link.finish_task(Err(setback.into_fault()?)),
        }
        Ok(true)
    }

    fn wait(&mut self, until: BootTime) {
        let retry_at = self.unplaced.as_ref().map_or(BootTime::NEVER, |(_, due_at)| *due_at);
        self.delivery.target.wait(until.min(self.mirror.due_at()).min(retry_at));
    }
}
