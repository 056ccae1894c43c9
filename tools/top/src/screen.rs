//! Draws the whole screen.
//!
//! ```text
//!  title, totals
//!  problems          at most a quarter of the lines
//!  migrations        at most a sixth of the lines
//!  names of the views
//!  table, notes
//!  changes, charts   below the nodes, if there is room
//!  keys
//! ```

use crate::app::{App, Popup, RowFilter};
use crate::format;
use crate::table::Table;
use crate::views::{VIEWS, summary};
use admin::TopView;
use common::table::plural;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Clear, Padding, Paragraph, Sparkline, Widget};
use survey::{DeploymentOverview, KEY_TRACKING_S, MetricTotals, Severity};

/// The maximum number of events shown below the nodes.
const EVENTS_MAX: usize = 4;

/// The minimum and maximum height of a chart, excluding its title.
const CHART_LINES: (u16, u16) = (2, 8);
const CHART_WIDTH_MIN: u16 = 24;
const CHART_GAP: u16 = 3;

struct Chart {
    title: &'static str,
    value: fn(&MetricTotals) -> f64,
    format: fn(f64) -> String,
    /// The minimum scale of the chart, so that idle nodes look idle.
    full_from: f64,
    colour: Color,
}

const CHARTS: [Chart; 4] = [
    Chart {
        title: "OPS/S",
        value: MetricTotals::master_ops_per_s,
        format: format::count,
        full_from: 100.0,
        colour: Color::Cyan,
    },
    Chart {
        title: "ERR/S",
        value: |totals| totals.errors_per_s,
        format: format::count,
        full_from: 10.0,
        colour: Color::Red,
    },
    Chart {
        title: "P99",
        value: |totals| totals.p99_us.unwrap_or(0) as f64,
        format: format::micros,
        full_from: 100.0,
        colour: Color::Magenta,
    },
    Chart {
        title: "NET/S",
        value: |totals| totals.net_in_bytes_per_s + totals.net_out_bytes_per_s,
        format: format::bytes,
        full_from: 256.0 * 1024.0,
        colour: Color::Blue,
    },
];

/// The minimum screen height for blank lines between sections.
const ROOMY_LINES: u16 = 20;

const HELP: [(&str, &str); 12] = [
    ("1-7 Tab ← →", "choose a view"),
    ("↑ ↓ j k", "select a row; also PgUp, PgDn, Home and End"),
    ("Enter", "show all fields of the row"),
    ("/", "filter the rows by text"),
    ("s S", "sort by the next or previous column"),
    ("r", "reverse the sort order"),
    ("n", "limit views 2 to 6 to the selected node"),
    ("m", "show or hide monitoring traffic"),
    ("Esc", "clear the filter, or deselect and show all nodes"),
    ("Space", "pause or resume updates"),
    ("t", "start key tracking (in the Keys view)"),
    ("q", "quit"),
];

pub(crate) fn draw(app: &mut App, buffer: &mut Buffer, has_colours: bool) {
    let screen = buffer.area;
    let width = usize::from(screen.width);
    app.viewport.width = width;
    let spacer = || (screen.height >= ROOMY_LINES).then(Line::default);
    let mut lines = vec![title(app, width), totals(&app.overview, width)];
    lines.extend(problems(&app.overview, width, usize::from(screen.height / 4).max(1)));
    lines.extend(migrations(&app.overview, width, usize::from(screen.height / 6).max(1)));
    lines.extend(spacer());
    lines.push(tabs(app.view, width));
    let body = Rect { height: screen.height.saturating_sub(1), ..screen };
    let mut free = put(lines, body, buffer);
    let table = app.table();
    free = put(table_lines(app, &table, usize::from(free.height)), free, buffer);
    if app.view == TopView::Nodes {
        free = put(events(&app.overview, free), free, buffer);
        draw_charts(app, free, buffer);
    }
    let last_line = Rect { y: body.bottom(), height: screen.height - body.height, ..screen };
    put(vec![footer(app, table.rows.len(), width)], last_line, buffer);
    if let Some(popup) = &app.popup {
        draw_popup(popup, buffer);
    }
    if !has_colours {
        buffer.set_style(screen, Style::new().fg(Color::Reset).bg(Color::Reset));
    }
}

