//! LEB128 variable-length integers: seven bits per byte, least significant first. Every byte except the last has its
//! high bit set.

/// The continuation bit, set when another byte follows.
pub(super) const MORE: u8 = 0x80;

/// Returns the encoded length of `number` in bytes.
#[inline]
pub(super) fn len_of(number: u64) -> usize {
    if number < u64::from(MORE) { 1 } else { number.ilog2() as usize / 7 + 1 }
}

/// Encodes `number`, passing each byte to `put`.
#[inline]
pub(super) fn write(number: u64, mut put: impl FnMut(u8)) {
    let mut rest = number;
    while rest >= u64::from(MORE) {
        put(rest as u8 | MORE);
        rest >>= 7;
    }
    put(rest as u8);
}

/// Decodes a number encoded by [`write()`], calling `next` for each byte.
#[inline(always)]
pub(super) fn read(mut next: impl FnMut() -> Option<u8>) -> Option<u64> {
    let mut byte = next()?;
    if byte < MORE {
        return Some(u64::from(byte));
    }
    let mut number = u64::from(byte & !MORE);
    let mut shift = 0;
    while byte >= MORE {
        byte = next()?;
        shift += 7;
        number |= u64::from(byte & !MORE) << shift;
    }
    Some(number)
}

/// Decodes a number from the front of `bytes`, and advances the slice past it.
#[inline(always)]
pub(super) fn take(bytes: &mut &[u8]) -> Option<u64> {
    read(|| bytes.split_off_first().copied())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_all_sizes_are_read_back() {
        for number in (0..64).flat_map(|bit| [(1 << bit) - 1, 1 << bit]).chain([u64::MAX]) {
            let mut bytes = Vec::new();
            write(number, |byte| bytes.push(byte));
            assert_eq!(bytes.len(), len_of(number));
            let mut rest = &bytes[..];
            assert_eq!((take(&mut rest), rest.len()), (Some(number), 0));
        }
    }
}
