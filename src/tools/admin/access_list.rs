//! `keva access list`: the tokens, their rights, and how much each of them is used.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};

use crate::client::access::KnownToken;
use crate::common::token_usage::{LimitStatus, TokenKind, UsageRow, merge_rows};
use crate::common::util::columns::aligned;
use crate::tools::admin::access_addresses::address_table;
use crate::tools::admin::access_limits::{describe_end, describe_quota};
use crate::tools::admin::access_login::Session;
use crate::tools::admin::access_rights::prefixes;
use crate::tools::admin::access_usage::{NodeUsage, ask_all_nodes};
use crate::tools::duration::rough_text;
use crate::tools::failure::Failure;
use crate::tools::mistakes::names::suggestion;
use crate::tools::terminal::output::{print, print_json};
use crate::tools::terminal::table::quoted;

/// The arguments of `keva access list`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct List {
    /// Show only this token, and the addresses from which it was used
    #[arg(conflicts_with = "no_usage")]
    name: Option<String>,

    /// Print JSON, for programs
    #[arg(long)]
    json: bool,

    /// Print only the tokens and their rights, and do not ask every node for its counts
    #[arg(long)]
    no_usage: bool,
}

impl List {
    pub(super) fn run(&self, mut session: Session) -> Result<(), Failure> {
        if let Some(name) = &self.name {
            return self.show_one(session, name);
        }
        if self.json {
            if self.no_usage {
                return print_json(&session.json);
            }
            let nodes = ask_all_nodes(&mut session.client)?;
            return print_json(&json_with_usage(&session.json, &nodes)?);
        }

        print(rights_table(&session.tokens).as_bytes())?;
        if self.no_usage {
            return Ok(());
        }
        let nodes = ask_all_nodes(&mut session.client)?;
        let text = format!("\n{}\n{}", usage_table(&session.tokens, &nodes), node_table(&nodes));
        print(text.as_bytes())
    }

    /// Prints the token `name` and its addresses. A token that was removed has only addresses.
    fn show_one(&self, mut session: Session, name: &str) -> Result<(), Failure> {
        let mut nodes = ask_all_nodes(&mut session.client)?;
        let mut usage = Vec::new();
        for node in &mut nodes {
            if let NodeUsage::Counting(report) = node {
                report.usage.retain(|row| row.name.as_deref() == Some(name));
                usage.extend(report.usage.iter().cloned());
            }
        }
        let hint = suggestion(name, session.tokens.iter().map(|token| token.name.as_str()));
        session.tokens.retain(|token| token.name == name);
        if session.tokens.is_empty() && usage.is_empty() {
            return Err(Failure::no(format!("there is no token {}{hint}", quoted(name))));
        }

        if self.json {
            let list = serde_json::to_vec(&json!({"tokens": session.tokens})).expect("the tokens are JSON");
            return print_json(&json_with_usage(&list, &nodes)?);
        }
        let rights = if session.tokens.is_empty() {
            format!("the token {} was removed, or has expired\n", quoted(name))
        } else {
            rights_table(&session.tokens)
        };
        print(format!("{rights}\n{}\n{}", address_table(&merge_rows(usage)), node_table(&nodes)).as_bytes())
    }
}

/// Adds the field `usage_by_node` to the list of tokens. The other fields stay as the node has sent them.
fn json_with_usage(list: &[u8], nodes: &[NodeUsage]) -> Result<Vec<u8>, Failure> {
    let mut fields: BTreeMap<String, Box<RawValue>> = serde_json::from_slice(list)
        .map_err(|error| Failure::failed(format!("cannot parse the list of tokens: {error}")))?;
    fields.insert("usage_by_node".into(), to_raw_value(nodes).expect("counts are JSON"));

    let mut json = serde_json::to_vec(&fields).expect("the fields are JSON");
    json.push(b'\n');
    Ok(json)
}

/// Formats one row with the rights of each token. The columns for limits appear only if a token has one.
fn rights_table(tokens: &[KnownToken]) -> String {
    let mut rows = vec![["NAME", "SOURCE", "READ", "WRITE", "QUOTA", "EXPIRES"].map(String::from)];
    for token in tokens {
        rows.push([
            quoted(&token.name),
            quoted(&token.source),
            prefixes(&token.read),
            prefixes(&token.write),
            describe_quota(&token.limits).unwrap_or_else(|| String::from("-")),
            describe_end(&token.limits).unwrap_or_else(|| String::from("-")),
        ]);
    }

    if tokens.iter().any(|token| token.limits != LimitStatus::default()) {
        return aligned(&rows);
    }
    aligned(&Vec::from_iter(
        rows.into_iter().map(|[name, source, read, write, ..]| [name, source, read, write]),
    ))
}

/// Formats the sums of all nodes: one row for each valid token, and one for each other client that was counted.
fn usage_table(tokens: &[KnownToken], nodes: &[NodeUsage]) -> String {
    let mut counts = Vec::new();
    for token in tokens {
        counts.push(UsageRow {
            name: Some(token.name.clone()),
            kind: TokenKind::Valid,
            ..UsageRow::default()
        });
    }
    for report in nodes.iter().filter_map(NodeUsage::report) {
        counts.extend(report.usage.iter().filter(|row| row.is_used()).cloned());
    }

    let is_complete = nodes.iter().all(|node| node.report().is_some());
    let mut rows =
        vec![["TOKEN", "REQUESTS", "REFUSED", "CONNECTIONS", "LAST USED", "FROM"].map(String::from)];
    for row in merge_rows(counts) {
        rows.push(usage_cells(&row, is_complete));
    }
    aligned(&rows)
}

/// Formats one row of counts. If a node is missing, a count is only a minimum, so no token may look unused.
fn usage_cells(row: &UsageRow, is_complete: bool) -> [String; 6] {
    let name = quoted(row.name.as_deref().unwrap_or_default());
    let client = match row.kind {
        TokenKind::Valid => name,
        TokenKind::Revoked => format!("{name} (revoked)"),
        TokenKind::Unknown => String::from("(unknown)"),
        TokenKind::Anonymous => String::from("(no token)"),
    };
    let last_used = match row.idle_seconds {
        Some(seconds) => format!("{} ago", rough_text(Duration::from_secs(seconds))),
        None if is_complete => String::from("-"),
        None => String::from("unknown"),
    };
    let address = match &row.last_address {
        Some(address) => quoted(address),
        None => String::from("-"),
    };

    let suffix = if is_complete { "" } else { "+" };
    let count = |number: u64| format!("{number}{suffix}");
    [client, count(row.requests), count(row.refusals), count(row.connections), last_used, address]
}

/// Formats why counts are missing, in one line.
fn missing(reason: &str) -> String {
    format!("missing: {}", reason.replace(char::is_control, " "))
}

/// Formats since when each node has counted, or why its counts are missing.
fn node_table(nodes: &[NodeUsage]) -> String {
    let mut rows = vec![["NODE", "COUNTS"].map(String::from)];
    for node in nodes {
        rows.push(match node {
            NodeUsage::Counting(report) => {
                let duration = rough_text(Duration::from_secs(report.counted_seconds));
                [quoted(&report.node), format!("since {} ({duration})", quoted(&report.since))]
            }
            NodeUsage::NoAnswer { node, error } => [quoted(node), missing(error)],
            NodeUsage::MembersUnknown { error } => {
                [String::from("(others)"), missing(&format!("cannot list the members: {error}"))]
            }
        });
    }
    aligned(&rows)
}
