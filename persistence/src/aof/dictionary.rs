//! Stores the `value-compression` dictionary in AOF annotations, which other servers ignore.
//!
//! ```text
//!  #balas-dictionary:OFFSET LENGTH HEX    a part of the encoded dictionary, which has LENGTH bytes in total
//! ```

use keyspace::compression::DictionaryContent;

const PREFIX: &str = "#balas-dictionary:";
/// Dictionary bytes per annotation. In hex, they must fit Redis' limit of 1,023 bytes per annotation.
const PART_BYTES: usize = 480;

/// Appends the annotations for a dictionary.
pub fn write(out: &mut Vec<u8>, dictionary: &DictionaryContent) {
    let encoded = dictionary.encode();
    for (index, part) in encoded.chunks(PART_BYTES).enumerate() {
        out.extend_from_slice(format!("{PREFIX}{} {} ", index * PART_BYTES, encoded.len()).as_bytes());
        let digits = part.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        out.extend(digits.map(|digit| b"0123456789abcdef"[usize::from(digit)]));
        out.extend_from_slice(b"\r\n");
    }
}

/// Reassembles a dictionary from its annotations. An incomplete or invalid dictionary is ignored.
#[derive(Default)]
pub struct DictionaryReader {
    encoded: Vec<u8>,
}

impl DictionaryReader {
    /// Processes one annotation, ignoring unrelated ones. Returns the dictionary once its last part has been read.
    pub fn read(&mut self, line: &[u8]) -> Option<DictionaryContent> {
        let mut words = str::from_utf8(line.strip_prefix(PREFIX.as_bytes())?).ok()?.split_ascii_whitespace();
        let (offset, len): (usize, usize) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        if offset == 0 {
            self.encoded.clear();
        }
        if offset != self.encoded.len() || offset >= DictionaryContent::MAX_ENCODED_BYTES {
            return None;
        }
        for digits in words.next()?.as_bytes().chunks(2) {
            self.encoded.push(u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?);
        }
        (self.encoded.len() == len).then(|| DictionaryContent::decode(&std::mem::take(&mut self.encoded)))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_dictionary_is_read() {
        let dictionary = DictionaryContent::decode(&Vec::from_iter((0..=255).cycle().take(1200))).unwrap();
        let mut text = Vec::new();
        write(&mut text, &dictionary);
        let lines = Vec::from_iter(text.split_inclusive(|byte| *byte == b'\n'));
        assert!(lines.iter().all(|line| line.len() < 1024));
        let read = |order: &[usize]| {
            let mut reader = DictionaryReader::default();
            order.iter().find_map(|index| reader.read(lines[*index]))
        };
        assert!(read(&[0, 1, 0, 1, 2]) == Some(dictionary));
        assert!([[0, 1], [0, 2], [1, 2]].iter().all(|order| read(order).is_none()));
    }
}