/// Draws as many lines as fit, and returns the area below them.
fn put(lines: Vec<Line>, area: Rect, buffer: &mut Buffer) -> Rect {
    let height = lines.len().min(usize::from(area.height)) as u16;
    lines.into_iter().zip(area.rows()).for_each(|(line, row)| line.render(row, buffer));
    Rect { y: area.y + height, height: area.height - height, ..area }
}

/// Appends `right` at the right edge, if there is room for it.
fn with_right(mut line: Line<'static>, right: Span<'static>, width: usize) -> Line<'static> {
    if let Some(space @ 1..) = width.checked_sub(line.width() + right.width()) {
        line.extend([Span::raw(" ".repeat(space)), right]);
    }
    line
}

/// Lays out as many span pairs as fit in `width` on one line.
fn pairs(pairs: impl IntoIterator<Item = [Span<'static>; 2]>, width: usize) -> Line<'static> {
    let mut line = Line::default();
    for [first, second] in pairs {
        let gap = if line.spans.is_empty() { "" } else { "  " };
        if line.width() + gap.len() + first.width() + 1 + second.width() <= width {
            line.extend([Span::raw(gap), first, Span::raw(" "), second]);
        }
    }
    line
}

fn title(app: &App, width: usize) -> Line<'static> {
    let time = format::time_of_day(app.overview.unix_ms / 1000);
    let right =
        if app.is_frozen { format!("FROZEN {time}").yellow().bold() } else { format!("{time} UTC").into() };
    let subject = format!(" {}  {}", format::visible(&app.seed), summary::deployment(&app.overview));
    let subject = format::cut(&subject, width.saturating_sub("balas top ".len() + right.width()));
    with_right(Line::from(vec!["balas top".cyan().bold(), subject.into()]), right, width)
}

fn totals(overview: &DeploymentOverview, width: usize) -> Line<'static> {
    pairs(summary::totals(overview).into_iter().map(|(name, value)| [name.into(), value.bold()]), width)
}

fn problems(overview: &DeploymentOverview, width: usize, most: usize) -> Vec<Line<'static>> {
    let labelled = |(label, style): (&str, Style), text: &str| {
        let text = format::cut(text, width.saturating_sub(label.len() + 1));
        Line::from(vec![Span::styled(label.to_owned(), style), format!(" {text}").into()])
    };
    let (notes, serious): (Vec<_>, Vec<_>) =
        overview.problems.iter().partition(|problem| problem.severity == Severity::Note);
    let shown = if serious.len() > most { (most - 1).max(1) } else { serious.len() };
    // Use any spare lines to wrap long messages, starting with the most severe problem.
    let mut lines = Vec::new();
    let mut spare = most.saturating_sub(serious.len());
    for problem in &serious[..shown] {
        let (label, style) = summary::label(problem.severity);
        let mut parts = format::wrap(&format::visible(&problem.text), width.saturating_sub(label.len() + 1));
        let last = spare.min(parts.len() - 1);
        spare -= last;
        let rest = parts.split_off(last).join(" ");
        let indent = " ".repeat(label.len());
        let labels = std::iter::once(label).chain(std::iter::repeat(indent.as_str()));
        lines.extend(
            labels.zip(parts.iter().chain([&rest])).map(|(label, text)| labelled((label, style), text)),
        );
    }
    if serious.is_empty() {
        let more = format!(" View 7 has {}.", plural(notes.len(), "note"));
        let text = format!("No problems.{}", if notes.is_empty() { "" } else { &more });
        lines.push(labelled(("OK", Style::new().green().bold()), &text));
    } else if shown < serious.len() && shown < most {
        lines.push(format!("and {} more in view 7", serious.len() - shown).into());
    }
    lines
}

