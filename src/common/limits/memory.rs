//! How a node divides its memory limit. Everything that grows with clients has a share here.
//!
//! Keys and versions get the limit less a *reserve*. The shares are parts of the reserve. They also borrow the
//! memory that keys and versions leave free, and give it back as those grow.

/// The base size of the *reserve*, the part of the memory limit that keys and versions may not use. The reserve is this
/// many bytes plus a sixteenth of the limit, but at most half of the limit.
const RESERVE_BYTES: u64 = 24 << 20;
/// The least memory that is reserved for uses other than keys and versions, as with the smallest `memory_max`. With
/// less, no request would fit.
const RESERVE_BYTES_MIN: u64 = 8 << 20;
/// The memory that is reserved for uses other than keys and versions is divided into this many equal parts. Each
/// `Share` gets some of them.
const PARTS: u64 = 32;

/// A use of memory besides keys and versions. Each gets a share of the node's memory limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Share {
    /// Code, stacks, idle connections, the buffers of one turn, and what the allocator wastes. Unlike the other shares,
    /// this one does not grow when the keys leave memory free.
    Program,
    /// Requests and responses. When this share is used up, large requests wait. If that is not enough, the client that
    /// uses most memory loses connections.
    Connections,
    /// The copies of writes on their way to the disk and to other nodes. When this share is used up, large writes wait.
    Writes,
    /// The latest changes, for watches. When this share is used up, the oldest are dropped.
    Changes,
    /// The outcomes that are stored for idempotency keys. When this share is used up, the client that uses most of it
    /// loses its oldest outcomes.
    Outcomes,
    /// Replaced values that the node's snapshot has yet to write. When this share runs out, large writes wait first,
    /// and then all writes.
    Snapshot,
    /// Replaced values that listings and a backup have yet to send. When this share is used up, the stream that holds
    /// most is closed.
    Scans,
    /// The amount by which keys may exceed their memory limit, through small locks and writes that make no value
    /// longer. When it is used up, such locks are refused, and such writes are checked more strictly.
    Overdraft,
}

impl Share {
    /// The size of this share, in parts of the reserved memory, which has `PARTS` in all.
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

/// The memory that a process should stay below, not counting its mapped files. The rest of the limit is left for those
/// files, for the kernel, and for what the next pass of the poll loop allocates.
pub(crate) fn high_water_bytes(limit: u64) -> u64 {
    limit - (limit - data_bytes_max(limit)) / 2
}

/// How much memory a node currently allows for each use besides keys and versions.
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

    /// Reduces the memory shares of a process that is `excess_bytes` above its [`high_water_bytes`], as happens when
    /// its heap is fragmented. The cut is several times the excess: the shares are rarely all used up, so a cut frees
    /// less than its size.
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
