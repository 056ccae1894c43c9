//! The transaction of a client, and the keys and channels that it watches, tracks, waits for or subscribes to.
//!
//! The `store` crate holds the reverse mapping, from keys and channels to clients, and keeps the two in sync.

use super::{BlockedCommand, Session, SessionFlags};
use crate::{MultiState, SubscriptionKind, Subscriptions, TrackingOptions};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

impl Session {
    reader!(multi: Option<&MultiState>);
    reader!(watched: &[(usize, Box<[u8]>)]);
    reader!(subscriptions: Option<&Subscriptions>);
    reader!(tracking: Option<&TrackingOptions>);
    reader!(blocked: Option<&Arc<BlockedCommand>>);

    #[inline]
    pub fn begin_multi(&mut self) {
        self.multi = Some(MultiState::begin());
    }

    /// Returns the transaction, unless its EXEC is certain to fail.
    #[inline]
    pub fn viable_multi(&mut self) -> Option<&mut MultiState> {
        let is_broken = self.is_watch_broken();
        self.multi.as_deref_mut().filter(|multi| !multi.aborted && !is_broken)
    }

    /// Makes EXEC fail, if the client is in a transaction.
    pub fn abort_multi(&mut self) {
        if let Some(multi) = &mut self.multi {
            multi.aborted = true;
        }
    }

    #[inline]
    pub fn take_multi(&mut self) -> Option<Box<MultiState>> {
        self.multi.take()
    }

    /// Restores a transaction whose EXEC must be retried.
    pub fn retry_multi(&mut self, multi: Box<MultiState>) {
        self.multi = Some(multi);
    }

    /// Records a watched key in the selected database.
    pub fn watch(&mut self, key: &[u8]) {
        self.watched.push((self.db, key.into()));
    }

    /// Returns the flag that other threads set when they change a watched key.
    pub fn watch_flag(&self) -> Arc<AtomicBool> {
        self.watch_broken.clone()
    }

    #[inline]
    pub fn is_watch_broken(&self) -> bool {
        self.watch_broken.load(Ordering::Acquire)
    }

    /// Unwatches all keys and returns them. Flags previously returned by `watch_flag` no longer affect the session.
    #[inline]
    pub fn unwatch(&mut self) -> Vec<(usize, Box<[u8]>)> {
        if !self.watched.is_empty() || self.is_watch_broken() {
            self.watch_broken = Arc::default();
        }
        std::mem::take(&mut self.watched)
    }

    pub fn is_subscribed_to(&self, space: SubscriptionKind, name: &[u8]) -> bool {
        self.subscriptions().is_some_and(|own| own.of(space).contains(name))
    }

    /// Adds a subscription. The session holds one reference to `counter` for as long as it has subscriptions, so the
    /// reference count tracks the number of subscribed clients.
    pub fn subscribe(&mut self, space: SubscriptionKind, name: Arc<[u8]>, counter: &Arc<()>) {
        self.flags.insert(SessionFlags::SUBSCRIBED);
        let own = self.subscriptions.get_or_insert_with(|| Box::new(Subscriptions::new(counter.clone())));
        own.add(space, name);
    }

    /// Removes a subscription, and returns whether it existed. Removing the last one ends subscriber mode.
    pub fn unsubscribe(&mut self, space: SubscriptionKind, name: &[u8]) -> bool {
        let Some(own) = &mut self.subscriptions else { return false };
        let was_subscribed = own.remove(space, name);
        if own.is_empty() {
            self.unsubscribe_all();
        }
        was_subscribed
    }

    pub fn unsubscribe_all(&mut self) -> Option<Box<Subscriptions>> {
        self.flags.remove(SessionFlags::SUBSCRIBED);
        self.subscriptions.take()
    }

    pub fn begin_tracking(&mut self, options: Box<TrackingOptions>) {
        self.flags.insert(SessionFlags::TRACKING);
        self.tracking = Some(options);
    }

    pub fn end_tracking(&mut self) -> Option<Box<TrackingOptions>> {
        self.flags.remove(SessionFlags::TRACKING);
        self.tracking.take()
    }

    /// Records that client `target` has disconnected. Returns whether this session redirects its invalidations to
    /// `target`.
    pub fn break_redirect(&mut self, target: u64) -> bool {
        let Some(options) = &mut self.tracking else { return false };
        let is_target = options.redirect.is_some_and(|(client, _)| client == target);
        options.is_redirect_broken |= is_target;
        is_target
    }

    pub fn block(&mut self, waiter: Arc<BlockedCommand>) {
        self.blocked = Some(waiter);
    }

    pub fn unblock(&mut self) -> Option<Arc<BlockedCommand>> {
        self.blocked.take()
    }
}
