//! Advancing a server's data clock, so that tests can use long TTLs that cannot expire early on a slow machine.
//!
//! `server/config/src/test_clock.rs` describes the files.

use crate::server::{Kind, Server};
use crate::wait::{SOON, wait_until};
use std::fs;
use std::time::Duration;

impl Server {
    /// Starts Balas with a clock that [`Server::advance_time`] can move.
    pub fn start_with_test_clock(directives: &[&str]) -> Server {
        Server::start_after("export BALAS_TEST_CLOCK_DIR=\"$PWD\"", Kind::Balas, directives)
    }

    /// Advances the time, and waits until expired keys are removed. A stopped server starts with the new time.
    pub fn advance_time(&self, by: Duration) {
        let [serial, offset_ms] = self.read_clock_file("clock.request");
        let request = format!("{} {}\n", serial + 1, offset_ms + by.as_millis());
        fs::write(self.dir.join("clock.request"), request).expect("the request is written");
        if self.is_running() {
            self.signal("USR2");
            wait_until("the clock has advanced", SOON, || {
                self.read_clock_file("clock.report") == [serial + 1]
            });
        }
    }

    /// Returns the first numbers in a file, or zeros if the file is missing.
    fn read_clock_file<const N: usize>(&self, name: &str) -> [u128; N] {
        let text = fs::read_to_string(self.dir.join(name)).unwrap_or_default();
        let mut numbers = text.split_whitespace().map(|word| word.parse().expect("a number"));
        std::array::from_fn(|_| numbers.next().unwrap_or(0))
    }
}
