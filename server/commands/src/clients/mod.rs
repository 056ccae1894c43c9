//! Commands about connections: CLIENT, HELLO, MULTI, SUBSCRIBE.

mod caching;
pub(crate) mod client;
pub(crate) mod connection;
mod filter;
mod list;
pub(crate) mod pubsub;
pub(crate) mod transactions;
