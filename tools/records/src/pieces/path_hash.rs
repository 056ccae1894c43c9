//! Reads a path hash in pieces.

use super::{PieceReader, PieceSizer, Result, bytes, invalid_reply};
use keyspace::types::path_hash::PathHashValue;

impl PieceReader<'_> {
    pub(super) fn path_hash(&mut self) -> Result<PathHashValue> {
        let mut value = PathHashValue::default();
        let (mut path_sizer, mut cursor) = (PieceSizer::default(), b"0".to_vec());
        // No command counts the fields, so their size is known only from the replies.
        let mut field_sizer = PieceSizer::default();
        loop {
            let count = path_sizer.next_count(self.monitor.pipeline_bytes()).to_string();
            let reply = self.call("PHPATHSCAN", &[&cursor, b"COUNT", count.as_bytes()])?;
            let [next, paths] = reply.items() else { return Err(invalid_reply()) };
            for path in paths.items() {
                self.add_path(&mut value, bytes(path)?, &mut field_sizer)?;
            }
            path_sizer.record(paths.items().len(), paths);
            cursor = bytes(next)?.to_vec();
            if cursor == b"0" {
                return Ok(value);
            }
        }
    }

    fn add_path(&mut self, value: &mut PathHashValue, path: &[u8], sizer: &mut PieceSizer) -> Result<()> {
        let mut cursor = b"0".to_vec();
        loop {
            let count = sizer.next_count(self.monitor.pipeline_bytes()).to_string();
            let reply = self.call("PHSCAN", &[path, &cursor, b"COUNT", count.as_bytes()])?;
            let [next, items] = reply.items() else { return Err(invalid_reply()) };
            let (pairs, _) = items.items().as_chunks();
            for [name, text] in pairs {
                let (name, text) = (bytes(name)?, bytes(text)?);
                value.change(path, |fields| fields.set(name, text, &self.limits));
            }
            sizer.record(pairs.len(), items);
            cursor = bytes(next)?.to_vec();
            if cursor == b"0" {
                return Ok(());
            }
        }
    }
}
