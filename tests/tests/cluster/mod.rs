//! Clusters of several processes.

mod commands;
mod queues;
mod restarts;
mod slots;
mod with_stock;