fn migrations(overview: &DeploymentOverview, width: usize, most: usize) -> Vec<Line<'static>> {
    let all = &overview.migrations;
    let label = summary::MIGRATION_LABEL;
    let shown = if all.len() > most { most - 1 } else { all.len() };
    let more = (shown < all.len()).then(|| format!("{}, listed by --once", plural(all.len(), "migration")));
    let line = |text: String| {
        let text = format::cut(&text, width.saturating_sub(label.len() + 1));
        Line::from(vec![label.cyan().bold(), format!(" {text}").into()])
    };
    all[..shown].iter().map(summary::migration).chain(more).map(line).collect()
}

fn tabs(current: TopView, width: usize) -> Line<'static> {
    let tab = |has_names: bool, at: usize| match VIEWS[at] {
        (view, name) if view == current => format!("[{} {name}]", at + 1).cyan().bold().reversed(),
        (_, name) if has_names => format!(" {} {name} ", at + 1).into(),
        _ => format!(" {} ", at + 1).into(),
    };
    let line = |has_names| (0..VIEWS.len()).map(|at| tab(has_names, at)).collect::<Line>();
    Some(line(true)).filter(|line| line.width() <= width).unwrap_or_else(|| line(false))
}

/// Returns the notes, the header and the rows that fit in `height`, scrolling to keep the selected row visible.
fn table_lines(app: &mut App, table: &Table, height: usize) -> Vec<Line<'static>> {
    let width = app.viewport.width;
    let mut lines = notes(app, table);
    lines.truncate(if table.rows.is_empty() { height } else { height / 3 });
    let rows = height.saturating_sub(lines.len() + 1);
    app.selected = app.selected.zip(table.rows.len().checked_sub(1)).map(|(at, last)| at.min(last));
    let mut first = app.viewport.first_row.min(table.rows.len().saturating_sub(rows));
    if let Some(selected) = app.selected {
        first = first.max((selected + 1).saturating_sub(rows)).min(selected);
    }
    app.viewport.first_row = first;
    app.viewport.rows = rows;
    if table.rows.is_empty() {
        return lines;
    }
    let fit = table.fit(width);
    lines.push(table.header(&fit).underlined());
    for (at, row) in table.rows.iter().enumerate().skip(first).take(rows) {
        let line = table.line(row, &fit);
        // Drop the cell colors, so that the selected row is highlighted as a solid bar.
        lines.push(if app.selected == Some(at) { Line::from(line.to_string()).reversed() } else { line });
    }
    lines
}

fn notes(app: &App, table: &Table) -> Vec<Line<'static>> {
    let focus =
        app.focus.as_ref().map(|focus| format!("Views 2 to 6 show only {}. Esc shows all.", focus.address));
    let tracking = (app.view == TopView::Keys)
        .then(|| format!("Press t to track keys for {KEY_TRACKING_S} s. This slows the nodes down."));
    let notes = focus.iter().chain(&tracking).chain(&table.notes);
    let lines = notes.flat_map(|note| format::wrap(&format::visible(note), app.viewport.width));
    lines.map(|line| Line::from(line).yellow()).collect()
}

fn events(overview: &DeploymentOverview, free: Rect) -> Vec<Line<'static>> {
    let shown = usize::from(free.height.saturating_sub(2)).min(EVENTS_MAX).min(overview.events.len());
    if shown == 0 {
        return Vec::new();
    }
    let events = overview.events[..shown].iter().map(|event| {
        let text = format!("{} {}", format::time_of_day(event.unix_ms / 1000), format::visible(&event.text));
        Line::from(format::cut(&text, usize::from(free.width)))
    });
    [Line::default(), Line::from("CHANGES").bold()].into_iter().chain(events).collect()
}

