//! How the list of members comes about and changes: see `members` for what it is, and `plan` for what it should be.
//!
//! # Founding
//!
//! New nodes that were started with the same file hold an ordinary election among the nodes of that file. Whoever wins
//! begins the log with the list of them. A vote is given once in a term, and any two majorities have a node in common: so
//! there is one such list that is ever committed, and whoever has begun a log of its own meanwhile gets the other one in
//! its place.
//!
//! # Changes
//!
//! The leader writes the next list when an entry of its own term is committed - before that, another leader's list may be
//! under way that it does not know of (erratum to thesis 4.1) - and when the present one is committed.
//!
//! What members say of themselves - where they are, and which process it is that speaks - changes no majority. So it is
//! written at once, also by a new leader: an older copy of a directory is noticed by what stands in the log, and the
//! process that it forgets may end soon.

use crate::limits::{JOIN_PAUSE_MS, NODES_MAX};
use crate::raft::entry::{ENTRY_HEADER_BYTES, Entry, EntryKind};
use crate::raft::members::{Configuration, Member, configuration_entry};
use crate::raft::message::{JoinError, RemoveError};
use crate::raft::plan::{PeerHealth, check_applicant, next_configuration};
use crate::raft::progress::Progress;
use crate::raft::quorum::majority;
use crate::raft::raft::Raft;
use crate::raft::role::{Leader, Role};
use crate::raft::storage::{Purpose, Storage, StorageError};
use crate::raft::types::{Index, NodeId};
use crate::util::time::Millis;

impl<S: Storage> Raft<S> {
    /// Goes by the newest list that log and snapshot hold; without one, by that with which this node may found a cluster. To
    /// be called whenever that may be another one.
    pub(super) fn look_up_members(&mut self) -> Result<(), StorageError> {
        let entry = configuration_entry(&self.storage, self.storage.last_index())?;
        self.members_index = entry.map_or(Index(0), Entry::index);
        self.members = match entry {
            None => self.config.founders.clone().unwrap_or_default(),
            Some(entry) => Configuration::decode(entry.payload()).map_err(|error| {
                StorageError::Refused(format!(
                    "entry {} says who belongs to the cluster, and this version of Keva cannot read it: {error}. Upgrade \
                     this node to the version that the other nodes run",
                    entry.id()
                ))
            })?,
        };
        let ids = self.members.members().iter().map(|member| member.id);
        self.peers = ids.filter(|id| *id != self.config.id).collect();
        self.news.retain(|id, said| {
            self.members.get(*id).is_some_and(|known| said.process_id.can_follow(known.process_id))
        });
        Ok(())
    }

    /// A new node may found a cluster with these members, itself among them, if they elect it; `None`: with nobody. Means
    /// nothing once there is a cluster. Majorities are counted over all members, also those that are not there: so
    /// everybody who founds must have a list of the same length.
    ///
    /// # Errors
    /// When storage fails.
    pub fn set_founders(&mut self, now: Millis, founders: Option<Configuration>) -> Result<(), StorageError> {
        if self.members_index > Index(0) || self.config.founders == founders {
            return Ok(());
        }
        let was_member = self.is_member();
        self.config.founders = founders;
        self.look_up_members()?;
        if !self.is_member() && !matches!(self.role, Role::Follower(_)) {
            self.become_follower(now, self.term(), None)?;
        }
        if self.is_member() != was_member {
            self.hurry = Some(0);
            self.reset_election_deadline(now);
        }
        Ok(())
    }

    /// A member, or this node, says this of itself since it was started. Whoever leads has it written down. What an earlier
    /// start has said may come late, and an older copy of its directory says nothing that counts.
    ///
    /// # Errors
    /// When storage fails.
    pub fn learn(&mut self, now: Millis, mut member: Member) -> Result<(), StorageError> {
        let Some(known) = self.last_met(member.id) else { return Ok(()) };
        if !member.process_id.can_follow(known.process_id) {
            return Ok(());
        }
        member.see_at(&known.address);
        self.news.insert(member.id, member);
        self.write_news(now)
    }

