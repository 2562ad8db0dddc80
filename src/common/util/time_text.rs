//! Wall-clock times, as responses show them.

use jiff::Timestamp;
use jiff::fmt::temporal::DateTimePrinter;

/// Appends a time in seconds since 1970, like `2026-12-26T08:00:00Z` (RFC 3339).
pub(crate) fn write_time(time_s: u64, out: &mut Vec<u8>) {
    let time_s = i64::try_from(time_s).unwrap_or(i64::MAX);
    let time = Timestamp::from_second(time_s.min(Timestamp::MAX.as_second())).expect("it is in range");
    DateTimePrinter::new().print_timestamp(&time, out).expect("writing to a Vec cannot fail");
}

/// Formats a time like `write_time`, and returns it as a string.
#[must_use]
pub(crate) fn time_text(time_s: u64) -> String {
    let mut text = Vec::new();
    write_time(time_s, &mut text);
    String::from_utf8(text).expect("a time is ASCII")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_time_has_the_same_form() {
        assert_eq!(time_text(0), "1970-01-01T00:00:00Z");
        assert_eq!(time_text(784_111_777), "1994-11-06T08:49:37Z");
        assert_eq!(time_text(u64::MAX), "9999-12-30T22:00:00Z");
    }
}