/// Draws charts of the totals side by side, with one bar per poll.
fn draw_charts(app: &App, free: Rect, buffer: &mut Buffer) {
    let (least, most) = CHART_LINES;
    let count = ((free.width + CHART_GAP) / (CHART_WIDTH_MIN + CHART_GAP)).min(CHARTS.len() as u16);
    if free.height < least + 2 || count == 0 || summary::totals(&app.overview).is_empty() {
        return;
    }
    let width = (free.width + CHART_GAP) / count - CHART_GAP;
    for (at, chart) in (0..count).zip(CHARTS) {
        let shown = app.totals.iter().skip(app.totals.len().saturating_sub(usize::from(width)));
        let values: Vec<f64> = shown.map(chart.value).collect();
        let peak = values.iter().copied().fold(0.0, f64::max);
        let title = Line::from(vec![chart.title.bold(), format!("  peak {}", (chart.format)(peak)).into()]);
        let area = Rect { x: at * (width + CHART_GAP), width, ..free };
        let area = put(vec![Line::default(), title], area, buffer);
        let per_mille = values.iter().map(|value| (value / peak.max(chart.full_from) * 1000.0) as u64);
        let bars = Sparkline::default().data(per_mille).max(1000).fg(chart.colour);
        bars.render(Rect { height: area.height.min(most), ..area }, buffer);
    }
}

fn footer(app: &App, row_count: usize, width: usize) -> Line<'static> {
    let (first, rows) = (app.viewport.first_row, app.viewport.rows);
    let place = if row_count > rows && rows > 0 {
        format!("{}-{} of {row_count}", first + 1, row_count.min(first + rows))
    } else {
        String::new()
    };
    let RowFilter { text, is_typed } = &app.filter;
    if *is_typed || !text.is_empty() {
        let filter = format!("/{}{}", format::visible(text), if *is_typed { "_" } else { "" });
        let keys = if *is_typed { "Enter keeps the filter, Esc clears it" } else { "Esc clears the filter" };
        let line = Line::from(vec![
            filter.yellow().bold(),
            format!("  {}. {keys}", plural(row_count, "row")).into(),
        ]);
        return with_right(line, place.into(), width);
    }
    let keys = [
        ("q", "quit"),
        ("?", "help"),
        ("1-7", "view"),
        ("↑↓", "select"),
        ("Enter", "details"),
        ("/", "filter"),
        ("s", "sort"),
        ("Space", "freeze"),
        ("n", "only this node"),
        ("r", "reverse"),
    ];
    let keys = keys.map(|(key, meaning)| [key.cyan().bold(), meaning.into()]);
    with_right(pairs(keys, width.saturating_sub(place.len() + 1)), place.into(), width)
}

fn draw_popup(popup: &Popup, buffer: &mut Buffer) {
    let screen = buffer.area;
    let fields = match popup {
        Popup::Help => &HELP.map(|(keys, meaning)| (keys, meaning.to_owned()))[..],
        Popup::Row(fields) => fields,
    };
    let indent = fields.iter().map(|(title, _)| format::width(title)).max().unwrap_or(0) + 2;
    let mut lines = Vec::new();
    for (title, text) in fields {
        let wrapped = format::wrap(text, usize::from(screen.width).saturating_sub(indent + 4));
        for (at, line) in wrapped.into_iter().enumerate() {
            let title = if at == 0 { *title } else { "" };
            lines.push(Line::from(vec![format!("{title:indent$}").bold(), line.into()]));
        }
    }
    let title = " Press any key to close ";
    let inner_width = lines.iter().map(Line::width).fold(title.len(), usize::max);
    let width = (inner_width + 4).min(usize::from(screen.width)) as u16;
    let height = (lines.len() + 2).min(usize::from(screen.height)) as u16;
    let area = Rect::new((screen.width - width) / 2, (screen.height - height) / 2, width, height);
    Clear.render(area, buffer);
    let block = Block::bordered().title_bottom(title).padding(Padding::horizontal(1));
    Paragraph::new(lines).block(block).render(area, buffer);
}

