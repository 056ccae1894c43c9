//! A large value that another thread decodes while its command waits.

use keyspace::Object;
use protocol::ReplyError;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

/// The work for which a client is in [`WaitCondition::Decoding`](crate::WaitCondition::Decoding). If the client
/// disconnects, the thread finishes and frees the value.
pub struct Decoding {
    thread: JoinHandle<Result<Object, ReplyError>>,
    is_done: Arc<AtomicBool>,
}

impl Decoding {
    /// Starts a thread that runs `decode`, and then `wake`.
    pub fn start(
        decode: impl FnOnce() -> Result<Object, ReplyError> + Send + 'static,
        wake: impl FnOnce() + Send + 'static,
    ) -> std::io::Result<Decoding> {
        let is_done = Arc::new(AtomicBool::new(false));
        let done = is_done.clone();
        let thread = std::thread::Builder::new().name("decode".into()).spawn(move || {
            let result = decode();
            done.store(true, Ordering::Release);
            wake();
            result
        })?;
        Ok(Decoding { thread, is_done })
    }

    pub fn is_done(&self) -> bool {
        self.is_done.load(Ordering::Acquire)
    }

    /// Waits for the value.
    pub fn finish(self) -> Result<Object, ReplyError> {
        self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}
