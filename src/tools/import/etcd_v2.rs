//! Reads a listing of version 2 of etcd's API, which is a tree with keys and values as text.
//!
//! ```text
//! {"action":"get","node":{"key":"/a","dir":true,"nodes":[{"key":"/a/b","value":"1","modifiedIndex":4}]}}
//! ```

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::tools::import::entry::{Entry, Expiry, check_count};
use crate::tools::terminal::table::NameList;

/// A reply of version 2 of etcd's API, whose `node` is the top of the listed tree.
#[derive(Deserialize)]
struct ReplyJson<N> {
    action: String,
    node: N,
}

/// The fields that distinguish a node of etcd's tree from a user's setting that is named `node`. The root of the tree
/// has no index.
#[derive(Deserialize)]
struct MarksJson {
    dir: Option<bool>,
    #[serde(rename = "modifiedIndex")]
    modified_index: Option<IgnoredAny>,
}

/// A key or a directory in etcd's tree. The JSON parser limits the depth of nesting.
#[derive(Deserialize)]
struct NodeJson {
    /// The full path of the key or directory. It is empty for the root.
    #[serde(default)]
    key: String,
    #[serde(default)]
    dir: bool,
    #[serde(default)]
    value: String,
    /// The remaining time to live, in seconds. A directory expires with all that is in it.
    ttl: Option<u64>,
    #[serde(default)]
    nodes: Vec<NodeJson>,
}

pub(super) fn is_listing(text: &str) -> bool {
    let Ok(ReplyJson::<MarksJson> { action, node }) = serde_json::from_str(text) else { return false };
    action == "get" && (node.dir == Some(true) || node.modified_index.is_some())
}

/// Parses a listing of etcd's version 2, and returns its keys in the order of the file. Adds to `suspicions` if the
/// listing may lack the content of its folders.
pub(super) fn read(text: &str, suspicions: &mut Vec<String>) -> Result<Vec<Entry>, String> {
    let reply: ReplyJson<NodeJson> = serde_json::from_str(text)
        .map_err(|error| format!("{error}; it must be one listing of version 2 of etcd's API"))?;
    let is_recursive = reply.node.nodes.iter().any(|child| !child.nodes.is_empty());
    let mut entries = Vec::new();
    let mut empty_directories = NameList::default();
    add_node(reply.node, None, &mut entries, &mut empty_directories)?;

    if let Some(directories) = empty_directories.describe("folder")
        && !is_recursive
    {
        suspicions.push(format!(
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
