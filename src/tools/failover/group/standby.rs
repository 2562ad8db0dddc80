//! The thread with which a standby proves that it runs nothing of its group, and lets go of the group's mounts.
//!
//! A host whose service was stopped during an outage could not delete its mount key. So the next host waits
//! until that service starts again, and this thread deletes the key.

use std::ops::ControlFlow;
use std::time::Duration;

use crate::client::Client;
use crate::client::lock::MountKey;
use crate::common::os::mounts::mounts_of_disk;
use crate::tools::failover::group::disks::{GroupMount, awaited_mount_points};
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::capture::capture_with;
use crate::tools::process::job::Job;
use crate::tools::process::signals::Signals;
use crate::tools::process::worker::{IdleWorker, Shared, Worker};
use crate::tools::reporting::rules::reported_name;
use crate::tools::reporting::{machine_id, report};
use crate::tools::terminal::output::warn;

/// The pause between two rounds. Each costs about 10 ms of CPU time.
const ROUND_INTERVAL: Duration = Duration::from_secs(10);
/// That pause while the host has something left to prove.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long `systemctl` or `keva-scsi` may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the thread polls for the exit of such a program. SIGCHLD wakes only the main thread.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The members of a group, after their stop on this host was verified.
#[derive(Clone)]
pub(in crate::tools::failover) struct Members {
    units: Vec<String>,
    mounts: Vec<GroupMount>,
    mount_key: MountKey,
}

/// The main thread's handle to the thread.
pub(in crate::tools::failover) struct MemberWatch(Worker<IsIdle>);

/// Whether no member is active. `None` until the first round has ended.
type IsIdle = Option<bool>;

impl Members {
    pub(super) fn new(units: &[String], mounts: Vec<GroupMount>, lock: &str, client: &Client) -> Members {
        let mount_key = MountKey::new(lock, &reported_name(client.host()), &machine_id());
        Members { units: units.to_vec(), mounts, mount_key }
    }

    /// The key that this host must write before it starts the group. `None` if all mounts are fenced.
    pub(in crate::tools::failover) fn needed_mount_key(&self) -> Option<MountKey> {
        if awaited_mount_points(&self.mounts).is_empty() { None } else { Some(self.mount_key.clone()) }
    }

    /// Whether the group reserves a disk.
    pub(in crate::tools::failover) fn has_reservation(&self) -> bool {
        self.mounts.iter().any(|mount| mount.is_reserved)
    }

    /// Starts the thread, and waits for its first round. So the host is never ready before it has looked.
    pub(in crate::tools::failover) fn watch(
        &self,
        client: Client,
        signals: &Signals,
    ) -> Result<MemberWatch, Failure> {
        let members = self.clone();
        let worker = IdleWorker::start(signals.waker())?;
        let worker = worker.run(None, move |shared| members.keep_watch(client, shared));
        while worker.shared.lock().is_none() && !signals.is_pending() {
            Job::new(signals).wait(BootTime::NEVER);
        }
        Ok(MemberWatch(worker))
    }

    fn keep_watch(&self, mut client: Client, shared: &Shared<IsIdle>) {
        let mut sees_reservation = false;
        while !shared.is_dismissed() {
            let activity = self.find_activity(shared);
            // A reservation is never released, so one sight is enough.
            sees_reservation = sees_reservation || self.sees_reservation(shared);
            let lacks_unit = self.lacks_unit(shared);
            if shared.is_dismissed() {
                return;
            }
            report(|status, _| status.setup.lacks_unit = lacks_unit);
            self.publish(activity.as_deref(), sees_reservation, shared);

            let has_let_go = activity.is_none() && self.let_go(&mut client, shared);
            shared.pause(if has_let_go { ROUND_INTERVAL } else { RETRY_PAUSE });
        }
    }

    /// Describes what this host runs of the group. A member's disk counts wherever it is mounted.
    fn find_activity(&self, shared: &Shared<IsIdle>) -> Option<String> {
        for mount in &self.mounts {
            if let Some((path, _)) = mounts_of_disk(&mount.source).first() {
                return Some(format!("{} is mounted at {}", mount.source.display(), path.display()));
            }
        }
        let mut question = vec!["systemctl", "is-active", "--quiet", "--"];
        question.extend(self.units.iter().map(String::as_str));
        if succeeds(&question, shared) {
            return Some(format!("one of {} is active", self.units.join(", ")));
        }
        None
    }

    /// Whether systemd says that it has not loaded a member, as after the removal of its package.
    fn lacks_unit(&self, shared: &Shared<IsIdle>) -> bool {
        let mut question = vec!["systemctl", "show", "--property=LoadState", "--"];
        question.extend(self.units.iter().map(String::as_str));
        let answer = capture_with(&question, ANSWER_TIMEOUT, |_| pause_for_exit(shared)).unwrap_or_default();
        answer.lines().filter_map(|line| line.strip_prefix("LoadState=")).any(|state| state != "loaded")
    }

    /// Whether this host sees a reservation on each disk that the group reserves. A hypervisor may keep a separate one
    /// for each guest.
    fn sees_reservation(&self, shared: &Shared<IsIdle>) -> bool {
        let mut reserved = self.mounts.iter().filter(|mount| mount.is_reserved);
        let is_seen = |mount: &GroupMount| {
            succeeds(&["keva-scsi", "show", &mount.mount_point.to_string_lossy()], shared)
        };
        self.has_reservation() && reserved.all(is_seen)
    }

    fn publish(&self, activity: Option<&str>, sees_reservation: bool, shared: &Shared<IsIdle>) {
        let has_unfenced_mount = self.needed_mount_key().is_some();
        report(|status, _| {
            status.setup.has_unfenced_mount = has_unfenced_mount;
            status.setup.has_reservation = Some(sees_reservation);
            status.setup.has_active_member = activity.is_some();
        });

        let was_idle = *shared.lock() != Some(false);
        if let Some(activity) = activity
            && was_idle
        {
            warn(&format!(
                "{activity} without the lock, which can destroy data; stop or unmount it on this host"
            ));
        }
        shared.tell_main(|is_idle| *is_idle = Some(activity.is_none()));
    }

    /// Deletes this host's mount key, and returns whether that is done. Each round does so, because a restore can bring
    /// the key back. A host that needs no key may have one from an earlier installation.
    fn let_go(&self, client: &mut Client, shared: &Shared<IsIdle>) -> bool {
        if self.mounts.is_empty() {
            return true;
        }
        let result = self.mount_key.let_go(&mut client.call().unless(&|| shared.is_dismissed()));
        if result == Ok(true) {
            warn("this host has unmounted the group's disks, so another host may mount them now");
        }
        result.is_ok()
    }
}

/// Runs a program to its end, unless the thread is dismissed.
fn succeeds(words: &[&str], shared: &Shared<IsIdle>) -> bool {
    capture_with(words, ANSWER_TIMEOUT, |_| pause_for_exit(shared)).is_ok()
}

fn pause_for_exit(shared: &Shared<IsIdle>) -> ControlFlow<()> {
    shared.pause(EXIT_POLL_INTERVAL);
    if shared.is_dismissed() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

impl MemberWatch {
    pub(in crate::tools::failover) fn is_idle(&self) -> bool {
        *self.0.shared.lock() == Some(true)
    }

    /// Ends the thread. After that, it cannot read and delete the mount key of the next tenure.
    pub(in crate::tools::failover) fn stop(self) {
        self.0.join();
    }
}
