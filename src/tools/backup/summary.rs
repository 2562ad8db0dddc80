//! How much data a backup has, and whether it can replace an older one.
//!
//! It cannot if it has less than half of the data, has lost all permanent keys, has a lower revision, or is
//! from another cluster. Only amounts are compared, so entirely different keys can replace the lost ones.
//!
//! If the older backup has a permanent key, the loss of keys that expire within [`LASTING_TTL`] does not
//! count. Otherwise all keys are compared, so their expiry can make the older backup stay.

use std::fs::File;
use std::io::{self, BufReader};
use std::path::Path;
use std::time::Duration;

use crate::client::transaction::{Operation, PutFields};
use crate::common::limits::revisions::leap_from;
use crate::tools::backup::snapshot_file::SnapshotFile;
use crate::tools::bulk::origin::Origin;
use crate::tools::duration;
use crate::tools::terminal::progress::ProgressMeter;

/// The least loss of keys, or of bytes, with which a backup counts as much smaller than an older one. It must also have
/// shrunk to less than half. Without this minimum, a lock that comes and goes in a tiny cluster would cause alarms.
const LOST_KEYS_MIN: u64 = 4;
const LOST_BYTES_MIN: u64 = 64 << 10;
/// A key that has more than this time left is expected in the next backup, like a permanent one.
const LASTING_TTL: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// A key that has more than this time left still stands for a lasting key. The gap to [`LASTING_TTL`] lets keys age
/// between two backups, and locks stay below it.
const AGED_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// Where a backup is from, and how much data it has. Keva's own keys are not counted.
#[derive(Clone, Default, Debug)]
pub(super) struct Summary {
    pub(super) revision: u64,
    pub(super) cluster: Option<String>,
    pub(super) data: Amount,
    /// The part of `data` that has no time to live.
    pub(super) permanent: Amount,
    /// The part of `data` that outlives [`LASTING_TTL`].
    pub(super) lasting: Amount,
    /// The part of `data` that outlives [`AGED_TTL`].
    pub(super) lasting_or_aged: Amount,
}

/// A number of keys, and the size of their lines in a backup.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Amount {
    pub(super) keys: u64,
    pub(super) bytes: u64,
}

impl Amount {
    fn add(&mut self, line: &Operation) {
        self.keys += 1;
        self.bytes += line.json().len() as u64;
    }

    fn is_much_smaller_than(self, before: Amount) -> bool {
        let has_shrunk =
            |now: u64, before: u64, lost_min: u64| now < before.div_ceil(2) && before - now >= lost_min;
        has_shrunk(self.keys, before.keys, LOST_KEYS_MIN)
            || has_shrunk(self.bytes, before.bytes, LOST_BYTES_MIN)
    }
}

/// Why a newer backup may not be a replacement for an older one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Difference {
    OtherCluster,
    NoKeys,
    OnlyExpiringKeys,
    LowerRevision,
    MuchSmaller,
}

impl Summary {
    /// Reads and verifies a backup.
    pub(super) fn read(path: &Path, progress: ProgressMeter) -> io::Result<Summary> {
        let mut snapshot = SnapshotFile::new(BufReader::new(File::open(path)?));
        snapshot.progress = progress;

        let mut summary = Summary::default();
        while let Some(line) = snapshot.next_key().map_err(io::Error::other)? {
            if Origin::of_line(&line) == Origin::User {
                summary.add(&line);
            }
        }

        summary.revision = snapshot.revision;
        summary.cluster.clone_from(&snapshot.cluster);
        snapshot.check_end().map_err(io::Error::other)?;
        Ok(summary)
    }

    fn add(&mut self, line: &Operation) {
        let time_left = time_left(line);
        self.data.add(line);
        if !line.has_ttl {
            self.permanent.add(line);
        }
        if time_left > LASTING_TTL {
            self.lasting.add(line);
        }
        if time_left > AGED_TTL {
            self.lasting_or_aged.add(line);
        }
    }

    /// Whether both backups are from the same cluster. A backup of an earlier release names no cluster, and counts for
    /// every cluster.
    pub(super) fn has_same_cluster(&self, other: &Summary) -> bool {
        self.cluster.is_none() || other.cluster.is_none() || self.cluster == other.cluster
    }

