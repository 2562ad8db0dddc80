//! The pages for people: `GET /` and `GET /help`.
//!
//! The HTML of `/` contains the cluster's status. Its script refreshes that status, and shows and edits keys through
//! the API with the user's rights.

use std::sync::LazyLock;

use serde_json::json;

use crate::api::health::health_text;
use crate::api::summary::Summary;
use crate::api::view::{Member, NodeView};
use crate::config::{Rights, host_and_port};
use crate::help;
use crate::http::response::{Response, TEXT};
use crate::http::status::Status;
use crate::replica::io::{ReplicaStatus, RoleName};
use crate::secrets::sha256_base64;

/// The overview of the API, shown by `GET /` as text and by `GET /help`.
pub(super) const ROOT: &str = concat!("Keva ", env!("KEVA_VERSION"), include_str!("root.txt"));
const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = include_str!("page/page.css");
const SCRIPT: &str = concat!(include_str!("page/status.js"), include_str!("page/keys.js"));
/// Forbids external resources, form submission and framing. Only the style and script above are allowed, by SHA-256.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let [style, script] = [STYLE, SCRIPT].map(|text| sha256_base64(text.as_bytes()));
    format!(
        "default-src 'none'; style-src 'sha256-{style}'; script-src 'sha256-{script}'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )
});

/// Escapes text for HTML content and attribute values.
fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    text.replace('"', "&quot;").replace('\'', "&#39;")
}

/// The text form of a page that also exists as HTML.
pub(super) fn text(text: &str) -> Response {
    Response { is_negotiated: true, ..Response::new(Status::OK, TEXT, text) }
}

/// The HTML form: `main` inside the frame that all pages share. `title` is not escaped yet.
fn page(title: &str, main: &str) -> Response {
    let page = format!(include_str!("page/frame.html"), title = escaped(title), style = STYLE, main = main);
    Response { policy: Some(&POLICY), is_negotiated: true, ..Response::new(Status::OK, HTML, page) }
}

/// `GET /help`.
pub(super) fn help_index(is_html: bool) -> Response {
    if !is_html {
        return text(&format!("{ROOT}\nHelp pages at /help/TOPIC:\n\n{}", help::list()));
    }
    let topics = help::TOPICS
        .map(|(name, about, _)| format!("<li><a href=\"/help/{name}\">{name}</a>: {about}</li>\n"));
    page("help", &format!(include_str!("page/help.html"), topics = topics.concat(), api = escaped(ROOT)))
}

/// `GET /help/TOPIC`. `None`: there is no such topic.
pub(super) fn help_topic(topic: &str, is_html: bool) -> Option<Response> {
    Some(if is_html { page(&format!("help {topic}"), help::html(topic)?) } else { text(help::text(topic)?) })
}

/// The status page for a client with these rights. `is_anonymous`: the client may get more rights by logging in.
pub(super) fn html(view: &NodeView<'_>, rights: &Rights, is_anonymous: bool) -> Response {
    let rights = json!({ "read": rights.read, "write": rights.write, "anonymous": is_anonymous }).to_string();
    let main = format!(
        include_str!("page/page.html"),
        cluster = cluster(view),
        node = escaped(&node_text(view)),
        rights = escaped(&rights),
        script = SCRIPT,
    );
    page(view.own_identity(), &main)
}

fn node_text(view: &NodeView<'_>) -> String {
    let ReplicaStatus { role, term, commit_index, applied_index, .. } = &view.status;
    let (role, health) = (role.as_str(), health_text(&view.status));
    format!("role: {role}, term {term}\nentries: {commit_index} committed, {applied_index} applied\n{health}")
}

/// The cluster's status as HTML.
fn cluster(view: &NodeView<'_>) -> String {
    let Summary { text, spare, problems, .. } = Summary::of(view);
    let class = match (spare.is_some(), problems.is_empty() && !text.starts_with("degraded")) {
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
        html += &format!("<p>The page of the leader, {leader}, shows more about the other nodes.</p>\n");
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
    // Only the leader knows the lag, and not for a node that has been down since before its term.
    let lag = member.lag.filter(|_| view.status.role == RoleName::Leader && member.connected);
    format!(
        "<tr><th scope=\"row\">{name}</th><td>{role}</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td></tr>\n",
        member.state.as_str(),
        lag.map_or_else(|| String::from("?"), |lag| lag.to_string()),
        disk(view, member),
        escaped(member.version.unwrap_or("?"))
    )
}

/// A node knows the state of its own disk, and learns about the other disks from the leader.
fn disk(view: &NodeView<'_>, member: &Member<'_>) -> &'static str {
    let status = &view.status;
    let is_full = if member.number == status.id {
        Some(status.is_full)
    } else if Some(member.number) == status.leader {
        Some(status.leader_is_full)
    } else {
        (status.leader.is_some() && member.is_up()).then_some(member.is_full())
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
