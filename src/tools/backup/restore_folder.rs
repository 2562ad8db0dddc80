//! `keva restore --prefix --delete`: makes a folder equal to that of a backup.
//!
//! The deletions depend on all keys of the folder. So these are read into memory, and written like those of a push.

use std::collections::BTreeMap;

use crate::client::Client;
use crate::client::transaction::Operation;
use crate::client::watch::check_set_size;
use crate::common::services::FOLDER;
use crate::tools::bulk::commit::commit;
use crate::tools::bulk::existing::Reach;
use crate::tools::bulk::plan::Planner;
use crate::tools::bulk::report::Report;
use crate::tools::bulk::stream::wanted_of;
use crate::tools::failure::Failure;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::spelling::check_deleted_prefix;

/// Checks the prefix of a restore with `--delete`.
pub(super) fn check_deleted_folder(prefix: &str) -> Result<(), Failure> {
    check_deleted_prefix(prefix).map_err(Failure::usage)?;
    if prefix.starts_with(FOLDER) {
        return Err(Failure::usage(format!(
            "--delete would delete the reports of running services below {FOLDER}; restore without it"
        )));
    }
    Ok(())
}

/// Writes the lines of a backup that differ from the folder's keys, and deletes its other keys.
pub(super) fn replace_folder(
    client: &mut Client,
    planner: Planner<'_>,
    lines: impl Iterator<Item = Result<Operation, Failure>>,
    checksum: u32,
    force: Force,
) -> Result<Report, Failure> {
    let mut puts = BTreeMap::new();
    let mut bytes = 0;
    for line in lines {
        let line = line?;
        let put = line.decode_put().map_err(Failure::failed)?;
        bytes += line.key.len() + put.value.len();
        check_set_size(bytes)?;
        puts.insert(line.key, put);
    }

    let wanted = puts.iter().map(|(key, put)| wanted_of(key, put)).collect::<Result<Vec<_>, _>>()?;
    let reach = Reach::FolderWithDeletion(&|_| true);
    let committed =
        commit(client, planner, &wanted, reach, checksum, |_, plan| force.refuse(plan.unfinished.clone()))?;
    Report::of(client, committed, planner)
}