    /// Why this backup cannot replace the `older` one, or `None` if it can.
    pub(super) fn difference(&self, older: &Summary) -> Option<Difference> {
        let loss = self.loss(older);
        if older.data.keys == 0 || matches!(loss, Some(Difference::NoKeys | Difference::OnlyExpiringKeys)) {
            loss
        } else if !self.has_same_cluster(older) {
            Some(Difference::OtherCluster)
        } else if self.revision < older.revision {
            Some(Difference::LowerRevision)
        } else {
            loss
        }
    }

    /// Like [`Summary::difference`], but a cluster that a restore or a recovery has created since counts as the same.
    pub(super) fn suspicious_difference(&self, older: &Summary) -> Option<Difference> {
        let is_successor = self.revision >= leap_from(0) && self.revision > older.revision;
        if is_successor { self.loss(older) } else { self.difference(older) }
    }

    /// Whether all keys expire within [`AGED_TTL`], as locks do. They come and go, so a later backup without them has not
    /// failed.
    pub(super) fn is_short_lived(&self) -> bool {
        self.lasting_or_aged.keys == 0
    }

    /// In which way this backup lacks most of the data of the `older` one, if it does.
    pub(super) fn loss(&self, older: &Summary) -> Option<Difference> {
        // Running programs take their locks again, and those must not hide the loss of all other keys.
        let (now, before) = if older.permanent.keys > 0 {
            (self.permanent, older.permanent)
        } else {
            (self.data, older.data)
        };
        if before.keys == 0 {
            None
        } else if self.data.keys == 0 {
            Some(Difference::NoKeys)
        } else if now.keys == 0 {
            Some(Difference::OnlyExpiringKeys)
        } else if now.is_much_smaller_than(before) || self.lasting_or_aged.is_much_smaller_than(older.lasting)
        {
            Some(Difference::MuchSmaller)
        } else {
            None
        }
    }
}

/// How long the key of a line still had to live. A key with an unreadable time counts as permanent.
fn time_left(line: &Operation) -> Duration {
    if line.has_ttl
        && let Ok(PutFields { ttl: Some(text), .. }) = line.decode_put()
        && let Ok(ttl) = duration::ttl(&text)
    {
        return ttl;
    }
    Duration::MAX
}

impl Difference {
    /// The words between the names of the newer and the older backup in a message.
    pub(super) fn comparison(self) -> &'static str {
        match self {
            Difference::OtherCluster => "is from another cluster than",
            Difference::NoKeys => "has no keys, unlike",
            Difference::OnlyExpiringKeys => "has only keys with a time to live, unlike",
            Difference::LowerRevision => "has a lower revision than",
            Difference::MuchSmaller => "is much smaller than",
        }
    }

    /// The likely cause of the difference, as a question to the user.
    pub(super) fn question(self) -> &'static str {
        match self {
            Difference::OtherCluster => "Was the cluster replaced, or do two clusters share this directory?",
            Difference::NoKeys => {
                "Was the cluster emptied or replaced? Reports of services do not count as keys."
            }
            Difference::OnlyExpiringKeys => {
                "Was the cluster replaced, or were its other keys deleted by mistake?"
            }
            Difference::LowerRevision => "Was the cluster emptied or replaced?",
            Difference::MuchSmaller => "Were keys deleted by mistake?",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A backup with one permanent key, and with `count` keys that have `hours` left.
    fn with_expiring(count: usize, hours: u64) -> Summary {
        let mut summary = Summary::default();
        summary.add(&Operation::put("greeting", b"hello", None, None));
        for _ in 0..count {
            summary.add(&Operation::put("record", b"1", None, Some(Duration::from_secs(hours * 60 * 60))));
        }
        summary
    }

    #[test]
    fn keys_with_a_long_time_to_live_count_beside_a_permanent_one() {
        let lost = Some(Difference::MuchSmaller);
        for (case, newer, older, expected) in [
            ("deleted", with_expiring(0, 1), with_expiring(200, 365 * 24), lost),
            ("locks hide nothing", with_expiring(200, 1), with_expiring(200, 365 * 24), lost),
            ("aged", with_expiring(200, 25), with_expiring(200, 31 * 24), None),
            ("expired", with_expiring(0, 1), with_expiring(200, 30 * 24), None),
        ] {
            assert_eq!(newer.difference(&older), expected, "{case}");
        }
    }
}
