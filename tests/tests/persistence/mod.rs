//! Data on disk.

mod aof;
mod background;
mod data_dirs;
mod old_releases;
mod replay;
mod restart;
