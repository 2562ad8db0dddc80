//! `/v1/access?file`: an access file for this cluster, to which the client adds a token that it generates itself.

use crate::common::config::{
    host_and_port, nodes_for_clients, parse_address, parse_host_and_port, put_names_first,
};
use crate::common::content_type::TEXT;
use crate::common::secrets::{AccessFile, AccessNotes, DefaultScheme, with_name};
use crate::node::api::request::HttpRequest;
use crate::node::api::request::target::authority;
use crate::node::api::responder::{Answer, NodeState, Responder};
use crate::node::api::status::view::Member;
use crate::node::http::response::{Response, SANDBOX};
use crate::node::http::status::Status;
use crate::node::replica::io::Reply;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

#[derive(Debug)]
pub(super) struct FileResponder {
    /// The host and port at which the client has reached this node.
    asked_at: String,
}

impl FileResponder {
    pub(super) fn new(request: &HttpRequest<'_>) -> FileResponder {
        let default_port = if request.is_tls { HTTPS_PORT } else { HTTP_PORT };
        let named = String::from_utf8_lossy(authority(request.head));
        let asked_at = match parse_host_and_port(&named, default_port) {
            Some((host, port)) if parse_address(&host).is_ok() => host_and_port(&host, port),
            _ => String::from("localhost"),
        };
        FileResponder { asked_at }
    }
}

impl Responder for FileResponder {
    fn respond(&self, _reply: Reply, node: &dyn NodeState) -> Answer {
        let view = node.view();
        let addresses = view.members.iter().map(Member::client_address);
        let nodes = nodes_for_clients(&self.asked_at, addresses, |address| address == self.asked_at);

        let name_of =
            |address: &str| view.members.iter().find(|member| member.client_address() == address)?.host_name;
        let trust = &node.access().trust;
        let scheme = if trust.offers_tls { "" } else { "http://" };
        let mut notes = AccessNotes {
            nodes: nodes
                .iter()
                .map(|address| with_name(&format!("{scheme}{address}"), name_of(address)))
                .collect(),
            endpoint: Vec::new(),
            authorities: trust.secrets.authorities(),
        };
        if trust.has_own_certificate {
            let is_member =
                |address: &str| view.members.iter().any(|member| member.client_address() == address);
            put_names_first(&mut notes.nodes, Vec::new(), is_member);
        }
        let text =
            AccessFile::text_without_token(&trust.pins(), &notes, DefaultScheme::new(trust.offers_tls));
        Ok(Response { policy: Some(SANDBOX), ..Response::new(Status::OK, TEXT, text) })
    }
}
