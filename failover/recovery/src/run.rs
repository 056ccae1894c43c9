//! Tells the processes of one server apart.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

/// Identifies a process: the last 64 bits of its `run_id`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Run(pub u64);

impl Run {
    /// Begins the word that names the process in a master's [report](crate::Recovery::report).
    pub(crate) const PREFIX: &str = "run=";

    /// Returns `None` unless `run_id` ends with 16 hexadecimal digits.
    pub fn of(run_id: &str) -> Option<Run> {
        run_id.get(run_id.len().checked_sub(16)?..)?.parse().ok()
    }

    /// Returns the process that has sent a report. Balas 0.7.0 does not name it.
    pub fn in_report(report: &str) -> Option<Run> {
        report.split(' ').find_map(|word| word.strip_prefix(Run::PREFIX)?.parse().ok())
    }
}

impl FromStr for Run {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Run, ParseIntError> {
        u64::from_str_radix(text, 16).map(Run)
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
