//! The format levels, and the level at which each stored form begins. A released number never changes.

/// The newest format level that this program supports. A level covers the kinds of messages, entries and
/// commands, and the snapshot encoding.
///
/// A program that adds a format has a higher level. Above [`LEVEL_MIN`], only `keva upgrade` raises a cluster's level,
/// and only if all members support it. So nodes can be upgraded one at a time in any order, and can be downgraded
/// until then.
pub const LEVEL: u16 = 6;
/// The lowest format level at which this program runs a cluster. It refuses a peer that supports less, and as leader it
/// raises a lower level. It must be a level that the release before supports, so that nodes can go back.
pub const LEVEL_MIN: u16 = 5;
/// The oldest format level.
pub const LEVEL_FIRST: u16 = 1;

// ---- what stored entries, states and configurations contain ---------------------------------------------------

/// The level from which the cluster stores tokens.
pub const TOKENS_LEVEL: u16 = 2;

/// The level from which the cluster has leases, and queues for locks.
pub const COORDINATION_LEVEL: u16 = 3;
/// The level from which writes record their writer and time, and keys keep their old versions.
pub const HISTORY_LEVEL: u16 = 3;

/// The level from which the rights of a token can be set without its hash.
pub(crate) const RIGHTS_LEVEL: u16 = 4;
/// The level from which a write that changes nothing leaves only a *repeat*: a version without a value.
pub(crate) const REPEATS_LEVEL: u16 = 4;
/// The level from which stored outcomes can expire early.
pub(crate) const OUTCOME_EXPIRY_LEVEL: u16 = 4;
/// The level from which forgetting a value also removes it from the stored outcomes.
pub(crate) const OUTCOMES_FORGET_LEVEL: u16 = 4;
/// The level from which the configuration lists all removed nodes.
pub(crate) const REMOVALS_LEVEL: u16 = 4;

/// The level from which a transaction can require that a prefix is unchanged, and can delete a prefix.
pub const PREFIX_LEVEL: u16 = 5;
/// The level from which a write can keep a key's time to live. An add and an append then keep it by default.
pub const KEPT_TTL_LEVEL: u16 = 5;
/// The level from which the cluster stores since when a token has each of its rights to write.
pub const RIGHTS_AGE_LEVEL: u16 = 5;
/// The level from which a change of a token's rights can name the rights that it replaces.
pub(crate) const CONDITIONAL_RIGHTS_LEVEL: u16 = 5;

/// The level from which a full history drops the versions of its largest writer, a key keeps 55 versions, the history
/// notes the deletions that it drops, and a write can ask for versions of keys with a time to live.
pub const FAIR_HISTORY_LEVEL: u16 = 6;
/// The level from which a stored token can have a quota and an end.
pub const TOKEN_LIMITS_LEVEL: u16 = 6;
/// The level from which the rejection of a write is a command of its own.
pub(crate) const REJECT_LEVEL: u16 = 6;
