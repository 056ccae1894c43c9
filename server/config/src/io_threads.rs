//! The `io-threads` directive, whose value is a thread count or `auto`.

use crate::field::SettingType;
use crate::value::{Param, ParamValue};
use std::num::NonZero;
use std::sync::LazyLock;
use threads::MAX_IO_THREADS;

pub(crate) const AUTO: &str = "auto";

/// The number of cores available to the process, given its affinity and cgroup CPU quota.
static CORES: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, NonZero::get));

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IoThreadsSetting {
    /// The configured thread count. For `auto`, the number of cores that the process may use.
    pub max: usize,
    /// Whether the number of active threads scales with the load.
    pub is_auto: bool,
}

impl IoThreadsSetting {
    /// Returns the number of threads that stay active when the server is idle.
    pub fn min(self) -> usize {
        if self.is_auto { 1 } else { self.max }
    }
}

impl SettingType for IoThreadsSetting {
    fn of(value: &ParamValue) -> IoThreadsSetting {
        match value.text() {
            AUTO => IoThreadsSetting { max: (*CORES).min(MAX_IO_THREADS), is_auto: true },
            number => {
                IoThreadsSetting { max: number.parse().expect("checked when it was set"), is_auto: false }
            }
        }
    }
}

/// Parses `auto` or a thread count. Accepts the same range as Valkey, but clamps the count to `MAX_IO_THREADS`.
pub(crate) fn parse(words: &[String], _old: &str) -> Result<String, String> {
    if matches!(words, [word] if word.eq_ignore_ascii_case(AUTO)) {
        return Ok(AUTO.to_owned());
    }
    let number = Param::int("io-threads", 1, 1..=256).parse(words, &ParamValue::Int(1))?;
    Ok(number.int().min(MAX_IO_THREADS as i128).to_string())
}
