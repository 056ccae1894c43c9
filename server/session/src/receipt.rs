//! Lets the reply to a write wait until its invalidation messages have been sent. A client that has the reply may tell
//! another one, which must not answer from its cache then.
//!
//! ```text
//!  the write ─▶ each of its messages has a reference to the receipt ─▶ the message is offered to a socket
//!                                    the reply leaves ◀─ Mail::Confirmed ◀─ the last reference is dropped ◀─╯
//! ```

use std::sync::Arc;

/// Tells the thread of a client that its replies may leave.
pub(crate) trait Confirm: Send + Sync {
    fn confirm(&self, thread: usize, client: u64);
}

/// Holds the output of a client for as long as it exists.
pub struct Receipt {
    pub(crate) to: Arc<dyn Confirm>,
    pub(crate) client: u64,
    pub(crate) thread: usize,
}

impl Drop for Receipt {
    fn drop(&mut self) {
        self.to.confirm(self.thread, self.client);
    }
}

/// The receipts of the clients whose writes a message is about. They must be kept until it has been sent.
pub type Receipts = Option<Arc<[Arc<Receipt>]>>;
