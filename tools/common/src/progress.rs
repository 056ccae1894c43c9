//! Progress bars, and formatting of counts for messages.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use std::time::Duration;

/// Creates a progress bar, which is drawn only if stderr is a terminal. The bar is cleared when its last clone is
/// dropped.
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

pub fn of_seconds(action: &'static str, total: u64) -> ProgressBar {
    bar(action, total, "{pos}/{len} s, {msg}")
}

/// Formats a count with the singular or plural noun, such as `1 key` or `2 keys`.
pub fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}
