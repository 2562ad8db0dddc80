//! Where revisions continue after a recovery or a restore.

/// The lowest revision of a cluster that was restored or recovered. No other cluster gets that far, so clients can
/// tell such a cluster from an empty one. Without a usable clock, revisions leap to the next multiple of this number.
pub const RECOVERY_LEAP: u64 = 1_000_000_000_000;

/// A revision above all that a cluster can have issued, given one of its latest revisions.
pub(crate) fn leap_from(revision: u64) -> u64 {
    (revision / RECOVERY_LEAP + 1) * RECOVERY_LEAP
}
