//! Finds out whether a successful reply without `Keva-*` headers comes from Keva. A proxy may have removed them.
//!
//! The client first asks for `/v1/cluster`. A proxy may pass only the paths of keys, so the client then asks for the
//! request's own path, with a parameter that every node refuses.

use std::time::Duration;

use crate::client::call::Client;
use crate::client::host::BootTime;
use crate::client::transport::attempt::{NodePosition, Wakeups};
use crate::client::transport::channel::Channel;
use crate::client::transport::connection::CONNECT_TIMEOUT;
use crate::client::transport::request::Request;
use crate::client::transport::retry::AttemptTimes;

/// The timeouts of a probe, which is a request that verifies that Keva is behind an address. They are short, because a
/// node answers probes without asking other nodes.
const PROBE_TIMES: AttemptTimes = AttemptTimes {
    connect: CONNECT_TIMEOUT,
    silence: Duration::from_secs(1),
    node: Duration::from_secs(1),
    patience: Duration::ZERO,
    reply: Duration::from_secs(2),
};
/// A query parameter that no release knows.
const UNKNOWN_PARAMETER: &str = "keva-probe";

/// The result of the probes: which replies count as Keva's although they lack `Keva-*` headers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Proven {
    Nothing,
    /// The reply counts as Keva's, but later replies from this address must be verified again. The proxy there may pass
    /// only some paths to Keva, and answer the others itself with a success.
    ThisReply,
    /// All replies from this address count as Keva's.
    Address,
}

/// The probe that is in progress.
#[derive(Clone, Copy, Debug)]
enum Probe {
    Cluster,
    OwnPath { proves: Proven },
}

/// Verifies that a reply without `Keva-*` headers came from Keva, by sending probe requests on a separate connection.
#[derive(Debug)]
pub(super) struct Proof {
    channel: Channel,
    probe: Probe,
}

impl Proof {
    pub(super) fn new(node: NodePosition) -> Proof {
        Proof { channel: Channel::beside(node), probe: Probe::Cluster }
    }

    /// Advances the probes, and returns their result once it is known. `request` is the one whose reply needs the
    /// proof.
    pub(super) fn advance(&mut self, client: &mut Client, request: &Request) -> Option<Proven> {
        match self.probe {
            Probe::Cluster => {
                let probe = Request::get("/v1/cluster");
                let proves = match self.channel.ask(client, &probe, &PROBE_TIMES).transpose()? {
                    Ok(reply) if reply.proves_removed_headers() => return Some(Proven::Address),
                    Ok(reply) if reply.is_foreign_refusal() => Proven::Address,
                    Ok(_) | Err(_) => Proven::ThisReply,
                };
                self.probe = Probe::OwnPath { proves };
                None
            }
            Probe::OwnPath { proves } => {
                let probe = Request::get(request.path()).flag(UNKNOWN_PARAMETER);
                match self.channel.ask(client, &probe, &PROBE_TIMES).transpose()? {
                    Ok(reply) if reply.is_problem_without_headers() => Some(proves),
                    Ok(_) | Err(_) => Some(Proven::Nothing),
                }
            }
        }
    }

    pub(super) fn add_wakeups<'a>(&'a self, wakeups: &mut Wakeups<'a>) {
        self.channel.add_wakeups(BootTime::default(), wakeups);
    }
}
