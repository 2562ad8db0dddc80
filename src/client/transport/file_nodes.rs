//! The nodes that a client takes from its access file, if neither `--endpoint` nor `KEVA_ENDPOINT` names any.

use std::time::Duration;

use crate::client::host::Host;
use crate::client::transport::endpoint::{ENDPOINT_DEFAULT, Endpoint};
use crate::secrets::{AccessFile, AccessNotes};

/// A connection within this host is accepted or refused at once, unless a firewall drops it.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_millis(100);

/// The nodes to try, in this order. Empty if the file names none.
pub(super) fn file_nodes(host: &dyn Host, file: &AccessFile) -> Vec<String> {
    // Without TLS, the token would cross the network in the clear, although the user has named no other host.
    if cfg!(not(feature = "tls")) && !file.pins.is_empty() {
        return Vec::new();
    }

    with_default_node(&file.notes, || has_default_node(host))
}

/// The default node may be the only one within reach: through a tunnel, or the forwarded port of a container.
/// It comes before other hosts, because it is nearer, and after the nodes that the file names on this host.
fn with_default_node(notes: &AccessNotes, is_listening: impl FnOnce() -> bool) -> Vec<String> {
    let mut nodes = notes.endpoints().to_vec();
    let is_users_list = !notes.endpoint.is_empty();
    let endpoints: Vec<Endpoint> = nodes.iter().filter_map(|node| Endpoint::parse(node, None).ok()).collect();
    let names_default = endpoints.iter().any(|endpoint| endpoint.to_string() == ENDPOINT_DEFAULT);
    if is_users_list || nodes.is_empty() || names_default || !is_listening() {
        return nodes;
    }

    let position = if endpoints.iter().any(Endpoint::is_local) { nodes.len() } else { 0 };
    nodes.insert(position, ENDPOINT_DEFAULT.to_owned());
    nodes
}

/// On most hosts nothing listens there. Such an entry would count as a node that is down.
fn has_default_node(host: &dyn Host) -> bool {
    let address = ENDPOINT_DEFAULT.parse().expect("it is an address with a port");
    host.connect(address, None, LOCAL_CONNECT_TIMEOUT).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_on_the_default_port_is_always_tried() {
        let rows = [
            ("a,b", "127.0.0.1:8380,a,b"),
            ("127.0.0.1:9480,a", "127.0.0.1:9480,a,127.0.0.1:8380"),
            ("a,http://127.0.0.1:8380", "a,http://127.0.0.1:8380"),
        ];
        for (list, expected) in rows {
            let nodes: Vec<String> = list.split(',').map(String::from).collect();
            let generated = AccessNotes { nodes: nodes.clone(), ..AccessNotes::default() };
            assert_eq!(with_default_node(&generated, || true).join(","), expected);
            assert_eq!(with_default_node(&generated, || false), nodes);

            let users = AccessNotes { endpoint: nodes.clone(), ..AccessNotes::default() };
            assert_eq!(with_default_node(&users, || true), nodes);
        }
    }
}
