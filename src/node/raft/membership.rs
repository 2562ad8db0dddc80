//! Membership changes. `members` defines the configuration, and `plan` decides what the next one should be.
//!
//! # Founding a cluster
//!
//! New nodes that were started with the same keva.toml hold an ordinary election among the nodes listed
//! there. The winner writes them as the first log entry. Each node votes once per term and any two majorities
//! overlap, so only one initial configuration is ever committed. On a node that wrote a different one, the
//! leader's entry overwrites it.
//!
//! Nodes that were started with the same `--join` list keep that command permanently, even after the loss of
//! a disk. So their first leader needs the vote of every founder. A node that has any entry refuses that
//! vote, so no second cluster is founded while one disk of the first is left. Only one founder campaigns,
//! because two candidates would block each other.
//!
//! # Changing the configuration
//!
//! The leader writes the next configuration only when the current one is committed, and when it has committed
//! an entry of its own term. Before that, an uncommitted configuration of another leader may exist that it
//! does not know of (erratum to the thesis, section 4.1).
//!
//! # Changing votes
//!
//! A node that answered a moment ago may have ended since, and making it a voter can stop the cluster. So
//! when the plan calls for a change of votes, the leader first starts a heartbeat round, the *roll call*.
//! Only nodes that answer it count.
//!
//! # Member updates
//!
//! A member reports its own address and process ID. Such an update changes no majority, so even a new leader
//! writes it at once. This is urgent because rollback detection relies on the process IDs in the log, and the
//! process may end soon.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::common::limits::{JOIN_PAUSE_MS, NODES_MAX};
use crate::common::util::loopback::is_loopback;
use crate::common::util::time::Millis;
use crate::node::raft::entry::{ENTRY_HEADER_BYTES, Entry, EntryKind};
use crate::node::raft::members::{Configuration, Member, configuration_entry};
use crate::node::raft::message::{JoinError, RemoveError};
use crate::node::raft::plan::{PeerHealth, check_applicant, next_configuration};
use crate::node::raft::progress::Progress;
use crate::node::raft::quorum::majority;
use crate::node::raft::raft::Raft;
use crate::node::raft::role::{Leader, Removal, Role};
use crate::node::raft::storage::{Purpose, Result, Storage, StorageError};
use crate::node::raft::types::{Index, NodeId};

/// What this node knows about the members. Only this file changes it, and only [`Raft::reload_members`]
/// changes the configuration.
#[derive(Clone, Debug, Default)]
pub(super) struct MemberTracker {
    /// The newest configuration in the log or snapshot, committed or not. Without one, it holds the founders
    /// or is empty.
    latest: Configuration,
    /// The index of the entry that holds `latest`, or 0 if there is none. While it is above the commit index,
    /// the leader does not add, remove or promote any member.
    index: Index,
    /// The IDs in `latest` other than this node's, sorted.
    peers: Arc<[NodeId]>,
    /// What members have reported about themselves. Every key is in `latest`, and no report is from an
    /// earlier process than the one recorded there.
    updates: BTreeMap<NodeId, Member>,
}

impl MemberTracker {
    pub(super) fn latest(&self) -> &Configuration {
        &self.latest
    }

    pub(super) fn index(&self) -> Index {
        self.index
    }

    /// The IDs of the other members. They are in an `Arc`, so that a caller can clone the list cheaply and
    /// change the node while it iterates.
    pub(super) fn peers(&self) -> &Arc<[NodeId]> {
        &self.peers
    }
}

impl<S: Storage> Raft<S> {
    /// Loads the newest configuration from the log or snapshot, or uses the founders if there is none. Must
    /// be called whenever that configuration may have changed.
    pub(super) fn reload_members(&mut self) -> Result<()> {
        let entry = configuration_entry(&self.storage, self.storage.last_index())?;
        self.members.index = entry.map_or(Index(0), Entry::index);
        self.members.latest = match entry {
            None => self.config.founders.clone().unwrap_or_default(),
            Some(entry) => Configuration::decode(entry.payload()).map_err(|error| {
                StorageError::Refused(format!(
                    "entry {} holds a cluster configuration that this version of Keva cannot read: {error}. \
                     Upgrade this node to the version that the other nodes run",
                    entry.id()
                ))
            })?,
        };

        let MemberTracker { latest, peers, updates, .. } = &mut self.members;
        *peers = latest.members().iter().map(|member| member.id).filter(|id| *id != self.config.id).collect();
        updates.retain(|id, update| {
            let Some(written) = latest.get(*id) else { return false };
            update.process_id.can_follow(written.process_id)
        });
        Ok(())
    }

