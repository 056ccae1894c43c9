//! Delays the reply to a write until its client-side caching invalidations have been sent. Once the writing client has
//! the reply, it may tell another client about the write, and that client must not then use a stale cached value.
//!
//! ```text
//!  the write ─▶ each of its messages has a reference to the receipt ─▶ the message is offered to a socket
//!                                    the reply leaves ◀─ Mail::Confirmed ◀─ the last reference is dropped ◀─╯
//! ```

use std::sync::Arc;

/// Notifies a client's IO thread that the client's replies can be sent.
pub(crate) trait ReceiptNotifier: Send + Sync {
    fn confirm(&self, thread: usize, client: u64);
}

/// Holds back a client's output until dropped.
pub struct InvalidationReceipt {
    pub(crate) to: Arc<dyn ReceiptNotifier>,
    pub(crate) client: u64,
    pub(crate) thread: usize,
}

impl Drop for InvalidationReceipt {
    fn drop(&mut self) {
        self.to.confirm(self.thread, self.client);
    }
}

/// The receipts of the clients whose writes caused an invalidation message. They must be kept until the message is
/// sent.
pub type InvalidationReceipts = Option<Arc<[Arc<InvalidationReceipt>]>>;
