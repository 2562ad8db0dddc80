//! Wall-clock times, as responses show them.

use jiff::Timestamp;
use jiff::tz::Offset;

/// Appends a time in seconds since 1970, like `2026-12-26T08:00:00Z` (RFC 3339). Each read of a key sends one, and
/// `jiff`'s printer takes five times as long as this fixed form.
pub(crate) fn write_time(time_s: u64, out: &mut Vec<u8>) {
    let time_s = i64::try_from(time_s).unwrap_or(i64::MAX);
    let time = Timestamp::from_second(time_s.min(Timestamp::MAX.as_second())).expect("it is in range");
    let time = Offset::UTC.to_datetime(time);

    let mut text = *b"0000-00-00T00:00:00Z";
    let mut set_digits = |position: usize, number: u8| {
        text[position] = b'0' + number / 10;
        text[position + 1] = b'0' + number % 10;
    };
    set_digits(0, (time.year() / 100) as u8);
    set_digits(2, (time.year() % 100) as u8);
    set_digits(5, time.month().unsigned_abs());
    set_digits(8, time.day().unsigned_abs());
    set_digits(11, time.hour().unsigned_abs());
    set_digits(14, time.minute().unsigned_abs());
    set_digits(17, time.second().unsigned_abs());
    out.extend_from_slice(&text);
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
