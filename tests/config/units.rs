//! Durations and sizes: what users write, and its value in milliseconds and bytes.

use keva::common::config::units::{UnitError, parse_bytes, parse_duration_ms, show_bytes, show_duration_ms};

#[test]
fn durations_and_sizes() {
    for (text, millis) in [
        ("5", 5_000),
        ("0.5", 500),
        (" 5 s ", 5_000),
        ("250ms", 250),
        ("1.5m", 90_000),
        ("2h", 7_200_000),
        ("7d", 604_800_000),
        ("1.5d", 129_600_000),
        ("0", 0),
        ("1.000000", 1_000),
        ("0.050", 50),
        ("1m0s", 60_000),
        ("1h2m3.5s", 3_723_500),
        ("1d 12h", 129_600_000),
        ("29.998000001s", 29_999),
        ("1m0.0000001s", 60_001),
    ] {
        assert_eq!(parse_duration_ms(text), Ok(millis), "{text}");
    }
    for (text, bytes) in
        [("0", 0), ("12", 12), ("12B", 12), ("1KiB", 1024), ("1.5 mib", 3 << 19), ("2GiB", 2 << 30)]
    {
        assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
    }
    let tiny = format!("0.{}1", "0".repeat(60));
    for (text, error) in [
        ("", UnitError::Malformed),
        (".5", UnitError::Malformed),
        ("5.", UnitError::Malformed),
        ("1.2.3", UnitError::Malformed),
        ("1e3", UnitError::Malformed),
        ("5 s s", UnitError::Malformed),
        ("٣", UnitError::Malformed),
        ("1m30", UnitError::Malformed),
        ("1m-30s", UnitError::Malformed),
        ("1 30s", UnitError::Malformed),
        ("18446744073709551615ms1ms", UnitError::TooLarge),
        ("0.5ms", UnitError::TooFine),
        (tiny.as_str(), UnitError::TooFine),
        ("18446744073709551615", UnitError::TooLarge),
        ("18446744073709551616", UnitError::TooLarge),
    ] {
        assert_eq!(parse_duration_ms(text), Err(error), "{text}");
    }
    assert_eq!(parse_bytes("1.5"), Err(UnitError::TooFine));
    assert_eq!(parse_bytes("1M"), Err(UnitError::AmbiguousUnit));
    for millis in [0, 1, 999, 1_000, 90_000, 7_200_000] {
        assert_eq!(parse_duration_ms(&show_duration_ms(millis)), Ok(millis));
    }
    for bytes in [0, 1, 1024, 1025, 3 << 19, 2 << 30] {
        assert_eq!(parse_bytes(&show_bytes(bytes)), Ok(bytes));
    }
}