#[cfg(test)]
mod tests {
    use super::*;
    use ratatui::crossterm::event::KeyCode;
    use survey::{
        DeploymentEvent, DeploymentKind, InSyncStatus, NodeMetrics, NodeOverview, NodeRole, NodeState,
        RunningMigration, ShardOverview, SlotRange, SyncReplicationInfo,
    };

    /// A cluster with the longest IPv4 addresses, and a problem for each shard.
    fn app(shards: u16) -> App {
        App::new("seed:1".into(), TopView::Nodes, overview(shards))
    }

    fn overview(shards: u16) -> DeploymentOverview {
        let node = |n: u16, role, state| NodeOverview {
            id: format!("{n}{role:?}"),
            address: format!(
                "192.168.100.{}:{}",
                100 + n,
                if role == NodeRole::Master { 16379 } else { 16380 }
            ),
            role,
            state,
            metrics: NodeMetrics {
                ops_per_s: Some(1e3 * f64::from(n)),
                p99_us: Some(528),
                memory_bytes: Some(2048),
                ..NodeMetrics::default()
            },
            ..NodeOverview::default()
        };
        let shard = |n: u16| ShardOverview {
            number: n.into(),
            name: None,
            slots: vec![SlotRange { first: 10_000 + n * 100, last: 10_099 + n * 100 }],
            nodes: vec![
                node(n, NodeRole::Master, NodeState::Up),
                node(n, NodeRole::Replica, NodeState::NoLink),
            ],
            can_fail_over: false,
        };
        let problem = |n| Severity::Warning.problem(format!("problem {n} 日本語"));
        DeploymentOverview {
            kind: DeploymentKind::Cluster,
            shards: (0..shards).map(shard).collect(),
            problems: (0..shards).map(problem).collect(),
            events: vec![DeploymentEvent { unix_ms: 0, text: "a change".into() }],
            totals: MetricTotals { ops_per_s: 1e30, ..MetricTotals::default() },
            ..DeploymentOverview::default()
        }
    }

    fn lines(app: &mut App, width: u16, height: u16) -> Vec<String> {
        let mut buffer = Buffer::empty(Rect::new(0, 0, width, height));
        draw(app, &mut buffer, true);
        let line = |y| (0..width).map(|x| buffer[(x, y)].symbol()).collect::<String>().trim_end().to_owned();
        (0..height).map(line).collect()
    }

    fn press(app: &mut App, keys: &str) {
        keys.chars().for_each(|key| assert_eq!(app.press(KeyCode::Char(key).into()), None));
    }

    #[test]
    fn synchronous_replication_fits_into_80_columns() {
        let mut overview = overview(1);
        let in_sync = SyncReplicationInfo {
            status: InSyncStatus::Replicated,
            uncommitted_clients: 42,
            ..SyncReplicationInfo::default()
        };
        overview.shards[0].nodes[0].in_sync = Some(in_sync);
        let lines = lines(&mut App::new("seed:1".into(), TopView::Nodes, overview), 80, 24);
        let words = |line: &String| line.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(lines.iter().any(|line| words(line).contains("replicated 42")), "{lines:#?}");
    }

    #[test]
    fn migrations_show_their_progress_and_speed() {
        let migration = RunningMigration {
            source: "a:1".into(),
            target: "b:2".into(),
            slots: 9,
            state: "snapshotting".into(),
            keys: Some(6),
            keys_total: Some(10),
            keys_per_s: Some(387e3),
            bytes_per_s: Some(2048.0),
            hand_over_s: None,
        };
        let overview = DeploymentOverview { migrations: vec![migration; 5], ..overview(1) };
        let lines = lines(&mut App::new("seed:1".into(), TopView::Nodes, overview), 80, 24);
        assert_eq!(lines[3], "MOVING 60.0%, 387k keys/s, 2.0K/s, 9 slots from a:1 to b:2, snapshotting");
        assert_eq!(lines[6], "MOVING 5 migrations, listed by --once");
    }

