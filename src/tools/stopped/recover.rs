//! `keva recover`: a new cluster from the data of one node, after the loss of a majority.

use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, SystemTime};

use crate::common::util::lookup::socket_addresses;
use crate::common::util::time_text::time_text;
use crate::node::kv::store::Store;
use crate::node::raft::members::Member;
use crate::node::raft::quorum::majority;
use crate::node::raft::storage::{NodeStorage, Storage, StorageError, lost_entry};
use crate::node::raft::types::NodeId;
use crate::node::replica::recover::{
    Recovered, RemainingData, last_write_time, look, read_state, recover, token_names,
};
use crate::node::storage::{DataDir, Directory, DryRun, LogStorage};
use crate::tools::backup::restore_tokens::warn_of_recovered_tokens;
use crate::tools::failure::Failure;
use crate::tools::stopped::{random_cluster_id, random_rng, revision_after};

/// How long each other node has to answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

const CHOICE_ADVICE: &str = "run keva recover on every remaining node, then run keva recover --yes on only one: the \
    node with the highest term and, among those, the highest entry";
const ONLY_NODE_ADVICE: &str = "to continue with this data, repeat this command with --yes";
const SAVE_ADVICE: &str = "save the readable keys: see keva help 'Save damaged files'";

/// Reports what the node has, or with `--yes` makes a new cluster from its data.
///
/// # Errors
/// When the files cannot be used, or the old cluster still has a majority. Without `is_forced`, also when the new
/// cluster would delete files that were set aside.
pub(crate) fn recover_data(path: &Path, is_confirmed: bool, is_forced: bool) -> Result<(), Failure> {
    let directory = DataDir::open_to_read(path).map_err(Failure::usage)?;
    let (text, tokens) = if is_confirmed {
        check_before_writing(directory, is_forced)?;
        let (text, tokens) = make_new_cluster(path)?;
        (text, Some(tokens))
    } else {
        describe_remaining_data(directory)?
    };

    let printed = writeln!(std::io::stdout(), "{text}").map_err(Failure::failed);
    warn_of_recovered_tokens(tokens.as_deref());
    printed
}

/// Refuses a recovery that is needless or would lose writes. It only reads, while opening the files writes to them.
fn check_before_writing(directory: DataDir, is_forced: bool) -> Result<(), Failure> {
    let dry_run = DryRun::new(directory).map_err(Failure::usage)?;
    let (storage, RemainingData { members, .. }) = open_remains(dry_run)?;
    check_recovery_is_needed(storage.node_id(), &storage, &members)?;
    if storage.has_set_aside() && !is_forced {
        let files = describe_set_aside(&storage);
        return Err(Failure::usage(format!(
            "{files}. Nothing was changed; to lose those files, add --force"
        )));
    }
    Ok(())
}

fn describe_set_aside(storage: &impl NodeStorage) -> String {
    format!(
        "these files were set aside, and may have newer writes: {}. The new cluster would delete them, so first move \
         them to another directory, and {SAVE_ADVICE}",
        storage.set_aside_files().join(", ")
    )
}

/// Returns the message for the user, and the names of the stored tokens.
fn make_new_cluster(path: &Path) -> Result<(String, Vec<String>), Failure> {
    let directory = DataDir::open(path).map_err(Failure::usage)?;
    let (mut storage, remains) = open_remains(directory)?;
    let own_id = storage.node_id();

    let cluster = random_cluster_id();
    let base_revision = revision_after(remains.last.index, SystemTime::now());
    let Recovered { revision, tokens } =
        recover(&mut storage, own_id, cluster, base_revision).map_err(Failure::usage)?;
    storage.close().map_err(Failure::failed)?;

    let text = format!(
        "done: revisions continue after {revision}. Start this node as usual. Before you start another node, \
         save its keys with keva backup --working-directory, and empty its directory. Do not run keva recover \
         --yes on another node: that would make a second cluster"
    );
    Ok((text, tokens))
}

