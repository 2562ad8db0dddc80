//! Which part of the source may import which.

/// The folders that have layers, each with its modules from the lowest to the highest. A module may import only those
/// before it. The empty name is `src`.
const LAYERS: [(&str, &str); 5] = [
    ("", "build common client node tools start program"),
    (
        "common",
        "limits os util content_type mark live_keys token_usage secrets config logging help services rollout",
    ),
    ("node", "raft storage kv replica net http metrics watch peer api server"),
    (
        "tools",
        "effects failure terminal time_zone duration next_command process wait_notice options founding bulk \
         mistakes history keys backup reporting deliver import folders admin failover command_line stopped",
    ),
    ("tools::failover", "rules systemd group lock install operate"),
];

/// An importing module, and an imported one.
type Import = (&'static str, &'static str);

/// Imports that are forbidden although they lead downwards, each with its exceptions.
const WALLS: [(Import, &[Import]); 6] = [
    (("node", "client"), &[]),
    (("tools", "node"), &[("tools::stopped", "node"), ("tools", "node::storage::names")]),
    // The node knows its disk only through the traits in `raft`.
    (("node", "node::storage"), &[("node::storage", "node")]),
    // Only the replica drives Raft and the state machine.
    (("node", "node::raft::raft"), &[("node::raft", "node"), ("node::replica", "node")]),
    (("node", "node::kv::store"), &[("node::kv", "node"), ("node::replica", "node")]),
    (("node::kv", "node::raft"), &[("node::kv", "node::raft::types")]),
];

pub(crate) fn is_below(path: &str, module: &str) -> bool {
    path == module || path.starts_with(&format!("{module}::"))
}

/// The module of `folder` that has `path`.
fn child<'a>(folder: &str, path: &'a str) -> Option<&'a str> {
    let rest = if folder.is_empty() { path } else { path.strip_prefix(folder)?.strip_prefix("::")? };
    rest.split("::").next().filter(|name| !name.is_empty())
}

fn layer(modules: &str, name: &str) -> Option<usize> {
    modules.split_whitespace().position(|module| module == name)
}

/// The broken rule, if a module has no place in the layers.
pub(crate) fn check_place(module: &str) -> Option<String> {
    for (folder, modules) in LAYERS {
        if let Some(name) = child(folder, module)
            && layer(modules, name).is_none()
        {
            return Some(format!("{name} has no layer; add it to tests/layering/imports.rs"));
        }
    }
    None
}

/// The broken rule, if `module` must not import `path`.
pub(crate) fn check(module: &str, path: &str) -> Option<String> {
    if path.is_empty() {
        return Some(format!("{module} must not import the whole crate"));
    }
    for (folder, modules) in LAYERS {
        let (Some(from), Some(to)) = (child(folder, module), child(folder, path)) else { continue };
        // An item of the folder's head has no layer, and lies above all.
        let is_downwards = layer(modules, to).is_some_and(|lower| Some(lower) <= layer(modules, from));
        if !is_downwards {
            return Some(format!("{from} must not import {to}, which lies above it"));
        }
    }

    let is_crossed = |(from, to): &Import| is_below(module, from) && is_below(path, to);
    for (wall, exceptions) in WALLS {
        if is_crossed(&wall) && !exceptions.iter().any(is_crossed) {
            let (from, to) = wall;
            return Some(format!("{from} must not import {to}"));
        }
    }
    None
}
