//! Formats tables, lists and sizes for the terminal.

use client::InfoReply;
use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Align {
    Left,
    Right,
}

/// A table whose columns are as wide as their widest cell.
pub struct Table {
    columns: Vec<(&'static str, Align)>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(columns: &[(&'static str, Align)]) -> Table {
        Table { columns: columns.to_vec(), rows: Vec::new() }
    }

    /// Adds a row, padding or truncating it to the number of columns.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let mut cells: Vec<String> = cells.into_iter().map(client::printable).collect();
        cells.resize(self.columns.len(), String::new());
        self.rows.push(cells);
    }

    fn width(&self, column: usize) -> usize {
        let cells = self.rows.iter().map(|row| row[column].chars().count());
        cells.chain([self.columns[column].0.len()]).max().unwrap_or(0)
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let head = self.columns.iter().map(|(name, _)| (*name).to_owned()).collect();
        let widths: Vec<usize> = (0..self.columns.len()).map(|column| self.width(column)).collect();
        for row in [&head].into_iter().chain(&self.rows) {
            let mut line = String::new();
            for ((cell, &width), (_, align)) in row.iter().zip(&widths).zip(&self.columns) {
                line.push_str(if line.is_empty() { "  " } else { "   " });
                match align {
                    Align::Left => line.push_str(&format!("{cell:<width$}")),
                    Align::Right => line.push_str(&format!("{cell:>width$}")),
                }
            }
            writeln!(f, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

/// Formats a count with a regular noun, such as `1 node` or `6 nodes`.
pub fn plural(count: impl fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Formats a number of bytes, such as `512 B` or `1.5 MiB`.
pub fn bytes(n: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if n < 1024 {
        return format!("{n} B");
    }
    let mut scaled = n as f64 / 1024.0;
    let mut unit = 0;
    while scaled >= 1023.95 && unit + 1 < UNITS.len() {
        scaled /= 1024.0;
        unit += 1;
    }
    format!("{scaled:.1} {}", UNITS[unit])
}

/// Formats a replica's lag as a size, or as `link down`. `master` is its master's INFO, if known.
pub fn lag(replica: &InfoReply, master: Option<&InfoReply>) -> String {
    if !replica.is_linked() {
        return "link down".to_owned();
    }
    master.and_then(|master| lag_bytes(replica, master)).map_or(String::new(), bytes)
}

/// Returns how many bytes a replica is behind its master, or `None` if its link is down or an offset is unknown.
pub fn lag_bytes(replica: &InfoReply, master: &InfoReply) -> Option<u64> {
    let lag = master.offset()?.saturating_sub(replica.replica_offset()?);
    (replica.is_linked()).then_some(lag)
}

/// Returns `a`, `a and b`, `a, b and c`, or `a, b and 2 more nodes`.
pub fn listed(addresses: &[String]) -> String {
    match addresses {
        [] => String::new(),
        [only] => only.clone(),
        [first, second] => format!("{first} and {second}"),
        [first, second, third] => format!("{first}, {second} and {third}"),
        [first, second, others @ ..] => format!("{first}, {second} and {} more nodes", others.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_without_trailing_spaces() {
        let mut table = Table::new(&[("node", Align::Left), ("keys", Align::Right), ("note", Align::Left)]);
        table.row(["127.0.0.1:7000".into(), "5".into(), "é".into()]);
        table.row(["::1".into(), "12345".into()]);
        let expected = concat!(
            "  node              keys   note\n",
            "  127.0.0.1:7000       5   é\n",
            "  ::1              12345\n",
        );
        assert_eq!(table.to_string(), expected);
    }

    #[test]
    fn bytes_use_the_largest_suitable_unit() {
        for (n, text) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.0 KiB"),
            (1_572_864, "1.5 MiB"),
            ((1 << 30) - 1, "1.0 GiB"),
            (u64::MAX, "16384.0 PiB"),
        ] {
            assert_eq!(bytes(n), text);
        }
    }
}
