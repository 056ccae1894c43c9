//! Prints tables of numbers.

use crate::metrics::Metric;
use comfy_table::presets::NOTHING;
use comfy_table::{CellAlignment, Table};

/// Prints a table. The first column is aligned to the left, the others to the right.
pub fn print(head: &[String], rows: &[Vec<String>]) {
    let mut table = Table::new();
    table.load_style(NOTHING).set_header(head).add_rows(rows);
    table.column_iter_mut().skip(1).for_each(|column| column.set_cell_alignment(CellAlignment::Right));
    println!("{}", table.trim_fmt());
}

/// Prints a table for each group. Requires: the figures of a group follow each other.
pub fn print_metrics(metrics: &[Metric]) {
    for group in metrics.chunk_by(|a, b| a.group == b.group) {
        let row = |metric: &Metric| {
            let numbers = [metric.median, metric.min, metric.max].map(|value| number(Some(value), 2));
            [metric.name.clone(), metric.server.clone()].into_iter().chain(numbers).collect()
        };
        println!("\n{}", group[0].group);
        print(
            &["", "server", "median", "min", "max"].map(str::to_owned),
            &Vec::from_iter(group.iter().map(row)),
        );
    }
}

/// Formats `value / base`, such as `1.00×`. Returns a dash if one of them is missing.
pub fn ratio(value: Option<f64>, base: Option<f64>) -> String {
    match (value, base) {
        (Some(value), Some(base)) if base > 0.0 => format!("{:.2}×", value / base),
        _ => "-".to_owned(),
    }
}

/// Formats the ratio of the first value to the least of the others.
pub fn first_to_best(values: &[Option<f64>]) -> String {
    ratio(values[0], values[1..].iter().flatten().copied().min_by(f64::total_cmp))
}

/// Formats a number, or returns a dash if it is missing.
pub fn number(value: Option<f64>, decimals: usize) -> String {
    value.map_or("-".to_owned(), |value| format!("{value:.decimals$}"))
}
