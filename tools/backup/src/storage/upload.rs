//! Writes an object as a multipart upload, which is invisible until it is completed.
//!
//! **Invariant:** all uploads share one memory budget. An upload holds no unsent part while it waits for memory, so
//! uploads cannot deadlock.

use super::bucket::{RUNTIME, S3Object};
use object_store::{MultipartUpload, ObjectStoreExt, PutPayloadMut};
use std::io;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinSet;

/// S3's limits for multipart uploads: the minimum part size and, below, the maximum number of parts.
const PART_BYTES_MIN: u64 = 5 << 20;
const PARTS_MAX: u64 = 10_000;
/// The factor by which a file may exceed its expected size and still fit in `PARTS_MAX` parts.
const GROWTH_MAX: u64 = 2;
const BUDGET_BYTES: usize = 30 << 20;
/// Parts are built from blocks of this size, which the allocator can reuse immediately.
const BLOCK_BYTES: usize = 64 << 10;
const ABORT_TIMEOUT: Duration = Duration::from_secs(2);

static BUDGET: Semaphore = Semaphore::const_new(BUDGET_BYTES);

pub struct S3Upload {
    object: S3Object,
    parts: Box<dyn MultipartUpload>,
    /// The part size. It is fixed for the whole upload, because some stores require equal-sized parts.
    part_bytes: usize,
    unsent: Option<(PutPayloadMut, SemaphorePermit<'static>)>,
    requests: JoinSet<object_store::Result<()>>,
    bytes: u64,
    is_published: bool,
}

impl S3Upload {
    pub fn begin(object: S3Object, expected_bytes: u64) -> io::Result<S3Upload> {
        Ok(S3Upload {
            parts: object.wait(object.store().put_multipart(&object.key))?,
            object,
            part_bytes: PART_BYTES_MIN.max(expected_bytes / PARTS_MAX * GROWTH_MAX) as usize,
            unsent: None,
            requests: JoinSet::new(),
            bytes: 0,
            is_published: false,
        })
    }

    pub fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        self.bytes += bytes.len() as u64;
        while !bytes.is_empty() {
            let (part, _) = match &mut self.unsent {
                Some(unsent) => unsent,
                none => {
                    let share = BUDGET.acquire_many(self.part_bytes.min(BUDGET_BYTES) as u32);
                    let share = self.object.wait(async { Ok(share.await.expect("it is never closed")) })?;
                    none.insert((PutPayloadMut::new().with_block_size(BLOCK_BYTES), share))
                }
            };
            while let Some(result) = self.requests.try_join_next() {
                self.object.wait(async { result? })?;
            }
            let (piece, rest) = bytes.split_at(bytes.len().min(self.part_bytes - part.content_length()));
            part.extend_from_slice(piece);
            bytes = rest;
            if part.content_length() == self.part_bytes {
                self.send();
            }
        }
        Ok(())
    }

    fn send(&mut self) {
        let Some((part, share)) = self.unsent.take() else { return };
        let put = self.parts.put_part(part.freeze());
        let put = async move {
            let _share = share;
            put.await
        };
        self.requests.spawn_on(put, &RUNTIME);
    }

    pub fn finish(&mut self) -> io::Result<()> {
        self.send();
        self.object.wait(async {
            while let Some(result) = self.requests.join_next().await {
                result??;
            }
            Ok(())
        })
    }

    /// Completes the upload, making the object visible. Requires: no other upload uses the same object key.
    pub fn publish(mut self) -> io::Result<()> {
        // An error here does not prove failure: if the upload was completed but the response was lost, the store
        // rejects the automatic retry. Check the object itself instead.
        let completed = self.object.wait(self.parts.complete());
        let stored = self.object.head().map_err(|error| completed.err().unwrap_or(error))?;
        self.is_published = true;
        match stored.size {
            size if size == self.bytes => Ok(()),
            size => Err(io::Error::other(format!("the store saved {size} of {} bytes", self.bytes))),
        }
    }
}

impl Drop for S3Upload {
    fn drop(&mut self) {
        if !self.is_published {
            self.requests.abort_all();
            let _ = RUNTIME.block_on(async { tokio::time::timeout(ABORT_TIMEOUT, self.parts.abort()).await });
        }
    }
}