    /// Sets the initial configuration, including this node, with which it founds a cluster if it is elected.
    /// With `None`, it founds no cluster. Has no effect once the log or snapshot holds a configuration.
    ///
    /// Majorities are counted over all founders, reachable or not, so all founders must use lists of the same
    /// length.
    ///
    /// # Errors
    /// When storage fails.
    pub fn set_founders(&mut self, now: Millis, founders: Option<Configuration>) -> Result<()> {
        if self.members.index > Index(0) || self.config.founders == founders {
            return Ok(());
        }

        let was_member = self.is_member();
        self.config.founders = founders;
        self.reload_members()?;

        if !self.is_member() && !matches!(self.role, Role::Follower(_)) {
            self.become_follower(now, self.term(), None)?;
        }
        if self.is_member() != was_member {
            self.timer.set_fast(true);
            self.reset_election_timer(now);
        }
        Ok(())
    }

    /// Records what a member, possibly this node, reports about itself. The leader writes it into the
    /// configuration. Reports from an earlier process or from a rolled-back directory are ignored.
    ///
    /// # Errors
    /// When storage fails.
    pub fn learn(&mut self, now: Millis, mut member: Member) -> Result<()> {
        let Some(known) = self.last_met(member.id) else { return Ok(()) };
        if !member.process_id.can_follow(known.process_id) {
            return Ok(());
        }

        // A single node that could be reached only from its own host may now listen on all addresses.
        let was_local = self.members.latest.members().len() == 1 && is_loopback(&known.address);
        if !was_local {
            member.see_at(&known.address);
        }
        self.members.updates.insert(member.id, member);
        self.write_member_updates(now)
    }

    /// The latest information about a member, including an update that is not yet in the configuration.
    #[must_use]
    pub fn last_met(&self, id: NodeId) -> Option<&Member> {
        let written = self.members.latest.get(id)?;
        Some(self.members.updates.get(&id).unwrap_or(written))
    }

    /// Records that `keva recover` made a new cluster from this member's data, without the other members.
    ///
    /// The others must stop accepting writes, because clients may be using the new cluster. The fact is
    /// written into the configuration, so it survives restarts and reaches nodes that cannot contact that
    /// member. It holds until the member is removed or replaced.
    ///
    /// # Errors
    /// When storage fails.
    pub fn handle_separation(&mut self, now: Millis, id: NodeId) -> Result<()> {
        let Some(known) = self.last_met(id) else { return Ok(()) };
        if known.is_separate {
            return Ok(());
        }
        self.learn(now, Member { is_separate: true, ..known.clone() })
    }

    /// The members whose data was used for a new cluster. Includes those that only this node knows of,
    /// because a leader of an older version does not write this into the configuration.
    pub fn separated(&self) -> impl Iterator<Item = &Member> {
        let is_reported = |id| self.members.updates.get(&id).is_some_and(|update| update.is_separate);
        let members = self.members.latest.members();
        members.iter().filter(move |member| member.is_separate || is_reported(member.id))
    }

    /// The members that have a newer address than the configuration gives, or whose data `keva recover` has since used
    /// for a new cluster. Returns as many as fit in a message. Names are left out, because the receiver has them.
    pub(super) fn moved(&self) -> Vec<Member> {
        let has_moved = |member: &&Member| {
            let Some(written) = self.members.latest.get(member.id) else { return false };
            let is_newer = written.process_id.incarnation < member.process_id.incarnation;
            let has_new_address = is_newer && !written.has_address_of(member);
            let is_newly_separate = member.is_separate && !written.is_separate;
            has_new_address || is_newly_separate
        };
        let without_name = |member: &Member| Member { name: String::new(), ..member.clone() };
        self.members.updates.values().filter(has_moved).take(NODES_MAX).map(without_name).collect()
    }

