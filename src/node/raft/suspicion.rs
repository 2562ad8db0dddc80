//! What a follower knows while it suspects its leader. `early_election` has the rules.

use std::collections::BTreeMap;

use crate::node::raft::types::{EntryId, NodeId};

/// How many ticks of the failure detector a follower suspects its leader before it grants pre-votes. In that time it
/// learns which other voters want to campaign.
const CONFIRMATION_TICKS: u8 = 3;
/// A follower forgets a competitor (another voter that asks for pre-votes) after this many ticks without a request
/// from it.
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

/// The rank by which followers choose one candidate to replace a silent leader. The last log entry is compared first,
/// because no node votes for a candidate whose log is older than its own.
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
