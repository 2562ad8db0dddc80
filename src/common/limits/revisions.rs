//! Where revisions continue after a recovery or a restore.

/// After a recovery, revisions jump past the next multiple of this number, so that they are above all that the lost
/// nodes can have issued.
pub const RECOVERY_LEAP: u64 = 1_000_000_000_000;

/// A revision above all that a cluster can have issued, given one of its latest revisions.
pub(crate) fn leap_from(revision: u64) -> u64 {
    (revision / RECOVERY_LEAP + 1) * RECOVERY_LEAP
}
