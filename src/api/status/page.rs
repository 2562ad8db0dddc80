//! The pages for people: `GET /` and `GET /help`.
//!
//! The HTML of `/` contains the cluster's status. Its script refreshes that status, shows and edits keys, and
//! changes the cluster, all through the API with the user's rights.

use std::sync::LazyLock;

use serde_json::json;

use crate::api::status::health::health_text;
use crate::api::status::summary::Summary;
use crate::api::status::view::{Member, NodeView};
use crate::config::{Rights, host_and_port};
use crate::help::{self, TOPICS, Topic};
use crate::http::response::{Response, TEXT};
use crate::http::status::Status;
use crate::raft::quorum::majority;
use crate::replica::io::{ReplicaStatus, RoleName};
use crate::secrets::sha256_base64;

/// The overview of the API, shown by `GET /` as text and by `GET /help`.
pub(crate) const ROOT: &str = concat!("Keva ", env!("KEVA_VERSION"), include_str!("../root.txt"));
const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = include_str!("../page/page.css");
const SCRIPT: &str = concat!(
    include_str!("../page/status.js"),
    include_str!("../page/keys.js"),
    include_str!("../page/members.js"),
    include_str!("../page/help.js")
);
/// Forbids external resources, form submission and framing. Only the style and script above are allowed, by
/// SHA-256.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let style = sha256_base64(STYLE.as_bytes());
    let script = sha256_base64(SCRIPT.as_bytes());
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
pub(crate) fn text(text: &str) -> Response {
    Response { is_negotiated: true, ..Response::new(Status::OK, TEXT, text) }
}

/// The HTML form: `main` inside the frame that all pages share. `title` is not escaped yet.
fn page(title: &str, main: &str) -> Response {
    let page =
        format!(include_str!("../page/frame.html"), title = escaped(title), style = STYLE, main = main);
    Response { policy: Some(&POLICY), is_negotiated: true, ..Response::new(Status::OK, HTML, page) }
}

/// `GET /help`.
pub(crate) fn help_index(is_html: bool) -> Response {
    if !is_html {
        return text(&format!("{ROOT}\nHelp pages at /help/TOPIC:\n\n{}", help::list()));
    }
    let main = format!(include_str!("../page/help.html"), topics = topics(), api = escaped(ROOT));
    page("help", &main)
}

/// The help topics as list items.
fn topics() -> String {
    let item = |Topic { name, about, .. }: &Topic| {
        format!("<li><a href=\"/help/{name}\">{name}</a>: {about}</li>\n")
    };
    TOPICS.iter().map(item).collect()
}

/// `GET /help/TOPIC`. `None`: there is no such topic.
pub(crate) fn help_topic(topic: &str, is_html: bool) -> Option<Response> {
    if !is_html {
        return help::text(topic).map(text);
    }
    let main = help::html(topic)?;
    Some(page(&format!("help {topic}"), main))
}

/// The status page for a client with these rights. `is_anonymous`: the client may get more rights by logging
/// in.
pub(crate) fn html(view: &NodeView<'_>, rights: &Rights, is_anonymous: bool) -> Response {
    let rights = json!({ "read": rights.read, "write": rights.write, "anonymous": is_anonymous }).to_string();
    let main = format!(
        include_str!("../page/page.html"),
        cluster = cluster(view),
        node = escaped(&node_text(view)),
        rights = escaped(&rights),
        topics = topics(),
        script = SCRIPT,
    );
    page(view.own_identity(), &main)
}

fn node_text(view: &NodeView<'_>) -> String {
    let ReplicaStatus { role, term, commit_index, applied_index, .. } = &view.status;
    let role = role.as_str();
    let health = health_text(&view.status);
    format!("role: {role}, term {term}\nentries: {commit_index} committed, {applied_index} applied\n{health}")
}

/// The cluster's status as HTML. It always has the same parts, so that a refresh leaves the table and its
/// buttons in place.
fn cluster(view: &NodeView<'_>) -> String {
    let Summary { text, failures_tolerated, is_degraded, problems, .. } = Summary::of(view);
    let class = if failures_tolerated.is_none() {
        "bad"
    } else if is_degraded || !problems.is_empty() {
        "warn"
    } else {
        "good"
    };
    let mut html =
        format!("<p id=\"summary\" role=\"status\"><b class=\"{class}\">{}</b></p>\n", escaped(&text));

    let items = problems.iter().map(|problem| format!("<li>{}</li>", escaped(&problem.text)));
    html += &format!("<ul id=\"problems\">{}</ul>\n", items.collect::<String>());
    html += &figures(&view.status);

    html += "<div class=\"wide\"><table>\n<thead><tr><th scope=\"col\">Node</th><th scope=\"col\">Role</th>\
             <th scope=\"col\">State</th><th scope=\"col\">Behind</th><th scope=\"col\">Disk</th>\
             <th scope=\"col\">Version</th></tr></thead>\n<tbody>\n";
    html.extend(view.members.iter().map(|member| row(view, member)));
    html += "</tbody></table></div>\n";

    html += "<p>";
    if view.status.role != RoleName::Leader
        && let Some(leader) = view.leader()
    {
        html += &format!("The page of the leader, {}, shows more about the other nodes.", escaped(leader));
    }
    html + "</p>\n"
}

