//! `GET /` for people with a browser. How the cluster is stands in the page; its script keeps that up to date, and shows
//! and changes keys through the API, with the rights of who reads it.

use std::sync::LazyLock;

use serde_json::json;

use crate::api::health::health_text;
use crate::api::summary::Summary;
use crate::api::view::{Member, NodeView};
use crate::config::{Rights, host_and_port};
use crate::http::response::Response;
use crate::http::status::Status;
use crate::replica::io::RoleName;
use crate::secrets::sha256_base64;

/// `GET /` for shells, and `GET /help`.
pub(super) const ROOT: &str = concat!("Keva ", env!("KEVA_VERSION"), include_str!("root.txt"));
const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = include_str!("page/page.css");
const SCRIPT: &str = concat!(include_str!("page/status.js"), include_str!("page/keys.js"));
/// Nothing is loaded from elsewhere, sent or framed. The only style and script are the ones above, known by their SHA-256.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let [style, script] = [STYLE, SCRIPT].map(|text| sha256_base64(text.as_bytes()));
    format!(
        "default-src 'none'; style-src 'sha256-{style}'; script-src 'sha256-{script}'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )
});

/// Text inside HTML.
fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    text.replace('"', "&quot;").replace('\'', "&#39;")
}

/// The page, for somebody with these rights. `is_anonymous`: he may have more with a token.
pub(super) fn html(view: &NodeView<'_>, rights: &Rights, is_anonymous: bool) -> Response {
    let rights = json!({ "read": rights.read, "write": rights.write, "anonymous": is_anonymous }).to_string();
    let page = format!(
        include_str!("page/page.html"),
        name = escaped(view.own_identity()),
        style = STYLE,
        cluster = cluster(view),
        node = escaped(&node_text(view)),
        rights = escaped(&rights),
        script = SCRIPT,
    );
    Response { policy: Some(&POLICY), is_negotiated: true, ..Response::new(Status::OK, HTML, page) }
}

fn node_text(view: &NodeView<'_>) -> String {
    let status = &view.status;
    format!(
        "role: {}, term {}\nentries: {} committed, {} applied\n{}",
        status.role.as_str(),
        status.term,
        status.commit_index,
        status.applied_index,
        health_text(status)
    )
}

/// How the cluster is, as HTML.
fn cluster(view: &NodeView<'_>) -> String {
    let Summary { text, spare, problems, .. } = Summary::of(view);
    let class = match (spare.is_some(), problems.is_empty()) {
        (false, _) => "bad",
        (true, false) => "warn",
        (true, true) => "good",
    };
    let mut html =
        format!("<p id=\"summary\" role=\"status\"><b class=\"{class}\">{}</b></p>\n", escaped(&text));
    if !problems.is_empty() {
        let items = problems.iter().map(|line| format!("<li>{}</li>", escaped(line)));
        html += &format!("<ul id=\"problems\">{}</ul>\n", items.collect::<String>());
    }
    html += "<div class=\"wide\"><table>\n<thead><tr><th scope=\"col\">Node</th><th scope=\"col\">Role</th>\
             <th scope=\"col\">State</th><th scope=\"col\">Behind</th><th scope=\"col\">Disk</th>\
             <th scope=\"col\">Version</th></tr></thead>\n<tbody>\n";
    html.extend(view.members.iter().map(|member| row(view, member)));
    html += "</tbody></table></div>\n";
    if let Some(leader) = view.leader().filter(|_| view.status.role != RoleName::Leader) {
        let leader = escaped(leader);
        html += &format!("<p>The page of {leader} says more about the others: it leads.</p>\n");
    }
    html
}

fn row(view: &NodeView<'_>, member: &Member<'_>) -> String {
    let mut name = escaped(member.identity);
    if member.number != view.status.id {
        let authority = escaped(&host_and_port(member.address, member.user_port));
        name = format!("<a href=\"//{authority}/\">{name}</a>");
    }
    let role = if member.connected { member.role.unwrap_or("?") } else { "<b class=\"bad\">down</b>" };
    // Only a leader can tell how far anybody is, itself included; and not of who was down before it led.
    let lag = member.lag.filter(|_| view.status.role == RoleName::Leader && member.connected);
    format!(
        "<tr><th scope=\"row\">{name}</th><td>{role}</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td></tr>\n",
        member.state.as_str(),
        lag.map_or_else(|| String::from("?"), |lag| lag.to_string()),
        disk(view, member),
        escaped(member.version.unwrap_or("?"))
    )
}

/// Every node knows about its own disk, and hears from the leader about the others.
fn disk(view: &NodeView<'_>, member: &Member<'_>) -> &'static str {
    let status = &view.status;
    let is_full = if member.number == status.id {
        Some(status.is_full)
    } else if Some(member.number) == status.leader {
        Some(status.leader_is_full)
    } else {
        (status.leader.is_some() && member.is_there()).then_some(member.is_full())
    };
    match is_full {
        Some(true) => "<b class=\"bad\">full</b>",
        Some(false) => "ok",
        None => "?",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_become_markup() {
        assert_eq!(
            escaped("<b a=\"x\" b='y'>&amp;\u{fc}"),
            "&lt;b a=&quot;x&quot; b=&#39;y&#39;&gt;&amp;amp;\u{fc}"
        );
    }
}
