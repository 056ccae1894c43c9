//! Tests of whole processes, by topic. They are one program, which is linked once and whose tests wait at the same time.
//! Only `fuzz` is a program of its own, because it counts the allocations of its process.

#[macro_use]
extern crate balas_tests;

mod applications;
mod cluster;
mod commands;
mod connections;
mod dashboard;
mod dialects;
mod memory;
mod modules;
mod persistence;
mod process;
mod project;
mod replication;
mod scripts;
mod search;
mod security;
mod sentinel;
mod tools;
mod web;
