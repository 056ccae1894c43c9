//! The wire format for search results sent between nodes. Numbers are encoded as eight little-endian bytes. Byte
//! strings and lists are length-prefixed.

#[derive(Clone, Default)]
pub(crate) struct WireWriter(pub Vec<u8>);

impl WireWriter {
    pub(crate) fn number(&mut self, number: u64) {
        self.0.extend_from_slice(&number.to_le_bytes());
    }

    pub(crate) fn double(&mut self, number: f64) {
        self.number(number.to_bits());
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn list<T>(&mut self, items: &[T], mut write: impl FnMut(&mut WireWriter, &T)) {
        self.number(items.len() as u64);
        items.iter().for_each(|item| write(self, item));
    }

    pub(crate) fn option<T>(&mut self, item: &Option<T>, write: impl FnMut(&mut WireWriter, &T)) {
        self.list(item.as_slice(), write);
    }
}

/// Decodes untrusted input. Allocations are bounded by the bytes actually present, not by length prefixes.
pub(crate) struct WireReader<'a>(pub &'a [u8]);

impl<'a> WireReader<'a> {
    pub(crate) fn number(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?))
    }

    pub(crate) fn double(&mut self) -> Option<f64> {
        self.number().map(f64::from_bits)
    }

    pub(crate) fn bytes(&mut self) -> Option<Vec<u8>> {
        let len = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..len).map(<[u8]>::to_vec)
    }

    pub(crate) fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.number()?).map(|_| read(self)).collect()
    }

    pub(crate) fn option<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<Option<T>> {
        match self.number()? {
            0 => Some(None),
            1 => read(self).map(Some),
            _ => None,
        }
    }
}
