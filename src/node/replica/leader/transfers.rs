//! The leader's part in a transfer that a client has asked for: see `cluster/transfer_leader.rs`.

use crate::node::raft::message::{Message, TransferError};
use crate::node::raft::storage::NodeStorage;
use crate::node::raft::types::{NodeId, Term};
use crate::node::replica::leader::Leader;

/// A request to this leader to transfer its leadership.
#[derive(Debug)]
pub(super) struct TransferRequest {
    /// The node whose client asked. May be the leader itself.
    from: NodeId,
    /// The successor. `None`: any other node.
    to: Option<NodeId>,
    /// Raft has started the transfer.
    is_begun: bool,
}

impl<S: NodeStorage> Leader<'_, S> {
    /// Handles a transfer that a client of node `from` has requested. Only the leader of `term` acts on it,
    /// so a late or duplicate message cannot depose a later leader.
    pub(in crate::node::replica) fn on_transfer_request(
        &mut self,
        from: NodeId,
        term: Term,
        to: Option<NodeId>,
    ) {
        let is_addressed = self.raft.is_leader() && term == self.raft.term();
        let is_from_member = from == self.raft.id() || self.raft.has_peer(from);
        let is_known = self.leadership.transfers.iter().any(|known| known.from == from && known.to == to);
        if is_addressed && is_from_member && !is_known {
            self.leadership.transfers.push(TransferRequest { from, to, is_begun: false });
        }
    }

    /// Starts the requested transfers, and tells peers of those that have failed. Returns the failures for this
    /// node's own clients, each with the successor that was asked for.
    pub(in crate::node::replica) fn advance_transfers(&mut self) -> Vec<(Option<NodeId>, TransferError)> {
        let mut own_failures = Vec::new();
        let transfers = std::mem::take(&mut self.leadership.transfers);
        for TransferRequest { from, to, is_begun } in transfers {
            let result = if !is_begun {
                self.begin_transfer(to)
            } else if self.raft.is_transferring() {
                Ok(())
            } else {
                Err(TransferError::GivenUp)
            };
            match result {
                Ok(()) => self.leadership.transfers.push(TransferRequest { from, to, is_begun: true }),
                Err(error) if from == self.raft.id() => own_failures.push((to, error)),
                Err(error) => self.raft.send(from, Message::TransferLeaderResponse { to, error }),
            }
        }
        own_failures
    }

    /// Starts a transfer. Writes wait until the successor leads or an election timeout has passed.
    fn begin_transfer(&mut self, to: Option<NodeId>) -> Result<(), TransferError> {
        self.raft.transfer_leadership(self.now, to);

        let Some(successor) = self.raft.successor() else { return Err(TransferError::NoSuccessor) };
        if let Some(wanted) = to
            && wanted != successor
        {
            return Err(TransferError::Busy);
        }
        Ok(())
    }
}
