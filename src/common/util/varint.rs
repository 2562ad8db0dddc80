//! Numbers that take one byte for seven bits, the lowest bits first (LEB128).

/// The length of the largest number.
pub(crate) const VARINT_BYTES_MAX: usize = 10;
/// The bit that is set in each byte of a number but the last.
const CONTINUES: u8 = 1 << 7;

/// Passes the bytes of `number` to `push`.
pub(crate) fn push_varint(mut number: u64, mut push: impl FnMut(u8)) {
    while number >= u64::from(CONTINUES) {
        push(number.to_le_bytes()[0] | CONTINUES);
        number >>= 7;
    }
    push(number.to_le_bytes()[0]);
}

/// Takes a number from the front of `bytes`. `None` if it is incomplete, or does not fit in 64 bits.
#[inline(always)]
pub(crate) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    let mut shift = 0;
    loop {
        let byte = *bytes.split_off_first()?;
        if shift == u64::BITS - 1 && byte > 1 {
            return None;
        }

        number |= u64::from(byte & !CONTINUES) << shift;
        if byte & CONTINUES == 0 {
            return Some(number);
        }
        shift += 7;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_of_each_length_is_read_whole_or_not_at_all() {
        for bits in 0..u64::BITS {
            for number in [(1 << bits) - 1, 1 << bits, u64::MAX >> bits] {
                let mut bytes = Vec::new();
                push_varint(number, |byte| bytes.push(byte));
                assert!(bytes.len() <= VARINT_BYTES_MAX);
                assert_eq!(take_varint(&mut &bytes[..bytes.len() - 1]), None);

                bytes.push(7);
                let mut rest = &bytes[..];
                assert_eq!(take_varint(&mut rest), Some(number));
                assert_eq!(rest, [7]);
            }
        }
    }

    #[test]
    fn more_than_64_bits_are_refused() {
        for end in [&[2][..], &[0x80, 0], &[0x81, 1]] {
            let bytes = [&[0xff; VARINT_BYTES_MAX - 1], end].concat();
            assert_eq!(take_varint(&mut &bytes[..]), None, "{end:?}");
        }
    }
}
