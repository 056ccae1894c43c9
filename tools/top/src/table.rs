//! A sortable table that adapts to the terminal width.

use crate::format;
use ratatui::style::{Style, Stylize};
use ratatui::text::{Line, Span};
use std::cmp::Ordering;

/// The minimum width of a numeric column, which keeps columns from shifting between frames.
const METRIC_WIDTH: usize = 5;

/// On terminals at least this wide, optional columns are hidden if necessary to leave wider gaps between columns.
const ROOMY_WIDTH: usize = 100;

/// The widest space between two columns.
const GAP_MAX: usize = 3;

#[derive(Clone, Copy)]
pub(crate) struct Column {
    pub title: &'static str,
    is_metric: bool,
    /// The minimum width to which the column may be truncated if the table is too wide. `None` disables truncation.
    min_width: Option<usize>,
    /// The drop order: if the table is still too wide, columns with the highest rank are hidden first. Rank 0 is always
    /// shown.
    rank: u8,
    /// Whether this column helps identify a row among those of the same node.
    pub is_key: bool,
}

impl Column {
    pub(crate) const fn text(title: &'static str) -> Column {
        Column { title, is_metric: false, min_width: None, rank: 0, is_key: false }
    }

    pub(crate) const fn metric(title: &'static str) -> Column {
        Column { is_metric: true, ..Column::text(title) }
    }

    pub(crate) const fn cut_to(self, min_width: usize) -> Column {
        Column { min_width: Some(min_width), ..self }
    }

    pub(crate) const fn key(self) -> Column {
        Column { is_key: true, ..self }
    }

    pub(crate) const fn optional(self, rank: u8) -> Column {
        Column { rank, ..self }
    }
}

#[derive(Clone, Default)]
pub(crate) struct Cell {
    /// The display text, with control characters escaped.
    pub text: String,
    /// The numeric sort key.
    value: Option<f64>,
    style: Style,
}

impl Cell {
    pub(crate) fn text(text: &str) -> Cell {
        Cell { text: format::visible(text), ..Cell::default() }
    }

    /// Creates a numeric cell, which shows `-` if the value is unknown.
    pub(crate) fn metric(value: Option<f64>, format: fn(f64) -> String) -> Cell {
        Cell { text: value.map_or("-".to_owned(), format), value, style: Style::new() }
    }

    pub(crate) fn whole(value: impl Into<Option<u64>>, format: fn(f64) -> String) -> Cell {
        Cell::metric(value.into().map(|value| value as f64), format)
    }

    pub(crate) fn sorted_as(self, value: Option<f64>) -> Cell {
        Cell { value, ..self }
    }

    pub(crate) fn styled(self, style: Style) -> Cell {
        Cell { style, ..self }
    }

    fn compare(&self, other: &Cell) -> Ordering {
        let by_value = self.value.partial_cmp(&other.value).unwrap_or(Ordering::Equal);
        by_value.then_with(|| self.text.cmp(&other.text))
    }
}

