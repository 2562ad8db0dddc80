//! What a follower knows while it suspects its leader. `early_election` has the rules.

use std::collections::BTreeMap;

use crate::raft::types::{EntryId, NodeId};

/// A suspicion is confirmed after this many ticks.
const CONFIRMATION_TICKS: u8 = 3;
/// A competitor in an early election is forgotten after this many ticks without a pre-vote request from it.
const COMPETITOR_TICKS: u8 = 6;

/// A follower's suspicion of its leader.
#[derive(Clone, Debug, Hash)]
pub(super) struct Suspicion {
    ticks_to_confirm: u8,
    /// This node's rank among the possible candidates. `None` if it cannot be the candidate.
    pub(super) own_rank: Option<Rank>,
    /// The rank of the best competitor: another voter that asks for pre-votes.
    competitor: Option<Rank>,
    ticks_to_forget_competitor: u8,
    /// The latest response of each peer to this node's pre-vote requests.
    pub(super) votes: BTreeMap<NodeId, bool>,
}

/// Orders the possible candidates. The log comes first, because no node votes for an older one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub(super) struct Rank {
    pub(super) last: EntryId,
    pub(super) leads: bool,
    pub(super) id: NodeId,
}

impl Suspicion {
    pub(super) fn new(own_id: NodeId, own_rank: Option<Rank>) -> Suspicion {
        Suspicion {
            ticks_to_confirm: CONFIRMATION_TICKS,
            own_rank,
            competitor: None,
            ticks_to_forget_competitor: 0,
            votes: BTreeMap::from([(own_id, true)]),
        }
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.ticks_to_confirm == 0
    }

    pub(super) fn supports(&self, candidate: NodeId) -> bool {
        let best = self.own_rank.max(self.competitor);
        self.is_confirmed() && best.is_some_and(|best| best.id == candidate)
    }

    /// Records that a competitor has asked for a pre-vote. Only the best-ranked one is remembered.
    pub(super) fn on_competitor(&mut self, rank: Rank) {
        if Some(rank) >= self.competitor {
            self.competitor = Some(rank);
            self.ticks_to_forget_competitor = COMPETITOR_TICKS;
        }
    }

    pub(super) fn tick(&mut self) {
        self.ticks_to_confirm = self.ticks_to_confirm.saturating_sub(1);
        self.ticks_to_forget_competitor = self.ticks_to_forget_competitor.saturating_sub(1);
        if self.ticks_to_forget_competitor == 0 {
            self.competitor = None;
        }
    }
}
