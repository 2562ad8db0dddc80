//! The decisions of recovery, as tables. Every state in which a stop, a crash or a fault can leave the disk
//! has a name and a decision. Exactly one row matches each combination of facts (a test tries them all), so
//! no state is overlooked.

/// A row of a decision table: which facts must hold, must not hold, or do not matter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Case<const N: usize, T> {
    pub(crate) name: &'static str,
    pub(crate) facts: [Option<bool>; N],
    pub(crate) decision: T,
}

/// What to do with a working directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DirectoryDecision {
    /// Create the missing files.
    Start,
    /// Read the existing files.
    Recover,
    /// The whole log is lost. The text completes "the working directory ...".
    Damaged(&'static str),
    /// Do not start. The text completes "the working directory ...".
    Refuse(&'static str),
}

/// What to do with a snapshot, with the log after it, or with the tail of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    /// Keep the data, which is intact.
    Keep,
    /// Discard the data. The log and the hard state show nothing acknowledged that depends on it.
    GiveUp,
    /// Durable data is lost.
    Damaged,
}

/// The names of the normal cases, which a start does not report.
pub(crate) const BOTH_SLOTS: &str = "both slots";
pub(crate) const SOUND_SNAPSHOT: &str = "sound";

const YES: Option<bool> = Some(true);
const NO: Option<bool> = Some(false);
const ANY: Option<bool> = None;

const fn row<const N: usize, T>(name: &'static str, facts: [Option<bool>; N], decision: T) -> Case<N, T> {
    Case { name, facts, decision }
}

const ID_LOST: DirectoryDecision = DirectoryDecision::Refuse(
    "holds a log but no keva.id, so its owner is unknown: put keva.id back, or use an empty working \
     directory",
);
const HARD_STATE_LOST: DirectoryDecision = DirectoryDecision::Refuse(
    "holds a log but no hard-state, so this node's vote is unknown: put hard-state back. Or, if the rest of \
     the cluster works, run keva backup, and empty the directory: the node gets all data from the other nodes, \
     and then votes again",
);
const LOG_LOST: DirectoryDecision =
    DirectoryDecision::Damaged("holds no segment of the log, although the node has written one");

/// The decision table for the files of a working directory. Facts: `keva.id` exists; the hard state exists; a
/// segment exists; there is a snapshot, or more than an empty first segment.
///
/// Files are created in the order `keva.id`, first segment, hard state, and each is durable before the next.
/// So an interrupted first start leaves no hard state and no content.
pub(crate) const DIRECTORY_CASES: [Case<4, DirectoryDecision>; 8] = [
    row("first start", [NO, NO, NO, NO], DirectoryDecision::Start),
    row("id lost", [NO, NO, NO, YES], ID_LOST),
    row("id lost", [NO, NO, YES, ANY], ID_LOST),
    row("id lost", [NO, YES, ANY, ANY], ID_LOST),
    row("first start cut short", [YES, NO, ANY, NO], DirectoryDecision::Start),
    row("hard state lost", [YES, NO, ANY, YES], HARD_STATE_LOST),
    row("log lost", [YES, YES, NO, ANY], LOG_LOST),
    row("in use", [YES, YES, YES, ANY], DirectoryDecision::Recover),
];

/// The decision table for the two copies (slots) of the hard state. Facts: the first slot is intact; the
/// second slot is intact; the second is newer. The decision is the slot to use.
pub(crate) const HARD_STATE_CASES: [Case<3, Option<usize>>; 5] = [
    row(BOTH_SLOTS, [YES, YES, NO], Some(0)),
    row("first is stale", [YES, YES, YES], Some(1)),
    row("first slot only", [YES, NO, ANY], Some(0)),
    row("second slot only", [NO, YES, ANY], Some(1)),
    row("no slot", [NO, NO, ANY], None),
];

/// The decision table for the point where a segment's valid records end: is it the real end, a write torn by a crash,
/// or lost data? The four facts are:
///
/// 1. A newer segment follows this one.
/// 2. The valid records reach the first index of that segment.
/// 3. The entry after the last valid record is known to have been durable.
/// 4. Nothing is known to have been written after the last valid record.
///
/// Fact 3 uses the highest durable index that is recorded in the hard state or in any intact record of the segment,
/// even one after the damage. A crash can only tear what was not durable. So damage at or below that index means that
/// the disk has lost data, and damage above it counts as a torn tail. A sector of zeros does not prove a torn write,
/// because values may be zeros. Damage in a segment that an intact snapshot covers completely is no loss: that segment
/// and all earlier ones are removed.
///
/// A disk that loses the last page of the log also loses the records that show it to be durable. This table cannot
/// tell that from a torn tail or a normal end, but the [hints](crate::node::storage::hints) can.
///
/// Fact 4 must allow for segment files that are reused without being cleared. Where the file held only zeros, any other
/// byte counts as written. Where it holds old content, only a record whose checksum matches this segment's salt counts.
/// A torn record whose beginning never reached the disk is therefore taken for old content. That is harmless: it was
/// not durable, and can never become a valid record.
pub(crate) const TAIL_CASES: [Case<4, Decision>; 5] = [
    row("continued", [YES, YES, ANY, ANY], Decision::Keep),
    row("broken", [YES, NO, ANY, ANY], Decision::Damaged),
    row("end", [NO, ANY, NO, YES], Decision::Keep),
    row("torn tail", [NO, ANY, NO, NO], Decision::GiveUp),
    row("lost tail", [NO, ANY, YES, ANY], Decision::Damaged),
];

