//! Reads an S3 object in blocks. Each block is a separate request, so it can be retried individually and a slow
//! consumer cannot cause a request timeout.

use super::bucket::{RUNTIME, S3Object};
use bytes::{Buf, Bytes};
use object_store::{GetOptions, ObjectStore};
use std::collections::VecDeque;
use std::io::{self, Read};
use std::ops::Range;
use tokio::task::JoinHandle;

const BLOCK_BYTES: u64 = 2 << 20;
const REQUESTS_MAX: usize = 4;

pub(super) struct S3ObjectReader<'o> {
    object: &'o S3Object,
    e_tag: Option<&'o str>,
    /// The unread part of the current block.
    block: Bytes,
    /// The read-ahead requests for the next blocks, each with its expected length in bytes.
    requests: VecDeque<(u64, JoinHandle<object_store::Result<Bytes>>)>,
    unrequested: Range<u64>,
}

impl<'o> S3ObjectReader<'o> {
    pub(super) fn new(object: &'o S3Object, e_tag: Option<&'o str>, range: Range<u64>) -> S3ObjectReader<'o> {
        S3ObjectReader { object, e_tag, block: Bytes::new(), requests: VecDeque::new(), unrequested: range }
    }

    fn request(&mut self) {
        let Range { start, end } = self.unrequested;
        let len = BLOCK_BYTES.min(end - start);
        self.unrequested.start += len;
        let options = GetOptions::new().with_range(Some(start..start + len)).with_if_match(self.e_tag);
        let object = self.object.clone();
        let get = async move { object.store().get_opts(&object.key, options).await?.bytes().await };
        self.requests.push_back((len, RUNTIME.spawn(get)));
    }
}

impl Read for S3ObjectReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.block.is_empty() {
            while self.requests.len() < REQUESTS_MAX && !self.unrequested.is_empty() {
                self.request();
            }
            let Some((len, request)) = self.requests.pop_front() else { return Ok(0) };
            self.block = self.object.wait(async { request.await? })?;
            if self.block.len() as u64 != len {
                return Err(io::Error::other("the store sent a block of the wrong length"));
            }
        }
        (&mut self.block).reader().read(buffer)
    }
}
