//! The only place where this crate reads the clock.
#![allow(clippy::disallowed_methods, reason = "this is the adapter that reads the clock")]

use std::time::Instant;

pub(crate) fn now() -> Instant {
    Instant::now()
}
