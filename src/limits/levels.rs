//! The format levels, and the level at which each feature begins. A released number never changes.

/// The newest format level that this program supports. A level covers the kinds of messages, entries and
/// commands, and the snapshot encoding.
///
/// A program that adds a format has a higher level. A cluster's level rises only with the first stored token
/// or an upgrade, and only if all members support it. So nodes can be upgraded one at a time in any order,
/// and can be downgraded until then.
pub const LEVEL: u16 = 4;
/// The format level that every release supports.
pub const LEVEL_FIRST: u16 = 1;
/// The lowest format level that an upgrade reaches.
pub(crate) const UPGRADE_LEVEL_MIN: u16 = 3;

// ---- features that need this level in the cluster ---------------------------------------------------------

/// The level from which the cluster stores tokens.
pub const TOKENS_LEVEL: u16 = 2;

/// The level from which the cluster has leases, and queues for locks.
pub const COORDINATION_LEVEL: u16 = 3;
/// The level from which writes record their writer and time, and keys keep their old versions.
pub const HISTORY_LEVEL: u16 = 3;
/// The level from which the leader does not send a large value back to the follower that forwarded it.
pub(crate) const ABRIDGED_LEVEL: u16 = 3;

/// The level from which the rights of a token can be set without its hash.
pub(crate) const RIGHTS_LEVEL: u16 = 4;
/// The level from which a write that changes nothing leaves only a *repeat*: a version without a value.
pub(crate) const REPEATS_LEVEL: u16 = 4;
/// The level from which stored outcomes can expire early.
pub(crate) const OUTCOME_EXPIRY_LEVEL: u16 = 4;
/// The level from which forgetting a value also removes it from the stored outcomes.
pub(crate) const OUTCOMES_FORGET_LEVEL: u16 = 4;
/// The level from which the configuration lists removed nodes. An older leader would drop the list.
pub(crate) const REMOVALS_LEVEL: u16 = 4;

// ---- features that need a peer that supports this level, whatever the level of the cluster ----------------

/// The level from which a peer understands reports about the roles and links of other nodes.
pub(crate) const REPORTS_LEVEL: u16 = 3;
/// The level from which a peer understands the short form of frame headers.
pub(crate) const SHORT_HEADERS_LEVEL: u16 = 3;
