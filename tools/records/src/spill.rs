//! Groups any number of records by name with little memory, by spilling them to a temporary file.
//!
//! Records are partitioned into [`BUCKETS`] buckets by the hash of their name. The buckets are then loaded and sorted
//! one at a time.

use common::Error;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use twox_hash::XxHash3_64;

const BUCKETS: usize = 256;
/// The size of each bucket's in-memory buffer. No file is created until a buffer fills up.
const CHUNK_BYTES: usize = 16 << 10;
/// The memory limit for loading a bucket. A larger bucket is read in several passes, each for a subset of its names.
const LOADED_BYTES: u64 = 16 << 20;

#[derive(Default)]
struct SpillBucket {
    /// The file ranges that hold the bucket's spilled records.
    chunks: Vec<Range<u64>>,
    recent: Vec<u8>,
}

#[derive(Default)]
pub(crate) struct SpillBuffer {
    buckets: Vec<SpillBucket>,
    /// The spill file. It is anonymous, so it disappears when the process exits.
    file: Option<File>,
    file_bytes: u64,
}

fn failure(error: io::Error) -> Error {
    Error::file("use a temporary file in (TMPDIR)", std::env::temp_dir(), error)
}

pub(crate) fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Decodes and consumes a varint. Requires: `bytes` starts with the output of [`put_number`].
pub(crate) fn take_number(bytes: &mut &[u8]) -> u64 {
    let len = bytes.iter().position(|&byte| byte < 0x80).expect("a number has an end") + 1;
    let digits = bytes.split_off(..len).expect("the end was found");
    digits.iter().rev().fold(0, |number, digit| number << 7 | u64::from(digit & 0x7F))
}

/// Returns the name and the data of the next record.
fn take_record<'b>(bytes: &mut &'b [u8]) -> [&'b [u8]; 2] {
    [(); 2].map(|()| {
        let len = take_number(bytes) as usize;
        bytes.split_off(..len).expect("a chunk has whole records")
    })
}

impl SpillBuffer {
    pub(crate) fn push(&mut self, name: &[u8], data: &[u8]) -> Result<(), Error> {
        self.buckets.resize_with(BUCKETS, SpillBucket::default);
        let SpillBucket { chunks, recent } = &mut self.buckets[(XxHash3_64::oneshot(name) >> 56) as usize];
        for part in [name, data] {
            put_number(recent, part.len() as u64);
            recent.extend_from_slice(part);
        }
        // Write the buffer to the file if another record of similar size might not fit.
        if recent.len() + 2 * (name.len() + data.len()) + 4 > CHUNK_BYTES {
            let file = match &mut self.file {
                Some(file) => file,
                none => none.insert(tempfile::tempfile().map_err(failure)?),
            };
            file.write_all(recent).map_err(failure)?;
            chunks.push(self.file_bytes..self.file_bytes + recent.len() as u64);
            self.file_bytes += recent.len() as u64;
            recent.clear();
            recent.shrink_to(CHUNK_BYTES);
        }
        Ok(())
    }

    fn bytes_of(&self, bucket: usize) -> u64 {
        let chunks = self.buckets.get(bucket).map_or(&[][..], |bucket| &bucket.chunks);
        chunks.iter().map(|chunk| chunk.end - chunk.start).sum()
    }

    fn for_each_chunk(&self, bucket: usize, mut take: impl FnMut(&[u8])) -> Result<(), Error> {
        let Some(SpillBucket { chunks, recent }) = self.buckets.get(bucket) else { return Ok(()) };
        let mut buffer = Vec::new();
        for (file, chunk) in self.file.iter().cycle().zip(chunks) {
            buffer.resize((chunk.end - chunk.start) as usize, 0);
            file.read_exact_at(&mut buffer, chunk.start).map_err(failure)?;
            take(&buffer);
        }
        take(recent);
        Ok(())
    }
}

/// A callback that receives a name and the data of every record with that name, each paired with the tag of its
/// `SpillBuffer`.
type RecordGroupVisitor<'v> = &'v mut dyn FnMut(&[u8], &[(usize, &[u8])]) -> Result<(), Error>;

/// Calls `visit` once for each distinct name. Each spill is paired with a caller-chosen tag, which is passed along with
/// its records.
pub(crate) fn for_each_name(
    spills: &[(usize, &SpillBuffer)],
    visit: RecordGroupVisitor<'_>,
) -> Result<(), Error> {
    group(spills, LOADED_BYTES, visit)
}

fn group(
    spills: &[(usize, &SpillBuffer)],
    loaded_bytes: u64,
    visit: RecordGroupVisitor<'_>,
) -> Result<(), Error> {
    let mut loaded = Vec::new();
    let mut index = Vec::new();
    for bucket in 0..BUCKETS {
        let passes = spills.iter().map(|(_, spill)| spill.bytes_of(bucket)).sum::<u64>() / loaded_bytes + 1;
        for pass in 0..passes {
            loaded.clear();
            index.clear();
            for &(tag, spill) in spills {
                spill.for_each_chunk(bucket, |mut chunk| {
                    while !chunk.is_empty() {
                        let record = chunk;
                        let hash = XxHash3_64::oneshot(take_record(&mut chunk)[0]);
                        if passes == 1 || (hash & u64::from(u32::MAX)) % passes == pass {
                            index.push((hash, loaded.len(), tag));
                            loaded.extend_from_slice(&record[..record.len() - chunk.len()]);
                        }
                    }
                })?;
            }
            visit_sorted(&loaded, &mut index, visit)?;
        }
    }
    Ok(())
}

/// Groups the `loaded` records by name, and visits each group. `index` holds each record's name hash, offset and tag.
fn visit_sorted(
    loaded: &[u8],
    index: &mut [(u64, usize, usize)],
    visit: RecordGroupVisitor<'_>,
) -> Result<(), Error> {
    index.sort_unstable_by_key(|entry| entry.0);
    let mut records = Vec::new();
    let mut same = Vec::new();
    for run in index.chunk_by(|a, b| a.0 == b.0) {
        records.extend(run.iter().map(|&(_, at, tag)| (take_record(&mut &loaded[at..]), tag)));
        // Different names can have the same hash.
        while let Some(&([name, _], _)) = records.first() {
            same.clear();
            let found = records.extract_if(.., |([other, _], _)| *other == name);
            same.extend(found.map(|([_, data], tag)| (tag, data)));
            visit(name, &same)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_comes_once_also_from_the_file_and_in_several_passes() {
        let mut spills = [SpillBuffer::default(), SpillBuffer::default()];
        let data = |number: usize| vec![number as u8; number % 7 * 1500];
        for number in 0..2000_usize {
            for spill in &mut spills[..=number % 2] {
                spill.push(number.to_string().as_bytes(), &data(number)).unwrap();
            }
        }
        assert!(spills.iter().all(|spill| spill.file.is_some()));
        let mut numbers = Vec::new();
        let mut visit = |name: &[u8], records: &[(usize, &[u8])]| {
            let number: usize = str::from_utf8(name).unwrap().parse().unwrap();
            assert_eq!(records.iter().map(|(tag, _)| tag + 1).sum::<usize>(), [1, 3][number % 2]);
            assert!(records.iter().all(|(_, found)| *found == data(number)));
            numbers.push(number);
            Ok(())
        };
        group(&[(0, &spills[0]), (1, &spills[1])], 20_000, &mut visit).unwrap();
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..2000));
    }
}