    /// The member as it was met last.
    #[must_use]
    pub fn last_met(&self, id: NodeId) -> Option<&Member> {
        let written = self.members.get(id)?;
        Some(self.news.get(&id).unwrap_or(written))
    }

    /// A new cluster was made of this member's data, without the others. They must not go on as if nothing had happened:
    /// clients may use the new one. So the list says it, where a majority of the members keeps it, also those that do not
    /// reach that member, and after they were started again. It is over when the member is removed or replaced.
    ///
    /// # Errors
    /// When storage fails.
    pub fn handle_separation(&mut self, now: Millis, id: NodeId) -> Result<(), StorageError> {
        match self.last_met(id) {
            Some(known) if !known.is_separate => {
                let member = Member { is_separate: true, ..known.clone() };
                self.learn(now, member)
            }
            _ => Ok(()),
        }
    }

    /// The members of whose data new clusters were made. A leader of an older version does not write that down, but this node
    /// may know it.
    pub fn separated(&self) -> impl Iterator<Item = &Member> {
        let is_known = |id| self.news.get(&id).is_some_and(|member| member.is_separate);
        self.members.members().iter().filter(move |member| member.is_separate || is_known(member.id))
    }

    /// Members that were started elsewhere since they were written into the list, or of whose data a new cluster was made
    /// since; as many as fit into a message. The receiver has their names.
    pub(super) fn moved(&self) -> Vec<Member> {
        let has_moved = |member: &&Member| {
            self.members.get(member.id).is_some_and(|written| {
                let is_newer = written.process_id.incarnation < member.process_id.incarnation;
                is_newer && !written.has_address_of(member) || member.is_separate && !written.is_separate
            })
        };
        let nameless = |member: &Member| Member { name: String::new(), ..member.clone() };
        self.news.values().filter(has_moved).take(NODES_MAX).map(nameless).collect()
    }

    /// On the leader: writes what is new of the members, if anything is. While a successor gets the end of the log, it waits.
    pub(super) fn write_news(&mut self, now: Millis) -> Result<(), StorageError> {
        let next = self.members.with_news(&self.news);
        if next == self.members || !self.is_leader() || self.is_transferring() {
            return Ok(());
        }
        self.change_members(now, &next)
    }

    /// On the leader: a new node wants to join. It may have to ask again.
    ///
    /// # Errors
    /// With the reason why it cannot join.
    pub fn apply_for_membership(&mut self, now: Millis, member: Member) -> Result<(), JoinError> {
        check_applicant(&self.members, |id| self.peer_health(now, id), &member)?;
        let is_settled = self.members_index <= self.commit_index;
        let Role::Leader(leader) = &mut self.role else { return Err(JoinError::NoLeader) };
        if !leader.removed.contains(&member.id) || self.members.get(member.id).is_some() {
            leader.applicants.insert(member.id, member);
        } else if is_settled {
            return Err(JoinError::Removed);
        }
        Ok(())
    }

    /// On the leader: the member of this name is to go, with its place. To be said again until it is gone, also to the next
    /// leader: one that is to go itself hands over first.
    ///
    /// # Errors
    /// With the reason why it stays.
    pub fn remove(&mut self, now: Millis, name: &str) -> Result<(), RemoveError> {
        let is_named = |id: NodeId| self.members.get(id).is_some_and(|member| member.name == name);
        // Said once more when it was done already: that must not meet the next one of this name.
        if self.members.members().iter().all(|member| member.name != name) {
            return Ok(());
        }
        if self.members.voters().all(is_named) {
            return Err(RemoveError::VotesAlone);
        }
        let is_own = is_named(self.config.id);
        let timeout = self.config.election_timeout_ms;
        let Role::Leader(leader) = &mut self.role else { return Ok(()) };
        let (since, was_refused) = *leader.removals.entry(name.to_owned()).or_insert((now, false));
        let is_refused = was_refused || now - since >= timeout && !self.can_do_without(now, name, since);
        if let Role::Leader(leader) = &mut self.role {
            leader.removals.insert(name.to_owned(), (since, is_refused));
        }
        if is_own && !is_refused && self.can_do_without(now, name, since) {
            self.transfer_leadership(now, None);
        }
        if is_refused { Err(RemoveError::IsNeeded) } else { Ok(()) }
    }