    /// On the leader: writes pending member updates into the configuration. Postponed during a leadership
    /// transfer, whose target must catch up with the log.
    pub(super) fn write_member_updates(&mut self, now: Millis) -> Result<()> {
        let next = self.members.latest.with_updates(&self.members.updates);
        let may_write = self.is_leader() && !self.is_transferring();
        if !may_write || next == self.members.latest {
            return Ok(());
        }
        self.change_members(now, &next)
    }

    /// On the leader: raises the format level for a command of `bytes` bytes, which the caller proposes next.
    /// The caller must have checked that all members support the level. Returns `false` and changes nothing
    /// if the disk has no space for both entries.
    ///
    /// Like a member update, this changes no majority and is written at once. Every log has it before the
    /// command, so no node can be admitted under the old level and then receive the command.
    ///
    /// # Errors
    /// When storage fails.
    pub(crate) fn raise_level(&mut self, now: Millis, level: u16, bytes: usize) -> Result<bool> {
        let mut next = self.members.latest.clone();
        next.level = next.level.max(level);

        let both_entries_bytes = 2 * ENTRY_HEADER_BYTES + next.encode().len() + bytes;
        let fits = self.storage.reserve(both_entries_bytes, Purpose::Essential)?;
        if fits {
            self.change_members(now, &next)?;
        }
        Ok(self.members.latest.level >= level)
    }

    /// On the leader: registers a new node's request to join. The node may have to retry it.
    ///
    /// # Errors
    /// With the reason why it cannot join.
    pub fn apply_for_membership(&mut self, now: Millis, member: Member) -> Result<(), JoinError> {
        check_applicant(&self.members.latest, |id| self.peer_health(now, id), &member)?;

        let is_committed = self.members.index <= self.commit_index;
        let Role::Leader(leader) = &mut self.role else { return Err(JoinError::NoLeader) };
        let is_removed =
            self.members.latest.has_removed(member.id) && self.members.latest.get(member.id).is_none();
        if !is_removed {
            leader.applicants.insert(member.id, member);
        } else if is_committed {
            return Err(JoinError::Removed);
        }
        Ok(())
    }

    /// On the leader: requests the removal of the member called `name`. The caller must retry the request
    /// until the member is gone, even across leader changes. A leader that is to be removed transfers
    /// leadership first.
    ///
    /// # Errors
    /// With the reason why the member cannot be removed.
    pub fn remove(&mut self, now: Millis, name: &str) -> Result<(), RemoveError> {
        let is_named = |id: NodeId| self.members.latest.get(id).is_some_and(|member| member.name == name);
        // Do not record a duplicate of a completed request: it would remove the next member of this name.
        if !self.members.latest.has_name(name) {
            return Ok(());
        }
        if self.members.latest.voters().all(is_named) {
            return Err(RemoveError::VotesAlone);
        }

        let names_this_node = is_named(self.config.id);
        let timeout = self.config.election_timeout_ms;
        let Role::Leader(leader) = &mut self.role else { return Ok(()) };
        let request = Removal { since: now, is_refused: false };
        let mut removal = *leader.removals.entry(name.to_owned()).or_insert(request);
        let is_overdue = !removal.is_refused && now - removal.since >= timeout;
        if is_overdue && !self.can_remove(now, name, removal.since) {
            removal.is_refused = true;
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.removals.insert(name.to_owned(), removal);
        }

        if removal.is_refused {
            return Err(RemoveError::IsNeeded);
        }
        if names_this_node && self.can_remove(now, name, removal.since) {
            self.transfer_leadership(now, None);
        }
        Ok(())
    }

    /// Whether a majority of the remaining voters has responded after `since` and has disk space. Earlier
    /// responses do not count, because a voter may have just failed. These voters must also keep up with the
    /// log, unless the member to be removed is silent itself.
    fn can_remove(&self, now: Millis, name: &str, since: Millis) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let voters = self.members.latest.members().iter().filter(|member| member.votes);
        let (leaving, remaining): (Vec<&Member>, Vec<&Member>) =
            voters.partition(|member| member.name == name);
        let is_silent = leaving.iter().all(|member| self.peer_health(now, member.id).is_silent);

