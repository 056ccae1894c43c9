//! Data on disk.

mod aof;
mod background;
mod data_folders;
mod old_releases;
mod replay;
mod restart;
