//! Formats tables, lists and sizes for the terminal.

use client::InfoReply;
use comfy_table::presets::NOTHING;
use indicatif::HumanBytes;
use std::fmt;

pub use comfy_table::CellAlignment as Align;

/// An indented table without borders.
pub struct Table(comfy_table::Table);

impl Table {
    pub fn new(columns: &[(&'static str, Align)]) -> Table {
        let mut table = comfy_table::Table::new();
        table.load_style(NOTHING).set_header(columns.iter().map(|(name, _)| name));
        for (column, (_, align)) in table.column_iter_mut().zip(columns) {
            column.set_padding((if column.index == 0 { 2 } else { 3 }, 0)).set_cell_alignment(*align);
        }
        Table(table)
    }

    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let columns = self.0.column_iter().count();
        self.0.add_row(cells.into_iter().take(columns).map(client::printable));
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.0.trim_fmt())
    }
}

/// Formats a count with a regular noun, such as `1 node` or `6 nodes`.
pub fn plural(count: impl fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Formats a number of bytes, such as `512 B` or `1.50 MiB`.
pub fn bytes(n: u64) -> String {
    HumanBytes(n).to_string()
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
        table.row(["日本".into(), "0".into()]);
        let expected = concat!(
            "  node              keys   note\n",
            "  127.0.0.1:7000       5   é\n",
            "  ::1              12345\n",
            "  日本                 0\n",
        );
        assert_eq!(table.to_string(), expected);
    }
}