/// The number and size of the keys, and this node's memory.
fn figures(status: &ReplicaStatus) -> String {
    let memory = memory(status);
    format!(
        "<dl id=\"figures\"><div><dt>Keys</dt><dd>{}</dd></div>\
         <div><dt>Size of the data</dt><dd>{}</dd></div>\
         <div><dt>Memory of this node</dt><dd>{memory}</dd></div></dl>\n",
        status.keys,
        size(status.data_bytes)
    )
}

fn memory(status: &ReplicaStatus) -> String {
    let Some(memory) = status.memory else { return String::from("?") };

    let used = status.data_memory_bytes;
    let limit = memory.data_bytes_max;
    let high = limit / 10 * 9;
    let meter =
        format!("<meter aria-hidden=\"true\" value=\"{used}\" high=\"{high}\" max=\"{limit}\"></meter>");
    let process = format!("{} of {}", size(memory.process_bytes), size(memory.process_bytes_max));
    format!("{process}; for keys {} of {} {meter}", size(used), size(limit))
}

/// A size for people, rounded down to one decimal.
fn size(bytes: u64) -> String {
    for (name, unit) in [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)] {
        if bytes >= unit {
            let whole = bytes / unit;
            let tenths = bytes % unit * 10 / unit;
            return format!("{whole}.{tenths} {name}");
        }
    }
    format!("{bytes} B")
}

/// What an administrator can do with a member, as `members.js` names it, and the question to ask first.
fn offer(view: &NodeView<'_>, member: &Member<'_>) -> Option<(&'static str, String)> {
    let name = member.identity;
    let leader = view.leader()?;
    // A removal goes by name, so it would also remove the node that is replacing a lost one.
    if name == leader || member.is_lost {
        return None;
    }

    if member.votes && member.leads && member.counts() {
        let question =
            format!("Make {name} the leader instead of {leader}? Writes pause until {name} has taken over.");
        return Some(("transfer", question));
    }

    // The leader's report decides: a node that only this node cannot reach is not dead.
    if member.trouble.silent_ms.is_none() || member.number == view.status.id {
        return None;
    }
    let votes = if !member.votes {
        String::from("It has no vote, so the majority stays the same")
    } else if view.spares().next().is_some() {
        String::from("A spare gets its vote")
    } else {
        let left = view.voters().count().saturating_sub(1);
        format!("Then {} of the {left} remaining voters must run", majority(left))
    };
    let question = format!(
        "Remove {name} from the cluster? {votes}. To join again, {name} must start with an empty working \
         directory."
    );
    Some(("remove", question))
}

fn row(view: &NodeView<'_>, member: &Member<'_>) -> String {
    let mut name = escaped(member.identity);
    if member.number != view.status.id {
        let authority = escaped(&host_and_port(member.address, member.user_port));
        name = format!("<a href=\"//{authority}/\">{name}</a>");
    }

    let mut attributes = String::new();
    if let Some((kind, question)) = offer(view, member) {
        let node = escaped(member.identity);
        let question = escaped(&question);
        attributes = format!(" data-offer=\"{kind}\" data-node=\"{node}\" data-question=\"{question}\"");
    }

    let role = if member.connected { member.role.unwrap_or("?") } else { "<b class=\"bad\">down</b>" };
    let state = member.state;
    // Only the leader knows the lag, and not for a node that has been down since before its term.
    let knows_lag = view.status.role == RoleName::Leader && member.connected;
    let lag = if knows_lag && let Some(lag) = member.lag { lag.to_string() } else { String::from("?") };
    let disk = match is_disk_full(view, member) {
        Some(true) => "<b class=\"bad\">full</b>",
        Some(false) => "ok",
        None => "?",
    };
    let version = escaped(member.version.unwrap_or("?"));
    format!(
        "<tr><th scope=\"row\">{name}</th><td{attributes}>{role}</td><td>{state}</td><td>{lag}</td>\
         <td>{disk}</td><td>{version}</td></tr>\n"
    )
}

/// A node knows the state of its own disk, and learns about the other disks from the leader. `None`: unknown.
fn is_disk_full(view: &NodeView<'_>, member: &Member<'_>) -> Option<bool> {
    let status = &view.status;
    if member.number == status.id {
        Some(status.is_full)
    } else if Some(member.number) == status.leader {
        Some(status.leader_is_full)
    } else if status.leader.is_some() && member.is_up() {
        Some(member.is_full())
    } else {
        None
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