    /// Whether a majority of the others has been heard since then, and has space for what is written. That they were there
    /// before says nothing: one may have just died, and then this one is needed. So it is while another one lacks entries, unless
    /// it is silent itself.
    fn can_do_without(&self, now: Millis, name: &str, since: Millis) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let voters = self.members.members().iter().filter(|member| member.votes);
        let (own, rest): (Vec<&Member>, Vec<&Member>) = voters.partition(|member| member.name == name);
        let heard = |member: &Member| {
            leader.progress.get(&member.id).filter(|progress| progress.last_contact > since)
        };
        let is_silent = own.iter().all(|member| self.peer_health(now, member.id).is_silent);
        let is_there = |member: &&&Member| {
            member.id == self.config.id && (!self.is_disk_stalled(now) || is_silent)
                || heard(member).is_some_and(|it| it.is_full == Some(false) && (it.keeps_up() || is_silent))
        };
        rest.iter().filter(is_there).count() >= majority(rest.len())
    }

    /// What the leader knows of a member. It hears itself, and nobody who may have forgotten something.
    fn peer_health(&self, now: Millis, id: NodeId) -> PeerHealth {
        let Role::Leader(leader) = &self.role else { return PeerHealth::default() };
        if id == self.config.id {
            return PeerHealth { silent_ms: 0, is_silent: false, is_heard: true, keeps_up: true };
        }
        let progress = leader.progress.get(&id);
        // Nobody answers under a number that was only drawn.
        let is_somebody = self.members.get(id).is_some_and(Member::is_met);
        let progress = progress.filter(|_| is_somebody && !self.suspects.contains(&id));
        let silent_ms = progress.map_or(u64::MAX, |progress| now - progress.last_contact);
        let is_silent = silent_ms >= self.config.election_timeout_ms;
        // The time of the last contact begins with the office.
        let is_heard = !is_silent && progress.is_some_and(|progress| progress.match_index() > Index(0));
        let keeps_up = is_heard && progress.is_some_and(Progress::keeps_up);
        PeerHealth { silent_ms, is_silent, is_heard, keeps_up }
    }

    /// Writes the next list of members, if one is due and may be written.
    pub(super) fn advance_plan(&mut self, now: Millis) -> Result<(), StorageError> {
        // The disk may have been full.
        self.write_news(now)?;
        let Role::Leader(leader) = &mut self.role else { return Ok(()) };
        let applicants = std::mem::take(&mut leader.applicants);
        // The operator has been told that it is not done, or has given up. A refusal answers a repetition of the request.
        let timeout = self.config.election_timeout_ms;
        leader.removals.retain(|_, (since, _)| now - *since < timeout + timeout.max(2 * JOIN_PAUSE_MS));
        let removals = leader.removals.clone();
        let is_settled = self.has_committed_in_term() && self.members_index <= self.commit_index;
        if !is_settled || self.is_transferring() {
            return Ok(());
        }
        let peer_health = |id| self.peer_health(now, id);
        let is_to_go = |member: &&Member| {
            let wish = removals.get(&member.name).filter(|(_, is_refused)| !is_refused);
            wish.is_some_and(|(since, _)| self.can_do_without(now, &member.name, *since))
        };
        let gone = self.members.members().iter().filter(|member| member.id != self.config.id).find(is_to_go);
        let next = match gone.map(|member| member.name.clone()) {
            Some(name) => Some(self.without_named(&name)),
            None => next_configuration(&self.members, peer_health, applicants.into_values()),
        };
        match next {
            // A copy that had the newest log, and whose voter is there after all.
            Some(next) if next.get(self.config.id).is_none() => self.transfer_leadership(now, None),
            Some(next) => self.change_members(now, &next)?,
            None => {}
        }
        Ok(())
    }

    /// The next list when an operator has removed a node. While a new directory takes the place of an earlier one, both go at
    /// once, of which one has a vote: whoever stayed would be a reason for the other one to join again.
    fn without_named(&mut self, name: &str) -> Configuration {
        let is_to_go = |member: &&Member| member.name == name && member.id != self.config.id;
        let gone: Vec<NodeId> =
            self.members.members().iter().filter(is_to_go).map(|member| member.id).collect();
        let next = gone.iter().fold(self.members.clone(), |rest, id| rest.without(*id));
        if let Role::Leader(leader) = &mut self.role {
            leader.removed.extend(gone);
        }
        next
    }

    /// The newest list that is committed, as far as this node knows, with its index and the CRC-32C of its payload.
    ///
    /// # Errors
    /// When the disk gives back something else than was written.
    pub fn settled_configuration(&self) -> Result<Option<(Index, u32, Configuration)>, StorageError> {
        let entry = configuration_entry(&self.storage, self.commit_index)?;
        let read = |entry: Entry<'_>| {
            let configuration = Configuration::decode(entry.payload()).ok()?;
            Some((entry.index(), crc32c::crc32c(entry.payload()), configuration))
        };
        Ok(entry.and_then(read))
    }

    fn change_members(&mut self, now: Millis, next: &Configuration) -> Result<(), StorageError> {
        let is_step = next.voters_apart(&self.members) <= 1 && next.get(self.config.id).is_some();
        assert!(is_step, "the next list of members is more than a step away: {next:?}");
        // What nobody could read again would stop the cluster for good.
        if let Err(reason) = next.check() {
            log::error!("the members stay as they are: the next list {reason}");
            return Ok(());
        }
        let payload = next.encode();
        if !self.storage.reserve(ENTRY_HEADER_BYTES + payload.len(), Purpose::Upkeep)? {
            return Ok(());
        }
        let changes = describe(&self.members, next);
        // A start alone is no news for people.
        if !changes.is_empty() {
            log::info!("the members change: {changes}");
        }
        self.append_own(EntryKind::Configuration, &payload)?;
        self.look_up_members()?;
        let next_index = self.storage.last_index().next();
        let Role::Leader(Leader { progress, removals, .. }) = &mut self.role else { return Ok(()) };
        // The next one of that name is another node, and who was needed may not be any more.
        let is_there = |name: &str| self.members.members().iter().any(|member| member.name == name);
        removals.retain(|name, (_, is_refused)| !*is_refused && is_there(name));
        progress.retain(|peer, _| self.peers.contains(peer));
        for peer in self.peers.iter() {
            progress.entry(*peer).or_insert_with(|| Progress::new(next_index, now));
        }
        // A majority that became smaller may have what the larger one lacked.
        self.maybe_commit();
        self.confirm_reads();
        Ok(())
    }
}

/// Who comes, goes, moves, and gets a vote.
fn describe(before: &Configuration, after: &Configuration) -> String {
    let change = |member: &Member| {
        let Member { name, id, votes, .. } = member;
        match before.get(*id) {
            None => Some(format!("{name} gets a copy")),
            Some(old) if old.votes != *votes => Some(format!("{name} votes")),
            Some(old) if old.place() != member.place() => Some(format!("{name} is at {}", member.place())),
            Some(_) => None,
        }
    };
    let gone = before.members().iter().filter(|member| after.get(member.id).is_none());
    let has_successor = |name: &str| after.members().iter().any(|member| member.name == name);
    let gone = gone.map(|Member { name, .. }| match has_successor(name) {
        true => format!("the earlier working directory of {name} goes"),
        false => format!("{name} goes"),
    });
    after.members().iter().filter_map(change).chain(gone).collect::<Vec<String>>().join(", ")
}
