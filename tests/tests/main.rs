//! Tests of whole processes, by topic. They form one program, so they are linked only once.

#[macro_use]
extern crate balas_tests;

mod applications;
mod cluster;
mod commands;
mod connections;
mod dashboard;
mod dialects;
mod group;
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

use balas_tests::runner::main;
