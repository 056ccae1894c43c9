//! Replies and side effects of commands.

mod calls;
mod changes;
mod consumer_groups;
mod counters;
mod details;
mod differential;
mod differential_blocking;
mod differential_pubsub;
mod field_expiry;
mod hostile_payloads;
mod key_sizes;
mod list_compression;
mod long_values;
mod metadata;
mod side_effects;
mod statistics;
mod stock_details;
mod streams;
mod texts;
mod transactions;
mod uses;
