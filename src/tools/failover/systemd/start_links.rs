//! Finds the links with which an enabled unit starts at boot.
//!
//! `systemctl disable` would remove those, but also the unit's aliases, and the link to a unit file that is elsewhere.

use std::fs;
use std::iter::once;
use std::path::PathBuf;

use crate::tools::failover::systemd::UNIT_DIRECTORY;
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failover::systemd::unit::{Unit, kind_of};
use crate::tools::failure::Failure;

/// The suffixes of the directories whose links make one unit start others.
const LINK_DIRECTORIES: [&str; 3] = ["wants", "requires", "upholds"];

/// The links that start this unit. If it has any, also those of the units that were enabled with it, by `Also=`.
pub(in crate::tools) fn start_links(unit: &Unit, systemctl: Systemctl<'_>) -> Result<Vec<PathBuf>, Failure> {
    let own = own_links(unit);
    if own.is_empty() {
        return Ok(own);
    }
    let mut links = Vec::new();
    for file in once(unit.read_own_file()).chain(unit.read_drop_ins()) {
        for name in file.values("Also").flat_map(str::split_whitespace) {
            // systemctl shows neither a template nor a name with a specifier.
            if !name.contains('%') && !name.contains("@.") {
                links.extend(own_links(&systemctl.show(name)?));
            }
        }
    }
    // These come last, so that the next run finds the others again if their removal is interrupted.
    links.extend(own);
    Ok(links)
}

fn own_links(unit: &Unit) -> Vec<PathBuf> {
    let mut links = Vec::new();
    for entry in fs::read_dir(UNIT_DIRECTORY).into_iter().flatten().flatten() {
        if !LINK_DIRECTORIES.contains(&kind_of(&entry.file_name().to_string_lossy())) {
            continue;
        }
        for name in unit.list("Names") {
            let link = entry.path().join(name);
            if link.is_symlink() {
                links.push(link);
            }
        }
    }
    links
}
