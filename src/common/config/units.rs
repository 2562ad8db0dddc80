//! Parses and formats durations and sizes: `5s`, `0.5`, `250ms`, `1m30s`, `1MiB`.
//!
//! The parsers of libraries do not fit: `jiff` refuses `1.5d`, and `bytesize` reads `0.5` as 0 without an error.

use crate::common::limits::{QUOTA_BYTES_MAX, TTL_MS_MAX};

/// Why a text is not a valid duration or size.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UnitError {
    /// Not a number with a unit.
    #[error("is not a number with a known unit")]
    Malformed,
    /// Finer than a millisecond or a byte.
    #[error("is finer than a millisecond or a byte")]
    TooFine,
    /// More than fits in 64 bits.
    #[error("is too large")]
    TooLarge,
    /// `KB`, `MB` or `GB`, which may mean powers of 1,000 or of 1,024.
    #[error("has an ambiguous unit: write KiB, MiB or GiB (each 1,024 of the one before)")]
    AmbiguousUnit,
}

/// Time units in milliseconds and size units in bytes, the largest first.
const TIMES: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
const SIZES: [(&str, u64); 4] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// Parses a duration into milliseconds: a number of seconds, or a sum of numbers with the units `ms`, `s`, `m`, `h`
/// and `d`, such as `1m30s`. Go prints such sums to the nanosecond, so each of their parts is rounded up.
///
/// # Errors
/// The text is malformed, or is less than a millisecond but not zero. A number without a unit must be exact.
pub fn parse_duration_ms(text: &str) -> Result<u64, UnitError> {
    if let (seconds, "") = split(text, "") {
        return scaled(seconds, 1_000);
    }

    let mut millis: u64 = 0;
    let mut rest = text;
    while !rest.is_empty() {
        let (number, tail) = split(rest, "");
        rest = tail.trim_start_matches(|character: char| character.is_ascii_alphabetic());
        let unit = &tail[..tail.len() - rest.len()];
        let (_, factor) = TIMES.iter().find(|(name, _)| *name == unit).ok_or(UnitError::Malformed)?;
        let part = multiply(number, *factor)?;
        millis = millis.checked_add(part.whole).ok_or(UnitError::TooLarge)?;
        if part.has_fraction {
            if millis == 0 {
                return Err(UnitError::TooFine);
            }
            millis = millis.checked_add(1).ok_or(UnitError::TooLarge)?;
        }
    }
    Ok(millis)
}

/// Parses a size into bytes. Units are `B` (the default), `KiB`, `MiB` and `GiB`.
///
/// # Errors
/// The text is malformed, or not a whole number of bytes.
pub fn parse_bytes(text: &str) -> Result<u64, UnitError> {
    let (number, unit) = split(text, "B");
    if let Some((_, factor)) = SIZES.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit)) {
        return scaled(number, *factor);
    }

    match unit.to_ascii_lowercase().as_str() {
        "k" | "kb" | "m" | "mb" | "g" | "gb" => Err(UnitError::AmbiguousUnit),
        _ => Err(UnitError::Malformed),
    }
}

/// Parses the quota of a token. It needs a unit, because a bare 20 hardly means bytes. The error says what to write.
pub(crate) fn parse_quota(text: &str) -> Result<u64, String> {
    match parse_bytes(text) {
        Ok(bytes @ 1..=QUOTA_BYTES_MAX) if text.contains(char::is_alphabetic) => Ok(bytes),
        Err(error @ UnitError::AmbiguousUnit) => Err(format!("it {error}")),
        _ => Err(format!(
            "write a size with its unit, as in 20MiB, from 1B to {}",
            show_bytes(QUOTA_BYTES_MAX)
        )),
    }
}

/// Parses the time until a token ends into milliseconds. It needs a unit, because a bare 90 hardly means seconds. The error
/// says what to write.
pub(crate) fn parse_token_ttl_ms(text: &str) -> Result<u64, String> {
    match parse_duration_ms(text) {
        Ok(ttl_ms @ 1..=TTL_MS_MAX) if text.contains(char::is_alphabetic) => Ok(ttl_ms),
        _ => Err(format!(
            "write a time from now with its unit, as in 90d or 12h, up to {}",
            show_duration_ms(TTL_MS_MAX)
        )),
    }
}

/// A rounded size, as in `1.5MiB`.
pub(crate) fn rough_bytes(bytes: u64) -> String {
    match SIZES.into_iter().find(|(_, size)| bytes >= *size && *size > 1) {
        Some((unit, size)) => format!("{}.{}{unit}", bytes / size, bytes % size * 10 / size),
        None => format!("{bytes}B"),
    }
}

/// A duration in the largest unit that needs no fraction.
#[must_use]
pub fn show_duration_ms(millis: u64) -> String {
    show(millis, &TIMES)
}

/// A rounded duration, in the largest unit that fits into it at least twice: the number, and the name of the unit.
pub(crate) fn rough_duration(seconds: u64) -> (u64, &'static str) {
    for (length, unit) in [(86_400, "day"), (3_600, "hour"), (60, "minute")] {
        if seconds >= 2 * length {
            return (seconds / length, unit);
        }
    }
    (seconds, "second")
}

/// A size in the largest unit that needs no fraction.
#[must_use]
pub fn show_bytes(bytes: u64) -> String {
    show(bytes, &SIZES)
}

fn show(number: u64, units: &[(&str, u64)]) -> String {
    let unit = units.iter().find(|(_, factor)| number.is_multiple_of(*factor));
    let (name, factor) = unit.expect("the smallest one is 1");
    format!("{}{name}", number / factor)
}

/// Splits a text into number and unit.
fn split<'a>(text: &'a str, default_unit: &'a str) -> (&'a str, &'a str) {
    let text = text.trim();
    match text.find(|character: char| !character.is_ascii_digit() && character != '.') {
        Some(end) => (&text[..end], text[end..].trim_start()),
        None => (text, default_unit),
    }
}

/// `number * factor` without rounding.
fn scaled(number: &str, factor: u64) -> Result<u64, UnitError> {
    let product = multiply(number, factor)?;
    if product.has_fraction {
        return Err(UnitError::TooFine);
    }
    Ok(product.whole)
}

/// The product of a decimal number and an integer.
struct Product {
    whole: u64,
    has_fraction: bool,
}

fn multiply(number: &str, factor: u64) -> Result<Product, UnitError> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(whole) || !is_number(fraction) {
        return Err(UnitError::Malformed);
    }

    let whole: u64 = whole.parse().map_err(|_| UnitError::TooLarge)?;
    let whole = whole.checked_mul(factor).ok_or(UnitError::TooLarge)?;

    // Multiply the fraction from its last digit to its first, carrying the partial result.
    let mut carry = 0;
    let mut has_fraction = false;
    for digit in fraction.bytes().rev() {
        let tenfold: u64 = u64::from(digit - b'0') * factor + carry;
        if !tenfold.is_multiple_of(10) {
            has_fraction = true;
        }
        carry = tenfold / 10;
    }
    let whole = whole.checked_add(carry).ok_or(UnitError::TooLarge)?;
    Ok(Product { whole, has_fraction })
}
