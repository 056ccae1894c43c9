//! The progress bars, and counts in messages.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use std::time::Duration;

/// Returns a bar on stderr, if that is a terminal. It disappears when its last copy is dropped.
fn bar(action: &'static str, total: u64, amounts: &str) -> ProgressBar {
    let template = format!("{{bar:24}} {action}: {amounts}");
    let style = ProgressStyle::with_template(&template).expect("the template is valid");
    let bar = ProgressBar::new(total).with_style(style).with_finish(ProgressFinish::AndClear);
    if !bar.is_hidden() {
        bar.enable_steady_tick(Duration::from_millis(100));
    }
    bar
}

pub fn of_keys(action: &'static str, total: u64) -> ProgressBar {
    bar(action, total, "{pos}/{len} keys")
}

pub fn of_bytes(action: &'static str, total: u64) -> ProgressBar {
    bar(action, total, "{binary_bytes}/{binary_total_bytes}")
}

/// Returns a text such as `1 key` or `2 keys`.
pub fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}
