//! The part of `keva status` that verifies the certificate at each endpoint, if the client has no pinned TLS keys.
//!
//! Only a node itself reports that its certificate has expired, and clients can no longer ask that node. They
//! fail over in silence, until the last certificate expires.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::net::SocketAddr;
use std::sync::mpsc;
use std::time::Duration;

use crate::client::Client;
use crate::client::cluster::ClusterView;
use crate::common::secrets::{CertificateState, inspect_certificate};
use crate::tools::duration::rough_text;
use crate::tools::process::worker::start_thread;

const DEGRADED: &str = "degraded: reads and writes work, but clients refuse a certificate";

/// The certificate at one address of an endpoint.
struct Finding {
    endpoint: String,
    address: SocketAddr,
    state: CertificateState,
}

/// Adds a problem for each certificate that all clients refuse, and a note for other defects. An endpoint that
/// shows no certificate within `timeout` adds nothing, because the cluster itself reports a node that is down.
pub(super) fn add_certificate_findings(client: &Client, cluster: &mut ClusterView, timeout: Duration) {
    let mut seen = Vec::new();
    for Finding { endpoint, address, state } in inspect_all(client, timeout) {
        // An access file lists a node both by its name and by its address.
        let subject = (address, discriminant(&state));
        if seen.contains(&subject) {
            continue;
        }
        seen.push(subject);

        let Some(defect) = describe(state) else { continue };
        let text = format!("the certificate at {endpoint} {defect}");
        if matches!(state, CertificateState::Expired | CertificateState::NotValidYet) {
            if cluster.works && cluster.problems.is_empty() {
                DEGRADED.clone_into(&mut cluster.summary);
            }
            cluster.problems.push(text);
        } else {
            cluster.notes.push(text);
        }
    }
}

/// What is wrong with a certificate, and what to do.
fn describe(state: CertificateState) -> Option<String> {
    let text = match state {
        CertificateState::Valid => return None,
        CertificateState::ExpiresIn(left) => {
            return Some(format!("expires in {}: renew it", rough_text(left)));
        }
        CertificateState::Expired => "has expired, so clients refuse it: renew it",
        CertificateState::NotValidYet => {
            "is not valid yet, so clients refuse it: check the clock of this host"
        }
        CertificateState::OtherName => {
            "is for another name: use that name, or add this one to the certificate"
        }
        CertificateState::Untrusted => {
            "is not trusted on this host: check its CA and its intermediate certificates"
        }
    };
    Some(text.to_owned())
}

/// Inspects the certificates of all endpoints, and returns the findings in the order of the endpoints. Each endpoint
/// has a thread, so that the timeouts of silent nodes overlap.
fn inspect_all(client: &Client, timeout: Duration) -> Vec<Finding> {
    let mut nodes = client.for_each_node();
    nodes.retain(|node| node.endpoint().needs_signed_certificate());

    let (sender, receiver) = mpsc::sync_channel(nodes.len());
    let mut findings = BTreeMap::new();
    for (position, node) in nodes.iter().enumerate() {
        let sender = sender.clone();
        let sibling = node.sibling();
        let started = start_thread(move || drop(sender.send((position, inspect(&sibling, timeout)))));
        if started.is_err() {
            findings.insert(position, inspect(node, timeout));
        }
    }
    drop(sender);

    findings.extend(receiver);
    findings.into_values().flatten().collect()
}

/// Inspects each address of the client's only endpoint, because each may be another node.
fn inspect(node: &Client, timeout: Duration) -> Vec<Finding> {
    let endpoint = node.endpoint();
    let addresses = endpoint.resolve(node.host(), timeout);
    let mut findings = Vec::new();
    for &address in &addresses {
        let Some(state) = inspect_certificate(address, endpoint.host(), &endpoint.other_names, timeout)
        else {
            continue;
        };
        let shown =
            if addresses.len() > 1 { format!("{endpoint} ({})", address.ip()) } else { endpoint.to_string() };
        findings.push(Finding { endpoint: shown, address, state });
    }
    findings
}
