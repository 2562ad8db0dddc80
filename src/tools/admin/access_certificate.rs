//! What `keva access add` must find out for an access file without pinned TLS keys: whether the nodes have TLS, and
//! under which names clients can verify the operator's certificate.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use crate::client::Client;
use crate::client::transport::endpoint::Endpoint;
use crate::common::secrets::{CertificateState, DefaultScheme, inspect_certificate, split_name};
use crate::tools::terminal::output::warn;

/// The timeout of each DNS lookup, and of each step of a TLS handshake.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

const NAME_MISSING: &str = "the node's certificate names no host of the access file, so clients would refuse it; \
     run this command again with --endpoint and the names from the certificates of all nodes. For the name \
     localhost, add --force, and give --endpoint to each client";

/// The host names that the access file lists in addition to the addresses of the `members`, each with its port.
///
/// A name that was `given` with `--endpoint` is listed if it resolves at all, which excludes typos. A name from an
/// `earlier` access file is listed as long as it resolves to one of the `members`, so that an update needs no
/// `--endpoint`.
pub(super) fn further_names(
    client: &Client,
    given: &[String],
    earlier: &[String],
    members: &[String],
) -> Vec<String> {
    let resolve = |endpoint: &Endpoint| endpoint.resolve(client.host(), STEP_TIMEOUT);
    let mut names = Vec::new();
    for name in host_names(given) {
        if !resolve(&name).is_empty() {
            names.push(name.to_string());
        }
    }

    // Many hosts resolve their own name to a loopback address.
    let is_member = |address: &SocketAddr| {
        address.ip().is_loopback() || endpoints(members).any(|member| resolve(&member).contains(address))
    };
    for name in host_names(earlier) {
        let text = name.to_string();
        let is_listed = names.contains(&text) || members.contains(&text);
        if !is_listed && resolve(&name).iter().any(is_member) {
            names.push(text);
        }
    }
    names
}

/// Warns of the host names among `known` that `nodes` lacks. Without its name, clients may be unable to verify a node.
pub(super) fn warn_of_omitted_names(known: &[String], nodes: &[String]) {
    let names: BTreeSet<String> =
        host_names(known).filter(|name| !name.is_local()).map(|name| name.to_string()).collect();
    for name in names.iter().filter(|name| !nodes.contains(name)) {
        warn(&format!(
            "the access file does not get {name}, which leads to no member from this host; if it is a node, run \
             this command again with --endpoint and the names of all nodes"
        ));
    }
}

/// Chooses between HTTP and HTTPS for an access file that lists `nodes` and has no pinned keys. Also returns a suspicion
/// if the certificate of the node on this host is valid for none of the listed hosts.
pub(super) fn check_tls(client: &Client, nodes: &[String]) -> (DefaultScheme, Option<&'static str>) {
    let answered = client.endpoint();
    if endpoints(nodes).any(|node| node.is_plain()) {
        return (DefaultScheme::Http, None);
    }

    // The node on this host takes http:// even if it has TLS, and was not verified by a name of the file.
    let state = if answered.is_local() { inspect_as_client(answered, nodes) } else { None };
    let scheme = DefaultScheme::new(answered.uses_tls() || state.is_some());
    let suspicion = if state == Some(CertificateState::OtherName) { Some(NAME_MISSING) } else { None };
    (scheme, suspicion)
}

/// Checks the certificate of the node that has `answered` against the host names in `nodes`, as a client would.
fn inspect_as_client(answered: &Endpoint, nodes: &[String]) -> Option<CertificateState> {
    let hosts: Vec<String> = endpoints(nodes).map(|node| node.host().to_owned()).collect();
    let (first, others) = hosts.split_first()?;
    inspect_certificate(answered.address(answered.address_index)?, first, others, STEP_TIMEOUT)
}

fn endpoints(nodes: &[String]) -> impl Iterator<Item = Endpoint> {
    nodes.iter().filter_map(|node| Endpoint::parse(split_name(node).0, None).ok())
}

fn host_names(nodes: &[String]) -> impl Iterator<Item = Endpoint> {
    endpoints(nodes).filter(|node| node.ip().is_none() && !node.is_plain())
}