/// Like [`make_new_cluster`], but changes nothing. There are no names if the tokens cannot be read.
fn describe_remaining_data(directory: DataDir) -> Result<(String, Option<Vec<String>>), Failure> {
    let dry_run = DryRun::new(directory).map_err(Failure::usage)?;
    let (storage, RemainingData { last, commit_index, members }) = open_remains(dry_run)?;
    check_recovery_is_needed(storage.node_id(), &storage, &members)?;

    let mut names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    let mut lines = vec![format!(
        "has everything up to entry {} of term {}, committed up to {commit_index}; the members were {}",
        last.index,
        last.term,
        names.join(", ")
    )];
    if let Some(damage) = storage.lost_tail() {
        lines.push(damage.to_string());
    }

    // The operator needs the term and the entry even if the keys cannot be read.
    let state = read_state(&storage).ok();
    lines.push(describe_age(&storage, state.as_ref()));
    if storage.has_set_aside() {
        lines.push(describe_set_aside(&storage));
    }
    lines.push(String::from(if members.len() == 1 { ONLY_NODE_ADVICE } else { CHOICE_ADVICE }));
    Ok((lines.join("\n"), state.as_ref().map(token_names)))
}

/// Opens the files, and reads what they have. If a recovery cannot use them, the failure says how to save their keys.
fn open_remains<D: Directory>(directory: D) -> Result<(LogStorage<D>, RemainingData), Failure> {
    let storage = match LogStorage::open_without_repair(directory, random_rng()) {
        Ok((storage, _)) => storage,
        Err(damage @ StorageError::Damaged { .. }) => {
            return Err(Failure::usage(format!("{damage}. Use another node, or {SAVE_ADVICE}")));
        }
        Err(error) => return Err(Failure::usage(error)),
    };
    match look(&storage) {
        Ok(remains) => Ok((storage, remains)),
        Err(error) if storage.has_set_aside() => Err(Failure::usage(format!(
            "{error}, except in these files that were set aside: {}. Use another node, or {SAVE_ADVICE}",
            storage.set_aside_files().join(", ")
        ))),
        Err(error) => Err(Failure::usage(error)),
    }
}

/// Says how old the data is, so that the operator can compare it with a backup. The time is in UTC, by the
/// clock of the former leader. That clock may have been wrong, so the revision decides.
fn describe_age(storage: &impl Storage, state: Option<&Store>) -> String {
    let time = match state.and_then(|state| last_write_time(storage, state)) {
        Some(time_s) => format!("the last write here is from {}", time_text(time_s)),
        None => String::from("the time of the last write is unknown"),
    };
    format!("{time}; a backup has more if the revision in its first line is above {}", storage.last_index())
}

/// Refuses to make a new cluster while the old one can continue without a loss.
///
/// A node that has lost the end of its log elects no leader without those writes, even in a majority. So it needs a
/// recovery unless another member has them, and any member that runs may have them.
fn check_recovery_is_needed(
    own_id: NodeId,
    storage: &impl NodeStorage,
    members: &[Member],
) -> Result<(), Failure> {
    if lost_entry(storage).is_none() {
        return check_majority_is_lost(own_id, !storage.is_removed(), members);
    }
    let running = members.iter().find(|member| member.id != own_id && accepts_connections(member));
    let Some(Member { name, .. }) = running else { return Ok(()) };
    Err(Failure::usage(format!(
        "this node has lost the end of its log, and {name} answers and may have those writes: start all nodes. If \
         they still have no leader, stop them all, and repeat this command on each"
    )))
}

/// Refuses to make a new cluster while the old one works, or would work if this node were started.
/// `can_start` is false if this node was removed, is in conflict, or has an outdated copy of its directory.
fn check_majority_is_lost(own_id: NodeId, can_start: bool, members: &[Member]) -> Result<(), Failure> {
    let voters: Vec<&Member> = members.iter().filter(|member| member.votes).collect();
    let mut available = Vec::new();
    for voter in &voters {
        let is_available = if voter.id == own_id { can_start } else { accepts_connections(voter) };
        if is_available {
            available.push(voter.name.as_str());
        }
    }
    if available.len() < majority(voters.len()) {
        return Ok(());
    }

    if voters.iter().all(|member| member.id == own_id) {
        return Err(Failure::usage("this node is the only voter and needs no recovery: start it as usual"));
    }
    let advice = if can_start {
        "if those nodes have their data, start this node as usual; if other nodes run there now, stop them first"
    } else {
        "this node cannot join them with its data. To continue with this node's data instead of theirs, stop \
         them, run keva backup --working-directory on each, and repeat this command; see keva help recovery"
    };
    Err(Failure::usage(format!(
        "something answers at the addresses of a majority ({}): {advice}",
        available.join(", ")
    )))
}

/// Whether anything listens at a member's `keva_port`.
fn accepts_connections(member: &Member) -> bool {
    let Ok(addresses) = socket_addresses(&member.address, member.keva_port) else {
        return false;
    };
    addresses.iter().any(|address| TcpStream::connect_timeout(address, CONNECT_TIMEOUT).is_ok())
}
