//! The files of the AOF, and its manifest.

use persistence::aof::{AofReader, AofRecord, Manifest, ManifestEntry};

pub fn check(input: &[u8]) {
    if let Ok(manifest) = Manifest::parse(input)
        && !manifest.is_empty()
        && manifest.base.iter().chain(&manifest.history).chain(&manifest.incrs).all(is_possible)
    {
        let again = Manifest::parse(manifest.format().as_bytes()).expect("a written manifest can be read");
        assert_eq!(again.format(), manifest.format());
    }
    // `aof-load-truncated` cuts a file at this offset, and must leave a valid one.
    let (valid_bytes, _) = read(input);
    assert_eq!(read(&input[..valid_bytes]), (valid_bytes, true));
}

/// Whether the name leaves room for those of the temporary files, within the 255 bytes that Linux allows.
fn is_possible(file: &ManifestEntry) -> bool {
    file.name.len() <= 230
}

/// Returns the length of the valid beginning, and whether that is the whole file.
fn read(file: &[u8]) -> (usize, bool) {
    let mut reader = AofReader::new(file, 0);
    let is_valid = loop {
        match reader.next() {
            Ok(Some(AofRecord::Command(command))) => assert_eq!(command.iter().count(), command.len()),
            Ok(Some(_)) => {}
            Ok(None) => break true,
            Err(_) => break false,
        }
    };
    (reader.valid_up_to() as usize, is_valid)
}
