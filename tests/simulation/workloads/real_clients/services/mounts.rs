//! The unfenced mount that some workers have with `Moves`. No lock protects it: a frozen host keeps it, and so does a
//! host whose wrapper was killed.

use keva::client::lock::MountKey;

use super::unit::{Condition, Unit};
use super::worker::KEY;
use super::{SECOND_US, Service};
use crate::cluster::world::World;
use crate::runner::marks::Mark;

/// Longer than the lock of a lost host lasts.
const EXPIRY_US: u64 = 40 * SECOND_US;

/// The time for which a host has had the disk mounted, in true microseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mounting {
    pub(super) began_at: u64,
    /// `None` while it is mounted.
    pub(super) ended_at: Option<u64>,
}

/// The mount key of the host with this name.
pub(super) fn mount_key(host: &str) -> MountKey {
    MountKey::new(KEY, host, b"")
}

impl World {
    /// Does what the manual asks of the operator: switches off the hosts that do not answer, and then confirms that.
    pub(super) fn confirm_lost_hosts(&mut self, core: &[usize]) {
        self.run_for(EXPIRY_US);
        let mut keys = Vec::new();
        self.for_each_unit(|unit, env| {
            if unit.service == Service::Worker && !unit.condition.reaches_cluster() {
                unit.set_condition(env, Condition::Dead);
                keys.push(mount_key(&unit.tag().to_string()).key());
            }
        });
        for key in keys {
            if self.env.checks.record.model.at(&key, u64::MAX).is_some() {
                let call =
                    self.begin_request_at(core[0], "DELETE", &format!("/v1/storage/key/{key}"), "", "");
                assert_eq!(self.await_answer(call).expect("a healthy node answers").head.status, 200);
                self.env.mark(Mark::LostMountConfirmed);
            }
        }
    }

    /// Freezes the active host for longer than its lock lasts. Afterwards, the worker must run again without an operator.
    pub(super) fn pause_holder_of_mount(&mut self) {
        let holder = self.settle();
        for condition in [Condition::Frozen, Condition::Well] {
            self.for_each_unit(|unit, env| {
                if unit.host == holder && unit.service == Service::Worker {
                    unit.set_condition(env, condition);
                }
            });
            self.run_for(EXPIRY_US);
        }
        self.settle();
        self.env.mark(Mark::MountOutlastedPause);
    }

    pub(super) fn check_that_mounts_never_overlap(&self) {
        let mut mountings: Vec<Mounting> = self.workers().into_iter().flat_map(Unit::mountings).collect();
        mountings.sort_by_key(|mounting| mounting.began_at);
        for pair in mountings.windows(2) {
            let is_apart = pair[0].ended_at.is_some_and(|ended_at| ended_at <= pair[1].began_at);
            assert!(is_apart, "two hosts have the mount: {pair:?}");
        }
    }
}