#[derive(Clone, Default)]
pub(crate) struct Row {
    /// One cell per column.
    pub cells: Vec<Cell>,
    /// A message that replaces the cells, starting at the column with this title.
    pub banner: Option<(&'static str, Cell)>,
    /// Whether this row stays directly below the preceding row when the table is sorted.
    pub is_attached: bool,
    /// The address of the node that the row is about.
    pub node: Option<String>,
    /// Together with `node`, identifies the row across refreshes.
    pub key: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SortOrder {
    pub title: &'static str,
    /// Reverses the default order, which is descending for numbers and ascending for text.
    pub is_reversed: bool,
}

#[derive(Default)]
pub(crate) struct Table {
    pub columns: Vec<Column>,
    pub rows: Vec<Row>,
    /// Messages shown above the table, such as why data is missing.
    pub notes: Vec<String>,
    pub sort: Option<SortOrder>,
}

/// The columns that are shown, with their widths.
pub(crate) struct ColumnLayout {
    columns: Vec<(usize, usize)>,
    gap: usize,
    width: usize,
}

impl Table {
    pub(crate) fn new(columns: &[Column], rows: impl Iterator<Item = Row>) -> Table {
        Table { columns: columns.to_vec(), rows: rows.collect(), ..Table::default() }
    }

    fn position(&self, title: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.title == title)
    }

    pub(crate) fn remove_column(&mut self, title: &str) {
        let Some(at) = self.position(title) else { return };
        self.columns.remove(at);
        self.rows.iter_mut().for_each(|row| drop(row.cells.remove(at)));
    }

    /// Sorts the rows. Attached rows move as a group, ranked by whichever of them sorts first.
    pub(crate) fn sort(&mut self, sort: SortOrder) {
        let Some(at) = self.position(sort.title) else { return };
        let is_descending = self.columns[at].is_metric != sort.is_reversed;
        let order = |a: &Cell, b: &Cell| match (a.value, b.value) {
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            _ if is_descending => b.compare(a),
            _ => a.compare(b),
        };
        let first = |rows: &[Row]| rows.iter().map(|row| &row.cells[at]).min_by(|a, b| order(a, b)).cloned();
        let groups = self.rows.chunk_by(|_, next| next.is_attached);
        let mut groups: Vec<_> = groups.map(|rows| (first(rows).unwrap_or_default(), rows)).collect();
        groups.sort_by(|a, b| order(&a.0, &b.0));
        self.rows = groups.into_iter().flat_map(|(_, rows)| rows).cloned().collect();
        self.sort = Some(sort);
    }

    /// Keeps the rows that contain `wanted`, ignoring case. The lines of a wrapped message stay together.
    pub(crate) fn filter(&mut self, wanted: &str) {
        let wanted = wanted.to_lowercase();
        let matches = |row: &Row| {
            let banner = row.banner.iter().map(|(_, cell)| cell);
            row.cells.iter().chain(banner).any(|cell| cell.text.to_lowercase().contains(&wanted))
        };
        let texts = self.rows.chunk_by(|_, next| next.is_attached && next.node.is_none());
        self.rows = texts.filter(|rows| rows.iter().any(matches)).flatten().cloned().collect();
    }

    fn title(&self, at: usize) -> String {
        let column = self.columns[at];
        match self.sort.filter(|sort| sort.title == column.title) {
            Some(sort) if column.is_metric != sort.is_reversed => format!("{}▼", column.title),
            Some(_) => format!("{}▲", column.title),
            None => column.title.to_owned(),
        }
    }

    fn full_width(&self, at: usize) -> usize {
        let least = if self.columns[at].is_metric { METRIC_WIDTH } else { 0 };
        let cells = self.rows.iter().map(|row| format::width(&row.cells[at].text));
        cells.fold(least.max(format::width(&self.title(at))), usize::max)
    }

    /// Returns the minimum width of the mandatory columns.
    pub(crate) fn least_width(&self) -> usize {
        let needed = (0..self.columns.len()).filter(|at| self.columns[*at].rank == 0);
        needed.map(|at| self.narrowest(at, self.full_width(at)) + 1).sum::<usize>().saturating_sub(1)
    }

    fn narrowest(&self, at: usize, full_width: usize) -> usize {
        self.columns[at].min_width.map_or(full_width, |min_width| min_width.min(full_width))
    }

    pub(crate) fn fit(&self, width: usize) -> ColumnLayout {
        let full: Vec<usize> = (0..self.columns.len()).map(|at| self.full_width(at)).collect();
        let mut columns: Vec<_> = (0..full.len()).map(|at| (at, self.narrowest(at, full[at]))).collect();
        let used = |columns: &[(usize, usize)]| columns.iter().map(|(_, w)| w + 1).sum::<usize>().max(1) - 1;
        let extra_gap = usize::from(width >= ROOMY_WIDTH);
        while used(&columns) + extra_gap * columns.len().saturating_sub(1) > width {
            let optional = columns.iter().map(|(at, _)| *at).filter(|at| self.columns[*at].rank > 0);
            let Some(last) = optional.max_by_key(|at| self.columns[*at].rank) else { break };
            columns.retain(|(at, _)| *at != last);
        }
        let mut spare = width.saturating_sub(used(&columns));
        // Widen the narrowest truncated column first.
        while spare > 0
            && let Some(cut) = columns.iter_mut().filter(|(at, w)| *w < full[*at]).min_by_key(|(_, w)| *w)
        {
            cut.1 += 1;
            spare -= 1;
        }
        let gap = (spare / (columns.len().max(2) - 1)).min(GAP_MAX - 1) + 1;
        ColumnLayout { columns, gap, width }
    }

    /// Returns the titles of the columns that are shown.
    pub(crate) fn titles(&self, fit: &ColumnLayout) -> Vec<&'static str> {
        fit.columns.iter().map(|(at, _)| self.columns[*at].title).collect()
    }

