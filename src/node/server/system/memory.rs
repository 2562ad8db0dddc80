//! The process's memory: returns free memory to the operating system, and keeps track of the limit.

use crate::common::config::LimitSettings;
use crate::common::limits::memory::{data_bytes_max, high_water_bytes};
use crate::common::limits::{MAINTENANCE_PAUSE_MS, RECENT_CHANGES_BYTES_DEFAULT};
use crate::common::os::memory::{may_hide_limit, process_bytes, trim, tune_allocator};
use crate::common::util::time::Millis;
use crate::node::replica::io::MemoryUse;
use crate::node::server::system::clock::Clock;

/// The pause between two trims, which return free memory to the system, as a multiple of the last trim's duration. The
/// pause is clamped to 1 to 10 seconds. So trimming normally uses at most 0.5 % of the time.
pub(crate) const MEMORY_TRIM_PAUSE_FACTOR: u64 = 200;
/// Free memory is returned to the system ahead of schedule when the data has shrunk by this many bytes. That keeps each
/// step short: returning the memory of a million keys at once blocks the node for 100 ms.
pub(crate) const MEMORY_TRIM_STEP_BYTES: u64 = 4 << 20;
/// The shortest pause before free memory is returned to the system ahead of schedule, as a multiple of how long that
/// took the last time.
pub(crate) const MEMORY_TRIM_STEP_PAUSE_FACTOR: u64 = 4;

/// Memory counts as tight when the data that the replica holds (`Replica::used_memory_bytes`) is within this many bytes of the
/// memory limit.
const TIGHT_BYTES: u64 = 128 << 20;
/// Milliseconds between two measurements of the process's memory, while so little is free that clients' requests could
/// use it up.
const MEASURE_PAUSE_MS: u64 = 20;
/// With this many bytes of the memory limit left beside the replica's data, frequent measurements are unnecessary,
/// because clients' requests cannot use that much.
const PLENTY_BYTES: u64 = 512 << 20;
/// Milliseconds between two readings of the system's memory limits, which can change at any time.
const SYSTEM_PAUSE_MS: u64 = 5_000;

/// The bytes of recent changes that are kept for watches: `history_size`, capped at a fraction of the memory limit. The
/// cap is needed because deleting keys does not free this memory.
pub(crate) fn recent_changes_bytes(limits: &LimitSettings) -> usize {
    let Some(limit) = limits.memory_bytes_max else { return limits.recent_changes_bytes };
    let share = (limit / 8).min(RECENT_CHANGES_BYTES_DEFAULT as u64 + limit / 16);
    let share_bytes = usize::try_from(share).unwrap_or(usize::MAX);
    limits.recent_changes_bytes.min(share_bytes)
}

/// Decides when to measure the process's memory, and when to trim it: to return free memory to the system.
#[derive(Debug)]
pub(crate) struct Memory {
    /// The settings, as the operator gave them.
    settings: LimitSettings,
    read_system_limit: fn() -> u64,
    /// The lowest of the memory limits that the operating system sets, in bytes.
    system_limit: u64,
    system_due_at: Millis,
    due_at: Millis,
    /// The earliest time at which a large deletion or a high use can cause an extra trim.
    early_trim_at: Millis,
    /// The peak size of keys and values since the last trim, in bytes.
    data_bytes_max: u64,
    measure_at: Millis,
    is_tight: bool,
}

impl Memory {
    pub(crate) fn new(settings: LimitSettings, read_system_limit: fn() -> u64) -> Memory {
        tune_allocator(false);
        let memory = Memory {
            settings,
            system_limit: read_system_limit(),
            read_system_limit,
            system_due_at: Millis(SYSTEM_PAUSE_MS),
            due_at: Millis(0),
            early_trim_at: Millis(0),
            data_bytes_max: 0,
            measure_at: Millis(0),
            is_tight: false,
        };
        memory.warn_of_setting();
        memory
    }

    /// The lowest of `memory_max` and the limits of the system.
    pub(crate) fn limit(&self) -> u64 {
        match self.settings.memory_bytes_max {
            Some(setting) => setting.min(self.system_limit),
            None => self.system_limit,
        }
    }

    fn warn_of_setting(&self) {
        if let Some(setting) = self.settings.memory_bytes_max
            && setting > self.system_limit
        {
            log::warn!(
                "the system allows this node only {} MiB of memory, so that limit applies instead of \
                 memory_max",
                self.system_limit >> 20
            );
        }
        if self.settings.memory_bytes_max.is_none() && may_hide_limit() {
            log::warn!(
                "this node runs in a container and sees no memory limit, so it plans with the host's {} \
                 MiB; set memory_max in keva.toml to the memory that the container has for it",
                self.system_limit >> 20
            );
        }
    }

