//! How a node divides its memory limit. Everything that grows with clients has a share here.
//!
//! Keys and versions get the limit less a *reserve*. The shares are parts of the reserve. They also borrow the
//! memory that keys and versions leave free, and give it back as those grow.

/// The reserve is this many bytes plus a sixteenth of the limit, but at most half of the limit.
const RESERVE_BYTES: u64 = 24 << 20;
/// The reserve of the smallest `memory_max`. The shares of a smaller one would let no request pass.
const RESERVE_BYTES_MIN: u64 = 8 << 20;
/// The number of equal parts into which the reserve is divided among the shares.
const PARTS: u64 = 32;

/// A use of memory besides keys and versions, and what happens when its share is used up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Share {
    /// Code, stacks, idle connections, the buffers of one turn, and what the allocator wastes. It borrows
    /// nothing.
    Program,
    /// Requests and responses. Large requests wait, and then the client that holds most loses connections.
    Connections,
    /// The copies of writes on their way to the disk and to other nodes. Large writes wait.
    Writes,
    /// The latest changes, for watches. The oldest are dropped.
    Changes,
    /// The outcomes that are stored for idempotency keys. The oldest of the client that holds most expire.
    Outcomes,
    /// Replaced values that the node's snapshot has yet to write. Large writes wait, and then all writes.
    Snapshot,
    /// Replaced values that listings and a backup have yet to send. The stream that holds most is closed.
    Scans,
    /// Keys above their limit, from small locks and from writes that make no value longer. The locks are then
    /// refused, and the others are judged exactly.
    Overdraft,
}

impl Share {
    /// How many of the reserve's parts this share gets.
    const fn parts(self) -> u64 {
        match self {
            Share::Program => 10,
            Share::Connections => 5,
            Share::Writes => 6,
            Share::Changes => 3,
            Share::Outcomes => 3,
            Share::Snapshot => 2,
            Share::Scans => 2,
            Share::Overdraft => 1,
        }
    }
}

/// The part of a memory limit that keys and versions may use.
pub(crate) fn data_bytes_max(limit: u64) -> u64 {
    limit - (RESERVE_BYTES + limit / 16).min(limit / 2)
}

/// The memory that a process should stay below, without its mapped files. The rest of the limit is for those, for
/// the kernel, and for the next turn.
pub(crate) fn high_water_bytes(limit: u64) -> u64 {
    limit - (limit - data_bytes_max(limit)) / 2
}

/// The shares of one node at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shares {
    reserve_bytes: u64,
    /// The bytes that keys and versions leave free, which the shares may borrow.
    free_bytes: u64,
}

impl Shares {
    /// Computes the shares of a node whose keys and versions may use `data_bytes_max`, and do use `data_bytes`. The
    /// memory limit is not a parameter, because other nodes know only `data_bytes_max`.
    pub(crate) fn new(data_bytes_max: u64, data_bytes: u64) -> Shares {
        let reserve_bytes =
            (RESERVE_BYTES + data_bytes_max.saturating_add(RESERVE_BYTES) / 15).min(data_bytes_max);
        Shares {
            reserve_bytes: reserve_bytes.max(RESERVE_BYTES_MIN),
            free_bytes: data_bytes_max.saturating_sub(data_bytes),
        }
    }

    /// Smaller shares, for a process that is `excess_bytes` above its [`high_water_bytes`]. That happens when the
    /// allocator cannot give the gaps between its blocks back. Each byte counts several times, because the shares
    /// are rarely all used up.
    pub(crate) fn reduced_by(self, excess_bytes: u64) -> Shares {
        let cut_bytes = excess_bytes.saturating_mul(4);
        Shares {
            reserve_bytes: self.reserve_bytes.saturating_sub(cut_bytes).max(RESERVE_BYTES_MIN),
            free_bytes: if excess_bytes > 0 { 0 } else { self.free_bytes },
        }
    }

    /// The size of a share.
    pub(crate) fn bytes(self, share: Share) -> usize {
        let mut part_bytes = self.reserve_bytes / PARTS;
        if share != Share::Program {
            part_bytes += self.free_bytes / (PARTS - Share::Program.parts());
        }
        usize::try_from(part_bytes * share.parts()).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::Share::*;
    use super::*;

    #[test]
    fn data_and_shares_add_up_to_the_limit() {
        for limit in [16 << 20, 32 << 20, 55 << 20, 64 << 20, 256 << 20, 2 << 30] {
            let data_bytes_max = data_bytes_max(limit);
            for data_bytes in [0, data_bytes_max / 3, data_bytes_max] {
                let shares = Shares::new(data_bytes_max, data_bytes);
                let all = [Program, Connections, Writes, Changes, Outcomes, Snapshot, Scans, Overdraft];
                let total = data_bytes + all.iter().map(|share| shares.bytes(*share) as u64).sum::<u64>();
                assert!((limit - 2 * PARTS..=limit).contains(&total), "{total} of {limit}");
            }
        }
    }
}
