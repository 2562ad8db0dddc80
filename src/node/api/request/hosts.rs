//! The host names that a node accepts, and its protection against requests from foreign web pages.
//!
//! The owner of a domain can point it at any address. Once `evil.example` resolves to this node, a browser
//! treats that site's pages and the node as one origin, and the pages can read and write all keys (DNS
//! rebinding). But the browser sends the name in `Host`, and a page cannot change that header, so the node
//! refuses names that are not its own. IP addresses are safe because they cannot be rebound. Local host names
//! are controlled by the local network, which the operator already trusts.

use crate::common::config::host_and_port;
use crate::node::api::request::target::{Target, authority, shortened};
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;

/// The default port of `http://`.
const HTTP_PORT: u16 = 80;

/// The names that are accepted in addition to IP addresses and `localhost`. The default is none.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct HostNames {
    nodes: Vec<String>,
    configured: Vec<String>,
}

impl HostNames {
    /// Collects the accepted names. `nodes`: the names of the nodes and of this host. `configured`: `host_names` and
    /// `--host-names`.
    #[must_use]
    pub fn new(nodes: &[&str], configured: &[String]) -> HostNames {
        let nodes = nodes.iter().flat_map(|name| HostNames::forms_of(name)).collect();
        HostNames { nodes, configured: configured.to_vec() }
    }

    /// The variants of a host name: with and without its domain, and with `.local` (multicast DNS). An IP
    /// address has none.
    #[must_use]
    pub(crate) fn forms_of(name: &str) -> Vec<String> {
        if is_address(name.as_bytes()) {
            return vec![name.to_owned()];
        }
        let short = name.split('.').next().unwrap_or(name);
        vec![name.to_owned(), format!("{name}.local"), short.to_owned(), format!("{short}.local")]
    }

    /// Refuses a request for an unknown host name. A request without a name is accepted: it is not from a
    /// browser.
    ///
    /// # Errors
    /// 421 if the name is unknown.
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
            "{} is not one of this node's names; use its IP address, or add the name to host_names in \
             keva.toml or to --host-names",
            shortened(&String::from_utf8_lossy(authority))
        );
        Err(Problem::new(Status::MISDIRECTED_REQUEST, "unknown-host", detail))
    }

    /// The `https://` URL of the same resource on the same port. It has the host name that the client used,
    /// or `own_address` if the client used none. `None`: the name is not this node's, so the client must not
    /// be redirected to it.
    pub(crate) fn https_location(&self, head: &RequestHead<'_, '_>, own_address: &str) -> Option<String> {
        if self.check(head).is_err() {
            return None;
        }

        let authority = std::str::from_utf8(authority(head)).ok()?;
        let last_part = authority.rsplit(':').next().unwrap_or_default();
        let port = last_part.parse().unwrap_or(HTTP_PORT);
        let host = std::str::from_utf8(host_of(authority.as_bytes())).ok()?;
        let address = if host.is_empty() { own_address.to_owned() } else { host_and_port(host, port) };

        let Target { path, query } = Target::parse(head.target).ok()?;
        let mark = if query.is_empty() { "" } else { "?" };
        let location = format!("https://{address}{path}{mark}{query}");
        if location.is_ascii() { Some(location) } else { None }
    }

    /// Refuses a write that was sent by a page of another origin.
    ///
    /// A page of any site can make a visitor's browser send a `POST`, although it cannot read the response. A
    /// browser inside a trusted network would then write for an outsider. Such requests are recognized by
    /// headers that only browsers add.
    ///
    /// # Errors
    /// 403 for such a write.
    pub(crate) fn refuse_cross_site(&self, head: &RequestHead<'_, '_>) -> Result<(), Problem> {
        let writes = matches!(head.method, "POST" | "PUT" | "DELETE" | "LOCK" | "UNLOCK");
        if !writes || !self.is_cross_site(head) {
            return Ok(());
        }

        let detail = "a browser sent this request for a web page of another origin, so nothing was changed; \
                      if a proxy serves the page and the node as one origin, add the page's host name to \
                      host_names in keva.toml; otherwise send the request from your own server";
        Err(Problem::new(Status::FORBIDDEN, "cross-site", detail))
    }

    /// Whether a web page of another origin has sent the request. `Sec-Fetch-Site` (W3C Fetch Metadata) decides if it
    /// is present, but without TLS browsers send it only to localhost. `Origin` (RFC 6454) comes with every write and
    /// is compared with `Host`. A proxy may have rewritten `Host`, so origins that the operator lists in `host_names`
    /// are accepted too.
    fn is_cross_site(&self, head: &RequestHead<'_, '_>) -> bool {
        let has_fetch_site = head.values("sec-fetch-site").next().is_some();
        if has_fetch_site {
            return head.values("sec-fetch-site").any(|site| !matches!(site, b"same-origin" | b"none"));
        }

        let node = authority(head);
        head.values("origin").any(|origin| !self.is_own_origin(origin, node))
    }

    /// Whether pages from `origin` count as this node's own. `node` is the host and port that the request names.
    fn is_own_origin(&self, origin: &[u8], node: &[u8]) -> bool {
        let page = origin.strip_prefix(b"http://").or_else(|| origin.strip_prefix(b"https://"));
        let Some(page) = page else { return false };
        page.eq_ignore_ascii_case(node) || is_listed(&self.configured, host_of(page))
    }
}

fn is_listed(names: &[String], host: &[u8]) -> bool {
    names.iter().any(|name| name.as_bytes().eq_ignore_ascii_case(host))
}

/// Strips the port, the brackets of an IPv6 address and a trailing dot.
fn host_of(authority: &[u8]) -> &[u8] {
    let host = match authority.strip_prefix(b"[") {
        Some(rest) => rest.split(|byte| *byte == b']').next().unwrap_or_default(),
        None => authority.split(|byte| *byte == b':').next().unwrap_or_default(),
    };
    host.strip_suffix(b".").unwrap_or(host)
}

/// Whether the host is an IP address rather than a name. A name never ends with a numeric label: no such top-level
/// domain exists, and browsers read `127.1` as an address.
fn is_address(host: &[u8]) -> bool {
    let last = host.rsplit(|byte| *byte == b'.').next().unwrap_or_default();
    let is_numeric = !last.is_empty() && last.iter().all(u8::is_ascii_digit);
    is_numeric || host.contains(&b':')
}
