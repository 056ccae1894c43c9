//! Connections: what clients send, what they may hold, and how they share a thread.

mod buffers;
mod concurrent;
mod fairness;
mod io_threads;
mod large_arguments;
mod moments;
mod observers;
mod pause;
mod raw_bytes;
mod stress;
mod timing;
mod tracking;
mod waiting;
