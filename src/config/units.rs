//! Parses and formats durations and sizes: `5s`, `0.5`, `250ms`, `1MiB`.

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

/// Parses a duration into milliseconds. Units are `ms`, `s` (the default), `m`, `h` and `d`. Fractions are
/// exact.
///
/// # Errors
/// The text is malformed, or not a whole number of milliseconds.
pub fn parse_duration_ms(text: &str) -> Result<u64, UnitError> {
    let (number, unit) = split(text, "s");
    let (_, factor) = TIMES.iter().find(|(name, _)| *name == unit).ok_or(UnitError::Malformed)?;
    scaled(number, *factor)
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

/// A duration in the largest unit that needs no fraction.
#[must_use]
pub fn show_duration_ms(millis: u64) -> String {
    show(millis, &TIMES)
}

/// A time in its largest unit that fits twice: the number, and the name of the unit.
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
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(whole) || !is_number(fraction) {
        return Err(UnitError::Malformed);
    }

    let whole: u64 = whole.parse().map_err(|_| UnitError::TooLarge)?;
    let whole = whole.checked_mul(factor).ok_or(UnitError::TooLarge)?;

    // Multiply the fraction from its last digit to its first, carrying the partial result.
    let mut carry = 0;
    for digit in fraction.bytes().rev() {
        let tenfold: u64 = u64::from(digit - b'0') * factor + carry;
        if !tenfold.is_multiple_of(10) {
            return Err(UnitError::TooFine);
        }
        carry = tenfold / 10;
    }
    whole.checked_add(carry).ok_or(UnitError::TooLarge)
}
