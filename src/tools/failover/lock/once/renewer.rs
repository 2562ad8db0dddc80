//! The thread that keeps the keys of a running job. A request may take long, and signals must not wait for it.

use std::time::Duration;

use crate::client::Client;
use crate::tools::failover::rules::{JobEnd, JobPlan, JobRun};
use crate::tools::process::worker::{IdleWorker, Shared, Worker};
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// How the job has ended, and how long the thread may try to write that. `None` while the job runs.
type Order = Option<(JobEnd, Duration)>;

/// The main thread's handle to the thread that renews the keys.
pub(super) struct Renewer(Worker<Order>);

impl Renewer {
    pub(super) fn start(worker: IdleWorker, mut client: Client, mut run: JobRun, plan: &JobPlan) -> Renewer {
        let plan = plan.clone();
        Renewer(worker.run(None, move |order| {
            let (end, timeout) = keep_until_end(&mut client, &mut run, order);
            finish(&mut client, &run, &plan, end, timeout);
        }))
    }

    /// Tells the thread how the job has ended, and waits until it has written that, or has given up.
    pub(super) fn finish(self, end: JobEnd, timeout: Duration) {
        self.0.shared.tell_worker(|order| *order = Some((end, timeout)));
        self.0.join();
    }
}

/// Renews the keys until the main thread gives its order, and returns that order. It warns at most once, because cron
/// mails each line.
fn keep_until_end(client: &mut Client, run: &mut JobRun, order: &Shared<Order>) -> (JobEnd, Duration) {
    let has_ended = || order.lock().is_some();
    let mut has_warned = false;
    loop {
        if let Some(order) = *order.lock() {
            return order;
        }
        if !run.due_at().has_passed() {
            order.pause(run.due_at().time_left());
            continue;
        }

        let reason = match run.keep(client, &has_ended) {
            Ok(true) => continue,
            Ok(false) => String::from("another client has written its key"),
            Err(error) => error.to_string(),
        };
        if !has_warned && !has_ended() {
            has_warned = true;
            warn(&format!(
                "cannot renew the job's lease, so another run may start; the job goes on: {reason}"
            ));
        }
    }
}

/// Writes the keys that a run leaves at its `end`, and warns if that fails.
pub(super) fn finish(client: &mut Client, run: &JobRun, plan: &JobPlan, end: JobEnd, timeout: Duration) {
    let Err(reason) = run.finish(client, end, timeout) else { return };
    let key = quoted(&plan.period_key());
    if end == JobEnd::Succeeded {
        warn(&format!("cannot record the success in the key {key}, so the job may run again: {reason}"));
    } else {
        warn(&format!("cannot delete the key {key}, so no host retries until it expires: {reason}"));
    }
}
