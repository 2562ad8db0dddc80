//! Reads a listing of version 2 of etcd's API, which is a tree with keys and values as text.
//!
//! ```text
//! {"action":"get","node":{"key":"/a","dir":true,"nodes":[{"key":"/a/b","value":"1","modifiedIndex":4}]}}
//! ```

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::cli::import::entry::{Entry, Expiry, check_count};
use crate::cli::terminal::output::warn;
use crate::cli::terminal::table::NameList;

#[derive(Deserialize)]
struct ReplyJson<N> {
    action: String,
    node: N,
}

/// The fields that tell a node from settings with the same name. The root has no index.
#[derive(Deserialize)]
struct MarksJson {
    dir: Option<bool>,
    #[serde(rename = "modifiedIndex")]
    modified_index: Option<IgnoredAny>,
}

/// A key or a directory. The parser of JSON limits their depth.
#[derive(Deserialize)]
struct NodeJson {
    /// The root has none.
    #[serde(default)]
    key: String,
    #[serde(default)]
    dir: bool,
    #[serde(default)]
    value: String,
    /// The seconds that are left. A directory expires with all that is in it.
    ttl: Option<u64>,
    #[serde(default)]
    nodes: Vec<NodeJson>,
}

pub(super) fn is_listing(text: &str) -> bool {
    let Ok(ReplyJson::<MarksJson> { action, node }) = serde_json::from_str(text) else { return false };
    action == "get" && (node.dir == Some(true) || node.modified_index.is_some())
}

/// The keys in the order of the file.
pub(super) fn read(text: &str) -> Result<Vec<Entry>, String> {
    let reply: ReplyJson<NodeJson> = serde_json::from_str(text)
        .map_err(|error| format!("{error}; it must be one listing of version 2 of etcd's API"))?;
    let mut entries = Vec::new();
    let mut empty_directories = NameList::default();
    add_node(reply.node, None, &mut entries, &mut empty_directories)?;

    if let Some(directories) = empty_directories.describe("folder") {
        warn(&format!(
            "{directories} had no keys in this listing of etcd's version 2; if keys are missing, export \
             them with ?recursive=true"
        ));
    }
    Ok(entries)
}

fn add_node(
    node: NodeJson,
    directory_ttl: Option<u64>,
    entries: &mut Vec<Entry>,
    empty_directories: &mut NameList,
) -> Result<(), String> {
    let ttl = node.ttl.into_iter().chain(directory_ttl).min();
    if !node.dir {
        let expiry = ttl.map_or(Expiry::Never, Expiry::After);
        entries.push(Entry { key: node.key, value: node.value.into_bytes(), expiry, ..Entry::default() });
        return check_count(entries.len());
    }

    if node.nodes.is_empty() && !node.key.is_empty() {
        empty_directories.add(&node.key);
    }
    for child in node.nodes {
        add_node(child, ttl, entries, empty_directories)?;
    }
    Ok(())
}
