#![allow(dead_code, reason = "each test file uses only a part")]

pub(crate) mod content;
pub(crate) mod memory;
pub(crate) mod stock;