    fn update_system_limit(&mut self, now: Millis) {
        if now < self.system_due_at {
            return;
        }
        self.system_due_at = now.after(SYSTEM_PAUSE_MS);

        let before = self.limit();
        self.system_limit = (self.read_system_limit)();
        if self.limit() != before {
            log::info!("the memory limit has changed from {} to {} MiB", before >> 20, self.limit() >> 20);
        }
    }

    /// The part of the limit that keys and values may use.
    fn data_bytes_max(&self) -> u64 {
        let bytes = data_bytes_max(self.limit());
        match self.settings.memory_bytes_max {
            Some(setting) if setting <= self.system_limit => bytes,
            // The system needs memory, too.
            _ => bytes.min(self.system_limit / 10 * 9),
        }
    }

    /// Returns free memory to the system, and reports what is in use, if either is due. `data_bytes` is the
    /// approximate size of all keys and values, in bytes.
    pub(crate) fn measure(&mut self, clock: Clock, now: Millis, data_bytes: u64) -> Option<MemoryUse> {
        let left_bytes = self.limit().saturating_sub(data_bytes);
        if self.is_tight != (left_bytes < TIGHT_BYTES) {
            self.is_tight = !self.is_tight;
            tune_allocator(self.is_tight);
        }
        let mut measured = None;
        if left_bytes < PLENTY_BYTES && self.measure_at <= now {
            self.measure_at = now.after(MEASURE_PAUSE_MS);
            measured = Some(self.read_use());
        }

        self.data_bytes_max = self.data_bytes_max.max(data_bytes);
        let has_shrunk = self.data_bytes_max - data_bytes >= MEMORY_TRIM_STEP_BYTES;
        let is_high = measured.is_some_and(|memory| memory.process_bytes > high_water_bytes(self.limit()));
        let is_early_trim = (has_shrunk || is_high) && now >= self.early_trim_at;
        if now < self.due_at && !is_early_trim {
            return measured;
        }

        self.data_bytes_max = data_bytes;
        Some(self.trim_and_measure(clock, now))
    }

    #[cold]
    fn trim_and_measure(&mut self, clock: Clock, now: Millis) -> MemoryUse {
        let began = clock.now();
        trim();
        let trim_ms = clock.now() - began;

        let early_pause_ms = trim_ms * MEMORY_TRIM_STEP_PAUSE_FACTOR;
        let pause_ms =
            (trim_ms * MEMORY_TRIM_PAUSE_FACTOR).clamp(MAINTENANCE_PAUSE_MS, 10 * MAINTENANCE_PAUSE_MS);
        // `now` was read before the trim.
        self.early_trim_at = now.after(trim_ms + early_pause_ms);
        self.due_at = now.after(pause_ms);

        self.update_system_limit(now);
        self.read_use()
    }

    fn read_use(&self) -> MemoryUse {
        MemoryUse {
            process_bytes: process_bytes(),
            process_bytes_max: self.limit(),
            data_bytes_max: self.data_bytes_max(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn clock() -> Clock {
        Clock::reading(|| Duration::ZERO)
    }

    #[test]
    fn a_long_deletion_gives_memory_back_in_steps() {
        let mut memory = Memory::new(LimitSettings::default(), || 1 << 40);
        let mut is_trimmed = |quarters: u64| {
            memory.measure(clock(), Millis(0), quarters * MEMORY_TRIM_STEP_BYTES / 4).is_some()
        };
        assert_eq!([0, 20, 17, 16, 13, 12].map(&mut is_trimmed), [true, false, false, true, false, true]);
    }

    #[test]
    fn the_lowest_limit_counts_and_is_read_again() {
        static HOST_MIB: AtomicU64 = AtomicU64::new(0);

        for (setting, host, data) in [
            (None, 1_000, 900),
            (None, 256, 216),
            (Some(256), 1_000, 216),
            (Some(256), 64, 36),
            (Some(32), 64, 16),
        ] {
            HOST_MIB.store(512, Ordering::Relaxed);
            let memory_bytes_max = setting.map(|mib| mib * MIB);
            let settings = LimitSettings { memory_bytes_max, ..LimitSettings::default() };
            let mut memory = Memory::new(settings, || HOST_MIB.load(Ordering::Relaxed) * MIB);

            HOST_MIB.store(host, Ordering::Relaxed);
            let measured = memory.measure(clock(), Millis(SYSTEM_PAUSE_MS), 0).unwrap();
            assert_eq!(measured.data_bytes_max, data * MIB, "{setting:?} {host}");
            assert_eq!(measured.process_bytes_max, setting.unwrap_or(host).min(host) * MIB);
        }
    }

    #[test]
    fn the_history_fits_in_the_reserve() {
        for (limit, history) in [(32, 4), (256, 24)] {
            let limits = LimitSettings {
                memory_bytes_max: Some(limit * MIB),
                recent_changes_bytes: 1 << 30,
                ..LimitSettings::default()
            };
            assert_eq!(recent_changes_bytes(&limits), history << 20);
        }
    }
}
