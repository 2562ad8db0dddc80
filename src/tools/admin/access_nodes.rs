//! Finds the nodes that `keva access add` writes into an access file.

use std::path::Path;

use crate::client::cluster::Member;
use crate::client::transport::endpoint::Endpoint;
use crate::client::{Client, Error};
use crate::common::config::{member_address, nodes_for_clients, put_names_first};
use crate::common::secrets::{AccessFile, AccessNotes, split_name, with_name};
use crate::tools::admin::access_certificate::{further_names, warn_of_omitted_names};
use crate::tools::admin::access_login::Credentials;

/// Asks the cluster for the nodes to list in the access file. `given` is the list of `--endpoint`, and `old` is the
/// file that is updated.
pub(super) fn fetch_nodes(
    client: &mut Client,
    credentials: &Credentials,
    given: &[String],
    old: Option<&AccessFile>,
) -> Result<Vec<String>, Error> {
    let members = client.call().cluster()?.members;
    let mut nodes = node_list(client.endpoint(), &members, credentials);
    if credentials.pins.is_empty() && !nodes.iter().any(|node| node.starts_with("http://")) {
        let mut earlier = old.map(|old| old.notes.nodes.clone()).unwrap_or_default();
        earlier.extend_from_slice(credentials.notes.endpoints());
        let addresses: Vec<String> = members.iter().map(address_of).collect();
        let names = further_names(client, given, &earlier, &addresses);
        put_names_first(&mut nodes, names, |node| addresses.iter().any(|address| address == node));
        warn_of_omitted_names(&[given, &earlier].concat(), &nodes);
    }
    Ok(nodes)
}

fn address_of(member: &Member) -> String {
    member_address(&member.identity, &member.address, member.user_port)
}

/// Returns a warning if an update of the access file at `path` drops its first address. That address may be a proxy,
/// which `keva access add` finds only when it is itself run through the proxy.
pub(super) fn dropped_node_warning(path: &Path, old: &AccessNotes, nodes: &[String]) -> Option<String> {
    // An entry with a host name is a member, and so not a proxy.
    let (first, None) = split_name(old.nodes.first()?) else { return None };
    let is_kept = nodes.iter().any(|node| split_name(node).0 == first);
    if nodes.is_empty() || is_kept || !old.endpoint.is_empty() {
        return None;
    }
    Some(format!(
        "{} no longer names {first}; if clients need that address, for example because it is a proxy, add \
         this line to the file: # keva-endpoint: {first}",
        path.display()
    ))
}

/// The nodes to list in the access file, each with the scheme that it needs.
fn node_list(answered: &Endpoint, members: &[Member], credentials: &Credentials) -> Vec<String> {
    let addresses = members.iter().map(address_of);
    let addresses = nodes_for_clients(&answered.to_string(), addresses, |address| {
        answered.for_node(address).is_ok_and(|endpoint| answered.leads_to(&endpoint))
    });

    // Pins show that the nodes have TLS, even if the administrator has not used it. Every node takes http://
    // from its own host, so there only the administrator's file shows that other hosts need it too.
    let has_pins = !credentials.pins.is_empty();
    let lacks_tls =
        answered.is_plain() && credentials.notes.nodes.iter().any(|node| is_plain_and_remote(node));

    let mut nodes = Vec::new();
    for address in addresses {
        let Ok(endpoint) = answered.for_node(&address) else { continue };
        let is_plain = endpoint.is_plain() || lacks_tls;
        let scheme = if is_plain && !has_pins { "http://" } else { "" };
        let member = members.iter().find(|member| address_of(member) == address);
        let name = member.and_then(|member| member.host_name.as_deref());
        nodes.push(with_name(&format!("{scheme}{endpoint}"), name));
    }
    nodes
}

fn is_plain_and_remote(node: &str) -> bool {
    Endpoint::parse(split_name(node).0, None)
        .is_ok_and(|endpoint| endpoint.is_plain() && !endpoint.is_local())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::secrets::Pin;

    fn members(addresses: &[&str]) -> Vec<Member> {
        let member = |address: &&str| Member {
            identity: "box".into(),
            address: (*address).into(),
            user_port: 80,
            ..Member::default()
        };
        addresses.iter().map(member).collect()
    }

    #[test]
    fn the_list_has_what_another_host_can_use() {
        let rows: [(&str, &[&str], bool, &str); 10] = [
            ("localhost", &["192.0.2.1", "2001:db8::1", "192.0.2.1"], true, "192.0.2.1:80,[2001:db8::1]:80"),
            ("b:80", &["a", "b"], true, "a:80,b:80"),
            ("proxy:443", &["a", "b"], true, "proxy:443,a:80,b:80"),
            ("localhost", &["0.0.0.0"], true, "box:80"),
            ("localhost", &["127.0.0.2"], true, "127.0.0.2:80"),
            ("a:80", &["127.0.0.1"], true, "a:80"),
            ("localhost", &["a\ninsecure", "b"], true, "b:80"),
            ("http://a:80", &["a", "b"], false, "http://a:80,http://b:80"),
            ("http://a:80", &["a", "b"], true, "a:80,b:80"),
            ("http://localhost", &["a"], false, "a:80"),
        ];
        for (answered, addresses, has_pins, expected) in rows {
            let endpoint = Endpoint::parse(answered, None).expect("an endpoint");
            let mut credentials = Credentials::default();
            if has_pins {
                credentials.pins.push(Pin::parse(&format!("sha256//{}=", "A".repeat(43))).expect("a pin"));
            }
            let nodes = node_list(&endpoint, &members(addresses), &credentials);
            assert_eq!(nodes.join(","), expected, "{answered}");
        }
    }

    #[test]
    fn a_name_of_a_member_is_no_further_node() {
        let answered = Endpoint::with_addresses(vec!["192.0.2.2:80".parse().expect("an address")]);
        let nodes = node_list(&answered, &members(&["192.0.2.1", "192.0.2.2"]), &Credentials::default());
        assert_eq!(nodes, ["192.0.2.1:80", "192.0.2.2:80"]);
    }

    #[test]
    fn on_the_host_of_a_node_the_file_in_use_shows_that_there_is_no_tls() {
        let answered = Endpoint::parse("http://localhost", None).expect("an endpoint");
        for (known, expected) in [("http://a:80", "http://b:80"), ("a:80", "b:80"), ("http://[::1]", "b:80")]
        {
            let mut credentials = Credentials::default();
            credentials.notes.nodes.push(known.into());
            assert_eq!(node_list(&answered, &members(&["b"]), &credentials), [expected], "{known}");
        }
    }
}
