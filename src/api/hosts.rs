//! The names under which clients may ask this node.
//!
//! Whoever owns a name can make it lead anywhere. A browser takes a page of `evil.example` and this node for one origin
//! as soon as that name leads here, and the page may read and write everything (DNS rebinding). But the browser says in
//! `Host` which name it followed, and no page can change that. Nobody can own an address. The names of a network's own hosts
//! belong to whoever answers for them there, and who trusts that network with a node trusts him, too.

use crate::api::query::shortened;
use crate::api::target::{Target, authority};
use crate::config::host_and_port;
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::status::Status;

/// The port of an `http://` address that names none.
const HTTP_PORT: u16 = 80;

/// The names that are known besides addresses and `localhost`. By default there are none.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct HostNames {
    nodes: Vec<String>,
    configured: Vec<String>,
}

impl HostNames {
    /// `nodes`: what the nodes and this host are called. `configured`: what the operator adds.
    #[must_use]
    pub fn new(nodes: &[&str], configured: &[String]) -> HostNames {
        let names = nodes.iter().flat_map(|name| HostNames::forms_of(name));
        HostNames { nodes: names.collect(), configured: configured.to_vec() }
    }

    /// What a host of this name is also called: without its domain, and as multicast DNS has it. An address is only itself.
    #[must_use]
    pub fn forms_of(name: &str) -> Vec<String> {
        if is_address(name.as_bytes()) {
            return vec![name.to_owned()];
        }
        let short = name.split('.').next().unwrap_or(name);
        vec![name.to_owned(), format!("{name}.local"), short.to_owned(), format!("{short}.local")]
    }

    /// Refuses a request that was sent to another name. Who names none is no browser.
    ///
    /// # Errors
    /// It was.
    pub fn check(&self, head: &RequestHead<'_, '_>) -> Result<(), Problem> {
        let authority = authority(head);
        let host = host_of(authority);
        let is_known = host.is_empty()
            || is_address(host)
            || host.eq_ignore_ascii_case(b"localhost")
            || is_listed(&self.nodes, host)
            || is_listed(&self.configured, host);
        if is_known {
            return Ok(());
        }
        let detail = format!(
            "{} is none of this node's names; ask it by its address, or add the name to host_names in keva.toml",
            shortened(&String::from_utf8_lossy(authority))
        );
        Err(Problem::new(Status::MISDIRECTED_REQUEST, "unknown-host", detail))
    }

    /// The address of the same resource for `https://`, which the same port serves. It has the name that the client used, or
    /// `own` if the client used none. `None`: the name is not this node's, and the client must not be led there.
    pub(super) fn https_location(&self, head: &RequestHead<'_, '_>, own: &str) -> Option<String> {
        self.check(head).ok()?;
        let authority = std::str::from_utf8(authority(head)).ok()?;
        let port = authority.rsplit(':').next().and_then(|port| port.parse().ok()).unwrap_or(HTTP_PORT);
        let place = match std::str::from_utf8(host_of(authority.as_bytes())).ok()? {
            "" => own.to_owned(),
            host => host_and_port(host, port),
        };
        let Target { path, query } = Target::parse(head.target).ok()?;
        let mark = if query.is_empty() { "" } else { "?" };
        Some(format!("https://{place}{path}{mark}{query}")).filter(|location| location.is_ascii())
    }

    /// Refuses a request that writes and was made by a page of another origin.
    ///
    /// A page of any site can make the browser of whoever reads it send a `POST`, although it cannot read the answer.
    /// Inside a trusted network, browsers would so carry out what strangers want. Such requests are told by what
    /// browsers add to them, and programs that are no browsers do not.
    ///
    /// # Errors
    /// It was.
    pub fn refuse_cross_site(&self, head: &RequestHead<'_, '_>) -> Result<(), Problem> {
        let writes = matches!(head.method, "POST" | "PUT" | "DELETE");
        if !writes || !self.is_cross_site(head) {
            return Ok(());
        }
        let detail = "a browser sent this request for a web page of another origin, so nothing was changed; pages may only \
                      write to the origin that they come from: if a proxy makes page and node one origin, add the name in \
                      the page's address to host_names in keva.toml, else let the page ask a program of yours that sends the \
                      request";
        Err(Problem::new(Status::FORBIDDEN, "cross-site", detail))
    }

    /// `Sec-Fetch-Site` (W3C Fetch Metadata) says it; but without TLS browsers send it only to this machine. `Origin`
    /// (RFC 6454) comes with every request that writes, and is compared with the name under which the page knows this
    /// node. A proxy may have put its own name for the node into `Host`: then only the operator can tell which pages
    /// are meant.
    fn is_cross_site(&self, head: &RequestHead<'_, '_>) -> bool {
        let mut sites = head.values("sec-fetch-site").peekable();
        if sites.peek().is_some() {
            return !sites.all(|site| matches!(site, b"same-origin" | b"none"));
        }
        let node = authority(head);
        head.values("origin").any(|origin| {
            let page = origin.strip_prefix(b"http://").or_else(|| origin.strip_prefix(b"https://"));
            !page.is_some_and(|page| {
                page.eq_ignore_ascii_case(node) || is_listed(&self.configured, host_of(page))
            })
        })
    }
}

fn is_listed(names: &[String], host: &[u8]) -> bool {
    names.iter().any(|name| name.as_bytes().eq_ignore_ascii_case(host))
}

/// Without the port, the brackets of IPv6 and the dot that may end a name.
fn host_of(authority: &[u8]) -> &[u8] {
    let (rest, end) = authority.strip_prefix(b"[").map_or((authority, b':'), |rest| (rest, b']'));
    let host = rest.split(|byte| *byte == end).next().unwrap_or_default();
    host.strip_suffix(b".").unwrap_or(host)
}

/// No name ends with a number: there is no such top-level domain, and browsers read `127.1` as an address.
fn is_address(host: &[u8]) -> bool {
    let last = host.rsplit(|byte| *byte == b'.').next().unwrap_or_default();
    host.contains(&b':') || !last.is_empty() && last.iter().all(u8::is_ascii_digit)
}
