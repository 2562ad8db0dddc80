//! When a client acts next.

use crate::cluster::env::{Env, Event};

/// The earliest time at which a client wants to act. An event cannot be taken out of the queue, so those of
/// later times stay there, and are ignored.
#[derive(Debug)]
pub(crate) struct Alarm {
    user: usize,
    at: Option<u64>,
}

impl Alarm {
    pub(crate) fn new(user: usize) -> Alarm {
        Alarm { user, at: None }
    }

    /// Does nothing if the alarm is already set for this time or an earlier one.
    pub(crate) fn set(&mut self, env: &mut Env, at: u64) {
        if self.at.is_none_or(|current| at < current) {
            self.at = Some(at);
            env.schedule(at, Event::User { user: self.user });
        }
    }

    /// Whether the alarm is set for `now`. If so, it is cleared.
    pub(crate) fn take_due(&mut self, now: u64) -> bool {
        self.at.take_if(|at| *at == now).is_some()
    }
}
