//! The nodes that a client takes from its access file, if neither `--endpoint` nor `KEVA_ENDPOINT` names any.

use std::net::TcpStream;
use std::time::Duration;

use crate::cli::client::endpoint::{ENDPOINT_DEFAULT, Endpoint};
use crate::secrets::AccessFile;

/// A connection within this host is accepted or refused at once, unless a firewall drops it.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_millis(100);

/// The nodes to try, in this order. Empty if the file names none.
///
/// A node on this host comes first, as it does with a file that names no nodes. It is the nearest, and it may
/// be the only one within reach: through a tunnel, or the forwarded port of a container.
pub(super) fn file_nodes(file: &AccessFile) -> Vec<String> {
    // Without TLS, the token would cross the network in the clear, although the user has named no other host.
    if cfg!(not(feature = "tls")) && !file.pins.is_empty() {
        return Vec::new();
    }

    let mut nodes = file.notes.endpoints().to_vec();
    let is_users_list = !file.notes.endpoint.is_empty();
    let names_only_other_hosts = !nodes.is_empty() && !nodes.iter().any(|node| is_local(node));
    if !is_users_list && names_only_other_hosts && has_local_node() {
        nodes.insert(0, ENDPOINT_DEFAULT.to_owned());
    }
    nodes
}

fn is_local(node: &str) -> bool {
    Endpoint::parse(node, None).is_ok_and(|endpoint| endpoint.is_local())
}

/// On most hosts nothing listens there. Such an entry would count as a node that is down.
fn has_local_node() -> bool {
    let address = ENDPOINT_DEFAULT.parse().expect("it is an address with a port");
    TcpStream::connect_timeout(&address, LOCAL_CONNECT_TIMEOUT).is_ok()
}