    pub(crate) fn header(&self, fit: &ColumnLayout) -> Line<'static> {
        let cells = (0..self.columns.len()).map(|at| Cell::text(&self.title(at))).collect();
        self.line(&Row { cells, ..Row::default() }, fit).bold()
    }

    pub(crate) fn line(&self, row: &Row, fit: &ColumnLayout) -> Line<'static> {
        let mut line = Line::default();
        for &(at, width) in &fit.columns {
            if let Some((title, banner)) = &row.banner
                && self.position(title).is_some_and(|first| at >= first)
            {
                let room = fit.width.saturating_sub(line.width());
                line.push_span(Span::styled(format::cut(&banner.text, room), banner.style));
                break;
            }
            let text = format::cut(&row.cells[at].text, width);
            let padding = " ".repeat(width.saturating_sub(format::width(&text)));
            let padded = if self.columns[at].is_metric { padding + &text } else { text + &padding };
            line.push_span(Span::styled(padded + &" ".repeat(fit.gap), row.cells[at].style));
        }
        line
    }

    /// Returns a row's column titles and untruncated values, including hidden columns.
    pub(crate) fn fields(&self, row: &Row) -> Vec<(&'static str, String)> {
        let cells = self.columns.iter().map(|column| column.title).zip(&row.cells);
        let all = cells.chain(row.banner.iter().map(|(_, banner)| ("STATE", banner)));
        all.map(|(title, cell)| (title, cell.text.trim().to_owned()))
            .filter(|(_, text)| !text.is_empty())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let columns = [Column::text("NAME").cut_to(6), Column::metric("N"), Column::text("MORE").optional(1)];
        let rows = [
            ("unknown", None, false),
            ("a-long-name", Some(5), false),
            ("b", Some(20), true),
            ("c", Some(9), false),
        ];
        let row = |(name, number, is_attached): (&str, Option<u64>, bool)| Row {
            cells: vec![Cell::text(name), Cell::whole(number, format::count), Cell::text("x")],
            is_attached,
            ..Row::default()
        };
        Table::new(&columns, rows.into_iter().map(row))
    }

    #[test]
    fn texts_are_cut_before_columns_are_left_out() {
        let table = table();
        let line = |width| table.line(&table.rows[1], &table.fit(width)).to_string().trim_end().to_owned();
        assert_eq!(line(80), "a-long-name       5   x");
        assert_eq!(line(18), "a-long…     5 x");
        assert_eq!(line(14), "a-long-…     5");
    }

    #[test]
    fn attached_rows_stay_together_and_unknown_figures_come_last() {
        for is_reversed in [false, true] {
            let mut table = table();
            table.sort(SortOrder { title: "N", is_reversed });
            assert_eq!(
                table.rows.iter().map(|row| &row.cells[1].text).collect::<Vec<_>>(),
                ["5", "20", "9", "-"]
            );
        }
        let mut table = table();
        table.sort(SortOrder { title: "NAME", is_reversed: true });
        assert_eq!(
            table.rows.iter().map(|row| &row.cells[1].text).collect::<Vec<_>>(),
            ["-", "9", "5", "20"]
        );
    }
}
