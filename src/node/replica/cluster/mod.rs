//! Changes to the cluster itself, as one node sees them. Raft decides and replicates them; these modules
//! start them and wait for the result.
//!
//! | module | subject |
//! |---|---|
//! | [`bootstrap`] | a new node founds a cluster or joins one |
//! | [`stored_cluster`] | whether the working directory fits the settings of a starting node |
//! | [`joining`] | the request to join, and its refusal |
//! | [`removal`] | an operator removes a member |
//! | [`transfer_leader`] | an operator transfers leadership |
//! | [`requests`] | the one list of client requests that wait for a removal or a transfer |
//! | [`membership`] | the cluster that this node belongs to, and what its peers say about themselves |
//! | [`old_copy`] | proofs that this node runs on an older copy of its working directory |

pub mod bootstrap;
pub mod join_list;
mod joining;
pub(super) mod membership;
mod old_copy;
mod removal;
pub(super) mod requests;
pub(super) mod stored_cluster;
mod transfer_leader;
