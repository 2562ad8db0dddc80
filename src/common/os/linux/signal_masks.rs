//! The masks of signals in `/proc/PID/status`. The lowest bit of each is signal 1.

use std::{fmt, fs};

use rustix::process::Pid;

/// The signals that another process ignores. The mask is empty without `/proc`.
pub(crate) fn ignored_by(process: Pid) -> u64 {
    parse_mask(&read_status(process), "SigIgn:")
}

pub(super) fn read_status(process: impl fmt::Display) -> String {
    fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default()
}

/// Parses the mask that follows `label`.
pub(super) fn parse_mask(status: &str, label: &str) -> u64 {
    let Some(mask) = status.lines().find_map(|line| line.strip_prefix(label)) else { return 0 };
    u64::from_str_radix(mask.trim(), 16).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_bits() {
        assert_eq!(parse_mask("Name:\tkeva\nSigBlk:\t00ff\nSigIgn:\t0000000000001001\n", "SigIgn:"), 0x1001);
        assert_eq!(parse_mask("Name:\tkeva\n", "SigIgn:"), 0);
    }
}
