//! `keva access add --for`: the rights that a service needs.

use clap::ValueEnum;

use crate::common::config::ROOT;
use crate::common::services::{NAME_RULE, folder_of, is_name};
use crate::tools::admin::token::RightsOptions;
use crate::tools::deliver::rules::Rollout;
use crate::tools::failure::Failure;

/// The folders in which Keva keeps the keys of all services.
const SHARED_FOLDERS: [&str; 2] = ["rollout", "_services"];

/// The command that a service runs with its token.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    Lock,
    Hold,
    Once,
    Pull,
    Env,
}

impl Purpose {
    /// Adds the rights for the service `name`, whose keys are below `name/`.
    pub(super) fn grant(self, name: &str, rights: &mut RightsOptions) -> Result<(), Failure> {
        if !is_name(name) {
            return Err(Failure::usage(NAME_RULE));
        }
        if name == ROOT || SHARED_FOLDERS.contains(&name) {
            return Err(Failure::usage(format!(
                "the token {name} would have rights to all services; give your service another name"
            )));
        }

        let prefix = format!("{name}/");
        match self {
            Purpose::Lock | Purpose::Hold | Purpose::Once => add_once(&mut rights.write, prefix),
            Purpose::Pull | Purpose::Env => {
                add_once(&mut rights.write, Rollout::new(&prefix)?.folder());
                add_once(&mut rights.read, prefix);
            }
        }
        add_once(&mut rights.write, folder_of(name));
        Ok(())
    }
}

fn add_once(prefixes: &mut Vec<String>, prefix: String) {
    if !prefixes.contains(&prefix) {
        prefixes.push(prefix);
    }
}
