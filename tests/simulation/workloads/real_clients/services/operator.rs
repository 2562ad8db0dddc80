//! `keva service move`, `keva drain` and `keva undrain`, as in `failover/operate/placement.rs`.

use std::time::Duration;

use keva::client::host::Host as _;
use keva::client::{Client, Error};
use keva::tools::failover::rules::{Goal, Placement, Progress};

use super::Service;
use super::wrapper::Wrapper;
use crate::workloads::real_clients::host::{Shared, SimHost};
use crate::workloads::real_clients::jobs::effect_of;

const PAUSE: Duration = Duration::from_secs(1);

/// A command of the operator.
#[derive(Clone, Copy, Debug)]
pub(super) struct Order {
    pub(super) goal: Goal,
    /// The name of the host.
    pub(super) target: u64,
    pub(super) wait: Duration,
}

pub(super) fn operate(host: &SimHost, mut client: Client, order: Order, shared: &Shared<Wrapper>) {
    let progress = pursue(host, &mut client, order).unwrap_or_else(|error| {
        effect_of(host, &error);
        Progress::Failed(error.to_string())
    });
    shared.lock().progress = Some(progress);
}

fn pursue(host: &SimHost, client: &mut Client, order: Order) -> Result<Progress, Error> {
    let target = order.target.to_string();
    let mut placement = match Placement::prepare(
        &mut client.call(),
        order.goal,
        Service::Worker.name(),
        &target,
        order.wait,
    )? {
        Ok(placement) => placement,
        Err(reason) => return Ok(Progress::Failed(reason)),
    };

    let deadline = host.now() + order.wait;
    loop {
        match placement.advance(&mut client.call()) {
            Ok(Progress::Waiting(_)) if host.now() < deadline => host.pause(PAUSE),
            Err(error) if error.is_unanswered() && host.now() < deadline => host.pause(PAUSE),
            done @ Ok(Progress::Done(_)) => return done,
            failure => {
                placement.abandon(&mut client.call())?;
                return failure;
            }
        }
    }
}
