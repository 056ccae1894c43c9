//! Clients, frameworks and tools of others.

mod charts;
mod clients;
mod exporter;
mod frameworks;
mod info_words;
mod prometheus;
mod redis_cli;
