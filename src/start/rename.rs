//! Decides whether a start gives the node a new name.
//!
//! A node that was started alone has the default name. When it gets a configuration or peers, it takes the name that it
//! would have with an empty working directory. It keeps the default name if keva.toml has a table only for that name.
//!
//! A new node with `--join` can take any name: its host name may have turned out to be that of another host.

use crate::common::config::{Config, IDENTITY_DEFAULT, NodeArguments, Settings};
use crate::common::limits::ADDRESS_UNKNOWN;
use crate::common::util::loopback::is_loopback;
use crate::node::replica::recover::look;
use crate::node::storage::{is_unused, open_single_node, owner};

/// The settings under a new name, if this start renames the node.
pub(super) fn settings_with_new_name(arguments: &NodeArguments, file: &Config) -> Option<Settings> {
    let directory = &arguments.working_directory;
    let stored_name = owner(directory)?;
    let is_given_other_name = arguments.node_identity.as_ref().is_some_and(|name| *name != stored_name);
    let is_joining = !arguments.join.is_empty();
    if is_joining && is_given_other_name && is_unused(directory) {
        return Settings::from_file(arguments, file, None).ok();
    }
    if stored_name != IDENTITY_DEFAULT {
        return None;
    }

    let settings = Settings::from_file(arguments, file, None).ok()?;
    if settings.node.identity == IDENTITY_DEFAULT {
        return None;
    }
    if !has_table(&settings)
        && let Ok(unchanged) = Settings::from_file(arguments, file, Some(stored_name))
        && has_table(&unchanged)
    {
        return None;
    }

    let storage = open_single_node(directory)?;
    let members = look(&storage).ok()?.members;
    let was_alone = members.len() == 1 && members.iter().all(|member| is_loopback(&member.address));
    if was_alone { Some(settings) } else { None }
}

/// Whether keva.toml has a `[[node]]` table for this node.
fn has_table(settings: &Settings) -> bool {
    settings.node.address != ADDRESS_UNKNOWN
}