    #[test]
    fn all_figures_fit_into_80_columns() {
        let lines = lines(&mut app(2), 80, 24);
        let words = |at: usize| lines[at].split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(words(6), "NODE ROLE SLOTS MEM KEYS OPS/S HIT NET/S LAG P99");
        assert_eq!(words(9), "192.168.100.101:16379 master 100 2.0K - 1.0k - - - 528us");
        assert_eq!(words(10), "└ 192.168.100.101:16380 replica 2.0K - 1.0k - - NO LINK");
    }

    #[test]
    fn a_large_cluster_is_scrolled_and_sorted_by_shards() {
        let mut app = app(50);
        let screen = lines(&mut app, 80, 24);
        assert_eq!(screen[7], "and 45 more in view 7");
        assert!(screen[23].ends_with("1-12 of 100"), "{screen:#?}");
        press(&mut app, "G");
        assert!(lines(&mut app, 80, 24)[22].starts_with("└ 192.168.100.149:16380"));
        press(&mut app, "gssssss");
        let screen = lines(&mut app, 80, 24);
        assert!(
            screen[10].contains("OPS/S▼") && screen[11].starts_with("192.168.100.149:16379"),
            "{screen:#?}"
        );
    }

    #[test]
    fn the_first_screen_of_a_large_cluster_has_the_cause_and_its_shard() {
        let mut overview = overview(15);
        let master = &mut overview.shards[13].nodes[0];
        master.metrics.errors_per_s = Some(750.0);
        let mut problem = Severity::Critical.problem(format!("{}the cause", "a long text ".repeat(8)));
        problem.nodes.push(master.address.clone());
        (overview.problems, overview.totals.errors_per_s) = (vec![problem], 750.0);
        let screen = lines(&mut App::new("seed:1".into(), TopView::Nodes, overview), 80, 24);
        assert!(screen[3].ends_with("the cause") && screen[6].ends_with("ERR/S"), "{screen:#?}");
        assert!(screen[7].starts_with("192.168.100.113:16379") && screen[7].ends_with(" 750"), "{screen:#?}");
    }

    #[test]
    fn a_filter_takes_all_keys_until_enter() {
        let mut app = app(15);
        press(&mut app, "/.112:q");
        assert!(app.table().rows.is_empty());
        app.press(KeyCode::Backspace.into());
        app.press(KeyCode::Enter.into());
        assert_eq!(lines(&mut app, 80, 24)[23], "/.112:  2 rows. Esc clears the filter");
        app.press(KeyCode::Esc.into());
        assert_eq!(app.table().rows.len(), 30);
        press(&mut app, "/no link");
        assert_eq!(app.table().rows.len(), 15);
    }

    #[test]
    fn the_selection_follows_its_row() {
        let mut app = app(3);
        press(&mut app, "j");
        let mut overview = app.overview.clone();
        overview.shards.reverse();
        app.show(overview);
        assert_eq!(app.selected, Some(4));
    }

    #[test]
    fn every_view_is_drawn_in_every_size() {
        for shards in [0, 3] {
            let mut app = app(shards);
            for keys in ["1G", "2", "7G", "1?"] {
                press(&mut app, keys);
                for (width, height) in
                    [0, 1, 2, 5, 9, 30, 60].into_iter().flat_map(|w| (0..26).map(move |h| (w, h)))
                {
                    assert_eq!(lines(&mut app, width, height).len(), usize::from(height));
                }
            }
        }
    }

    #[test]
    fn only_the_view_that_is_shown_is_asked_for() {
        let mut app = app(2);
        assert!(!app.request().clients);
        press(&mut app, "jjn3");
        assert_eq!(app.request(), crate::views::request(TopView::Clients, Some("0Replica".into())));
        press(&mut app, " ");
        assert!(!app.request().clients);
    }
}