        let is_available = |id: NodeId| {
            if id == self.config.id {
                return !self.is_disk_stalled(now) || is_silent;
            }
            let Some(progress) = leader.progress.get(&id) else { return false };
            if progress.last_contact <= since {
                return false;
            }
            progress.is_full == Some(false) && (progress.keeps_up() || is_silent)
        };
        let available = remaining.iter().filter(|member| is_available(member.id)).count();
        available >= majority(remaining.len())
    }

    /// The health of a member as the leader sees it. The leader itself is always healthy, and a rolled-back
    /// peer never is.
    fn peer_health(&self, now: Millis, id: NodeId) -> PeerHealth {
        let Role::Leader(leader) = &self.role else { return PeerHealth::default() };
        if id == self.config.id {
            return PeerHealth { silent_ms: 0, is_silent: false, is_heard: true, keeps_up: true };
        }

        // The ID of a member that was never contacted is a placeholder, under which no node responds.
        let is_met = self.members.latest.get(id).is_some_and(Member::is_met);
        let gone = PeerHealth { silent_ms: u64::MAX, is_silent: true, is_heard: false, keeps_up: false };
        if !is_met || self.rolled_back.contains(&id) {
            return gone;
        }
        let Some(progress) = leader.progress.get(&id) else { return gone };

        let silent_ms = now - progress.last_contact;
        let is_silent = silent_ms >= self.config.election_timeout_ms;
        // A new leader initializes `last_contact` before any response, so require an acknowledgement too.
        let is_heard = !is_silent && progress.match_index() > Index(0);
        let keeps_up = is_heard && progress.keeps_up();
        PeerHealth { silent_ms, is_silent, is_heard, keeps_up }
    }

    /// Writes the next configuration, if a change is due and allowed.
    pub(super) fn advance_plan(&mut self, now: Millis) -> Result<()> {
        // An earlier attempt may have failed on a full disk.
        self.write_member_updates(now)?;
        let Role::Leader(leader) = &mut self.role else { return Ok(()) };
        let applicants = std::mem::take(&mut leader.applicants);
        // Forget old requests: the operator has received the refusal or has given up. Until then, a stored
        // refusal answers duplicates.
        let timeout = self.config.election_timeout_ms;
        let kept_ms = timeout + timeout.max(2 * JOIN_PAUSE_MS);
        leader.removals.retain(|_, removal| now - removal.since < kept_ms);

        let is_committed = self.has_committed_in_term() && self.members.index <= self.commit_index;
        if !is_committed || self.is_transferring() {
            return Ok(());
        }

        let next = match self.name_to_remove(now) {
            Some(name) => Some(self.without_named(&name)),
            None => self.planned_configuration(now, &applicants),
        };
        let Some(next) = next else { return Ok(()) };
        if next.get(self.config.id).is_none() {
            // This leader is a learner that had the newest log, and the voter that it was to replace is back.
            self.transfer_leadership(now, None);
            return Ok(());
        }
        self.change_members(now, &next)
    }

    /// The name of the first peer whose removal was requested and is possible now.
    fn name_to_remove(&self, now: Millis) -> Option<String> {
        let Role::Leader(leader) = &self.role else { return None };
        for member in self.members.latest.members() {
            let Some(removal) = leader.removals.get(&member.name) else { continue };
            let is_peer = member.id != self.config.id;
            if is_peer && !removal.is_refused && self.can_remove(now, &member.name, removal.since) {
                return Some(member.name.clone());
            }
        }
        None
    }

    /// The next configuration that `plan` chooses. If it changes the voters, this first starts a heartbeat
    /// round (the roll call) and waits for the answers.
    fn planned_configuration(
        &mut self,
        now: Millis,
        applicants: &BTreeMap<NodeId, Member>,
    ) -> Option<Configuration> {
        let peer_health = |id| self.peer_health(now, id);
        let wanted = next_configuration(&self.members.latest, peer_health, applicants.values().cloned());
        let changes_votes = wanted.as_ref().is_some_and(|next| next.voters_apart(&self.members.latest) > 0);

        let Role::Leader(leader) = &mut self.role else { return None };
        if !changes_votes {
            leader.roll_call = None;
            return wanted;
        }
        if leader.roll_call.is_none() {
            leader.roll_call = Some(leader.reads.next_round());
            self.start_round();
        }

        let confirmed_health = |id| {
            let health = self.peer_health(now, id);
            PeerHealth { keeps_up: health.keeps_up && self.has_answered_roll_call(id), ..health }
        };
        let next = next_configuration(&self.members.latest, confirmed_health, applicants.values().cloned())?;
        let answered = next.voters().filter(|voter| self.has_answered_roll_call(*voter)).count();
        if answered < majority(next.voters().count()) {
            return None;
        }
        Some(next)
    }

    /// Whether the member has answered the roll call: the heartbeat round with which the leader checks who is alive
    /// before it changes the voters. A later round counts too. True for the leader itself.
    fn has_answered_roll_call(&self, id: NodeId) -> bool {
        let Role::Leader(Leader { roll_call: Some(round), progress, .. }) = &self.role else { return false };
        id == self.config.id || progress.get(&id).is_some_and(|peer| peer.round_acked >= *round)
    }

    /// The configuration without the members called `name`. While a new node replaces an old one, two members have
    /// that name, and at most one of them votes. Both are removed at once, because the one that remained would cause
    /// the other to join again.
    fn without_named(&self, name: &str) -> Configuration {
        let mut next = self.members.latest.clone();
        for member in self.members.latest.members() {
            if member.name != name || member.id == self.config.id {
                continue;
            }
            next = next.without(member.id);
            next.remember_removal(member.id);
        }
        next
    }

    /// The newest configuration known to be committed, with its index and the CRC-32C of its payload.
    ///
    /// # Errors
    /// When the stored data is corrupt.
    pub fn settled_configuration(&self) -> Result<Option<(Index, u32, Configuration)>> {
        let Some(entry) = configuration_entry(&self.storage, self.commit_index)? else { return Ok(None) };
        let Ok(configuration) = Configuration::decode(entry.payload()) else { return Ok(None) };
        Ok(Some((entry.index(), crc32c::crc32c(entry.payload()), configuration)))
    }

    fn change_members(&mut self, now: Millis, next: &Configuration) -> Result<()> {
        let keeps_leader = next.get(self.config.id).is_some();
        let is_step = keeps_leader && next.voters_apart(&self.members.latest) <= 1;
        assert!(is_step, "the next configuration changes several voters or removes the leader: {next:?}");
        // An entry that no node can decode would stop the cluster permanently.
        if let Err(reason) = next.check() {
            log::error!("membership change cancelled: the new configuration {reason}");
            return Ok(());
        }
        let payload = next.encode();
        let fits = self.storage.reserve(ENTRY_HEADER_BYTES + payload.len(), Purpose::Essential)?;
        if !fits {
            return Ok(());
        }

        let changes = describe(&self.members.latest, next);
        // A mere restart is not worth a log line.
        if !changes.is_empty() {
            log::info!("membership change: {changes}");
        }
        self.append_own(EntryKind::Configuration, &payload)?;
        self.reload_members()?;

        let next_index = self.storage.last_index().next();
        let Role::Leader(Leader { progress, removals, roll_call, .. }) = &mut self.role else {
            return Ok(());
        };
        // Each step needs answers of its own.
        *roll_call = None;
        // A later member of the same name is a different node, and a refused removal may be possible now.
        removals.retain(|name, removal| !removal.is_refused && self.members.latest.has_name(name));
        progress.retain(|peer, _| self.members.peers.contains(peer));
        for peer in self.members.peers.iter() {
            progress.entry(*peer).or_insert_with(|| Progress::new(next_index, now));
        }

        // A smaller majority may already have acknowledged more entries and read rounds.
        self.maybe_commit();
        self.confirm_reads();
        Ok(())
    }
}

/// Describes in a log message which members are added, promoted, moved or removed.
fn describe(before: &Configuration, after: &Configuration) -> String {
    let mut changes = Vec::new();
    for member in after.members() {
        let name = &member.name;
        match before.get(member.id) {
            None => changes.push(format!("{name} is joining")),
            Some(old) if old.votes != member.votes => changes.push(format!("{name} becomes a voter")),
            Some(old) if old.place() != member.place() => {
                changes.push(format!("{name} moved to {}", member.place()));
            }
            Some(_) => {}
        }
    }

    for Member { id, name, .. } in before.members() {
        if after.get(*id).is_some() {
            continue;
        }
        if after.has_name(name) {
            changes.push(format!("the earlier working directory of {name} is removed"));
        } else {
            changes.push(format!("{name} is removed"));
        }
    }
    changes.join(", ")
}
