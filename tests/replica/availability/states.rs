//! The rows of the table: every state of one node, with the answers that are right in it.

use std::sync::atomic::Ordering;

use super::Cell::{self, Either as E, Refused as R, SentOn as N, Served as S};
use super::STORED;
use crate::whole_nodes::{World, is_entries};
use support::memory_storage::memory_use;

/// What became of the stored token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StoredToken {
    /// It is valid, and the node knows it.
    Known,
    /// It is valid, but the node lacks it or its rights.
    Missed,
    /// It was removed, and the node has applied that.
    Removed,
    /// It was removed, and the node lacks that.
    RemovalMissed,
}

pub(super) struct State {
    pub(super) name: &'static str,
    /// Puts the troubled node into this state.
    pub(super) enter: fn(&mut World),
    /// With a valid token that the node knows: the status, a stale read, a read, a change, and growth.
    pub(super) cells: [Cell; 5],
    /// With a wrong token.
    pub(super) wrong_token: Cell,
    pub(super) stored_token: StoredToken,
    /// The node lacks entries, but hears the leader. That may be enough for a renewal.
    pub(super) is_only_behind: bool,
    /// See [`Setup`](crate::whole_nodes::Setup).
    pub(super) fourth_may_vote: Option<bool>,
}

const fn state(name: &'static str, cells: [Cell; 5], wrong_token: Cell, enter: fn(&mut World)) -> State {
    State {
        name,
        enter,
        cells,
        wrong_token,
        stored_token: StoredToken::Known,
        is_only_behind: false,
        fourth_may_vote: None,
    }
}

impl State {
    const fn token(self, stored_token: StoredToken) -> State {
        State { stored_token, ..self }
    }

    const fn behind(self) -> State {
        State { is_only_behind: true, ..self }
    }

    const fn fourth(self, may_vote: bool) -> State {
        State { fourth_may_vote: Some(may_vote), ..self }
    }
}

/// `S`: the node serves the request. `N`: it sends the client to the next node. `E`: either. `R`: a final refusal.
#[rustfmt::skip]
pub(super) const STATES: &[State] = &[
    //                                     status, stale, read, change, growth; wrong token
    state("healthy",                         [S, S, S, S, S], R, |_| {}),
    state("new",                             [S, N, N, N, N], N, World::replace_disk).token(StoredToken::Missed),
    state("catching up",                     [S, E, N, N, N], N, lag).behind(),
    state("just started without a leader",   [S, S, N, N, N], N, restart_alone),
    state("just cut off",                    [S, S, N, N, N], N, cut_off),
    state("cut off",                         [S, S, N, N, N], N, cut_off_for_long),
    state("cut off from the leader",         [S, S, N, N, N], N, cut_off_from_leader),
    state("a leader that is cut off",        [S, S, N, N, N], N, |world| as_leader(world, cut_off)),
    state("disk full",                       [S, S, S, S, N], R, fill_disk),
    state("disk full, and behind",           [S, S, N, N, N], N, fall_behind),
    state("a leader with a full disk",       [S, S, S, S, E], R, |world| as_leader(world, fill_disk)),
    state("disk hanging",                    [S, S, S, S, S], R, hang_disk),
    state("a leader with a hanging disk",    [S, S, S, S, S], R, |world| as_leader(world, hang_disk)),
    state("at its memory limit",             [S, S, S, S, R], R, reach_memory_limit),
    state("memory taken by buffers",         [S, S, S, S, S], R, fill_buffers),
    state("gone with full buffers",          [S, S, N, N, N], N, vanish_with_full_buffers),
    state("gone at its memory limit",        [S, S, N, N, N], N, vanish_at_memory_limit),
    state("spare",                           [S, S, S, S, S], R, |world| world.troubled = 3).fourth(true),
    state("read-only",                       [S, S, S, S, S], R, |world| world.troubled = 3).fourth(false),
    state("stopping",                        [S, E, E, E, E], R, stop),
    state("a leader that is stopping",       [S, E, E, E, E], R, |world| as_leader(world, stop)),
    state("token just added",                [S, E, N, N, N], N, miss_new_token).behind().token(StoredToken::Missed),
    state("token just given its rights",     [S, E, N, N, N], N, miss_new_rights).behind().token(StoredToken::Missed),
    state("token just removed",              [S, S, S, S, S], R, remove_token).token(StoredToken::Removed),
    state("token removed while behind",      [S, E, N, N, N], N, miss_removal).behind().token(StoredToken::RemovalMissed),
];

fn as_leader(world: &mut World, enter: fn(&mut World)) {
    world.troubled = world.leader();
    enter(world);
}

fn lag(world: &mut World) {
    world.lose = Box::new(is_entries);
    world.administer("PUT /v1/storage/key/missed", "");
    world.run(1_000);
}

fn cut_off(world: &mut World) {
    world.lose = Box::new(|_| true);
}

fn cut_off_for_long(world: &mut World) {
    cut_off(world);
    world.run(1_500);
}

fn restart_alone(world: &mut World) {
    cut_off(world);
    world.restart();
    world.run(5);
}

fn cut_off_from_leader(world: &mut World) {
    let leader = world.id(world.leader());
    world.lose = Box::new(move |envelope| envelope.from == leader || envelope.to == leader);
    world.run(1_500);
}

/// The other nodes hear of it with the next heartbeat.
fn fill_disk(world: &mut World) {
    world.faults().full.store(true, Ordering::SeqCst);
    world.run(15);
}

fn fall_behind(world: &mut World) {
    world.faults().no_space.store(true, Ordering::SeqCst);
    world.administer("PUT /v1/storage/key/missed", "");
    world.run(1_000);
}

fn hang_disk(world: &mut World) {
    world.faults().hangs.store(true, Ordering::SeqCst);
    world.administer("PUT /v1/storage/key/unsynced", "");
    world.run(1_000);
}

fn set_memory(world: &mut World, process_bytes: u64, data_bytes_max: u64) {
    world.nodes[world.troubled].replica.set_memory_use(memory_use(process_bytes, data_bytes_max));
    world.run(50);
}

fn reach_memory_limit(world: &mut World) {
    set_memory(world, 0, 0);
}

fn fill_buffers(world: &mut World) {
    set_memory(world, 20 << 20, 16 << 20);
}

fn vanish_with_full_buffers(world: &mut World) {
    fill_buffers(world);
    cut_off_for_long(world);
}

fn vanish_at_memory_limit(world: &mut World) {
    reach_memory_limit(world);
    cut_off_for_long(world);
}

fn stop(world: &mut World) {
    world.nodes[world.troubled].ask_to_stop();
}

fn miss_new_token(world: &mut World) {
    remove_token(world);
    world.lose = Box::new(is_entries);
    world.store(STORED, STORED, &[""]);
}

fn miss_new_rights(world: &mut World) {
    world.store(STORED, STORED, &[]);
    world.lose = Box::new(is_entries);
    world.store(STORED, STORED, &[""]);
}

fn remove_token(world: &mut World) {
    world.administer(&format!("DELETE /v1/access/{STORED}"), "");
}

fn miss_removal(world: &mut World) {
    world.lose = Box::new(is_entries);
    remove_token(world);
    world.run(1_000);
}
