//! Applies `oom-score-adj`, which controls how likely the kernel's OOM killer is to choose this process. The score
//! depends on the node's role.

use crate::log;
use config::{OomScore, Settings};
use parking_lot::Mutex;
use platform::kernel_file::OOM_SCORE;
use std::io;

/// The scores that the kernel accepts.
const RANGE: std::ops::RangeInclusive<i32> = -1000..=1000;

/// The original score of the process; `None` if it has not been changed.
static BASE: Mutex<Option<i32>> = Mutex::new(None);

/// Sets the score according to the settings and role, or restores the original score.
pub fn adjust(settings: &Settings, is_replica: bool) -> io::Result<()> {
    let mut base = BASE.lock();
    let score = match settings.oom_score_adj {
        OomScore::Untouched => match base.take() {
            None => return Ok(()),
            Some(before) => before,
        },
        wanted => {
            let before = match *base {
                Some(before) => before,
                None => *base.insert(read().inspect_err(|error| log_error("read", error))?),
            };
            let value = settings.oom_score_adj_values[usize::from(is_replica)];
            if wanted == OomScore::Relative { before.saturating_add(value) } else { value }
        }
    };
    let score = score.clamp(*RANGE.start(), *RANGE.end());
    OOM_SCORE.write(&format!("{score}\n")).inspect_err(|error| log_error("write", error))
}

/// Makes this process the OOM killer's first choice. Raising the score requires no privileges.
pub fn set_max_score() -> io::Result<()> {
    OOM_SCORE.write(&format!("{}\n", RANGE.end()))
}

fn read() -> io::Result<i32> {
    let text = OOM_SCORE.read()?;
    text.trim().parse().map_err(io::Error::other)
}

fn log_error(doing: &str, error: &io::Error) {
    log::warning(&format!("Unable to {doing} oom_score_adj: {}", config::strerror(error)));
}