/// The decision table for the newest snapshot. Facts: the newest snapshot is intact; the log reaches back to the
/// previous intact snapshot, or to the first entry.
///
/// The previous snapshot and the log after it are removed only when the new snapshot is verified and durable. So if
/// they are gone and the newest snapshot is damaged, the disk has lost durable data.
pub(crate) const SNAPSHOT_CASES: [Case<2, Decision>; 3] = [
    row(SOUND_SNAPSHOT, [YES, ANY], Decision::Keep),
    row("newest damaged", [NO, YES], Decision::GiveUp),
    row("snapshot lost", [NO, NO], Decision::Damaged),
];

/// The decision table for a log and the snapshot before it. Facts: there is a snapshot; the log reaches back to it, or
/// to the first entry; the log has the snapshot's last index; that entry has the snapshot's term.
///
/// A snapshot that the node took itself covers only durable entries of its log. So if the log lacks the snapshot's last
/// entry, the snapshot came from the leader, and the node stopped before it had replaced its log. That log is useless:
/// none of its entries after the snapshot can be committed.
pub(crate) const LOG_CASES: [Case<4, Decision>; 6] = [
    row("no snapshot", [NO, YES, ANY, ANY], Decision::Keep),
    row("snapshot missing", [NO, NO, ANY, ANY], Decision::Damaged),
    row("gap", [YES, NO, ANY, ANY], Decision::Damaged),
    row("continued", [YES, YES, YES, YES], Decision::Keep),
    row("install, short log", [YES, YES, NO, ANY], Decision::GiveUp),
    row("install, other log", [YES, YES, YES, NO], Decision::GiveUp),
];

impl<const N: usize, T> Case<N, T> {
    fn holds(&self, facts: [bool; N]) -> bool {
        self.facts.iter().zip(facts).all(|(wanted, fact)| wanted.is_none_or(|wanted| wanted == fact))
    }
}

/// The row that matches `facts`.
pub(crate) fn find_case<const N: usize, T: Copy>(cases: &[Case<N, T>], facts: [bool; N]) -> Case<N, T> {
    *cases.iter().find(|case| case.holds(facts)).expect("the tables cover every combination of facts")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exactly_one_row_holds<const N: usize, T>(cases: &[Case<N, T>]) {
        let mut used = vec![false; cases.len()];
        for bits in 0..1_u32 << N {
            let facts = std::array::from_fn(|fact| bits & (1 << fact) != 0);
            let rows: Vec<_> = (0..cases.len()).filter(|row| cases[*row].holds(facts)).collect();
            assert_eq!(rows.len(), 1, "{facts:?} is in {} rows", rows.len());
            used[rows[0]] = true;
        }
        assert!(used.iter().all(|used| *used), "every row must match some combination");
    }

    /// Every state on disk has one decision.
    #[test]
    fn every_combination_of_facts_has_exactly_one_case() {
        exactly_one_row_holds(&DIRECTORY_CASES);
        exactly_one_row_holds(&HARD_STATE_CASES);
        exactly_one_row_holds(&TAIL_CASES);
        exactly_one_row_holds(&SNAPSHOT_CASES);
        exactly_one_row_holds(&LOG_CASES);
    }

    /// A log is discarded only for a snapshot whose last entry it lacks, and never when there is a gap
    /// between the two.
    #[test]
    fn a_log_is_discarded_only_for_a_snapshot() {
        for bits in 0..16_u32 {
            let facts: [bool; 4] = std::array::from_fn(|fact| bits & (1 << fact) != 0);
            let [snapshot, reaches_back, has_last, same_term] = facts;
            let decision = find_case(&LOG_CASES, facts).decision;
            assert_eq!(decision == Decision::Damaged, !reaches_back, "{facts:?}");
            let is_discarded = decision == Decision::GiveUp;
            assert_eq!(is_discarded, snapshot && reaches_back && !(has_last && same_term), "{facts:?}");
        }
    }

    /// Entries known to be durable are never cut off, and a segment with a successor is never cut at all.
    #[test]
    fn only_what_was_never_durable_is_cut() {
        for bits in 0..16_u32 {
            let facts: [bool; 4] = std::array::from_fn(|fact| bits & (1 << fact) != 0);
            let [successor, _, durable, _] = facts;
            if find_case(&TAIL_CASES, facts).decision == Decision::GiveUp {
                assert!(!successor && !durable, "{facts:?}");
            }
        }
    }
}
