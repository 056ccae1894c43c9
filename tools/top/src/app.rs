//! The UI state, and how key presses change it.

use crate::monitoring;
use crate::table::{Row, SortOrder, Table};
use crate::views::{self, OpsHistoryByNode, OutputTarget, VIEWS};
use admin::TopView;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use std::collections::VecDeque;
use survey::{DeploymentOverview, DetailSelection, MetricTotals};

/// The number of polls shown in a node's TREND sparkline.
const TREND_POLLS: usize = 10;

/// The number of polls kept for the charts of deployment-wide totals.
const CHART_POLLS: usize = 200;

/// What to do after a key press, in addition to redrawing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KeyPressAction {
    Quit,
    Suspend,
    Repaint,
    TrackKeys,
}

/// A window drawn over the table. Any key closes it.
pub(crate) enum Popup {
    Help,
    /// The details of one row, as (column title, value) pairs.
    Row(Vec<(&'static str, String)>),
}

/// The row filter. Only rows that contain `text` are shown.
#[derive(Default)]
pub(crate) struct RowFilter {
    pub text: String,
    /// Whether the filter is being edited, in which case key presses only change its text.
    pub is_typed: bool,
}

/// The node to which the Commands, Clients, Slow log, Slots and Keys views are restricted.
pub(crate) struct FocusedNode {
    id: String,
    pub address: String,
}

/// The part of the table that was visible in the last frame.
#[derive(Clone, Copy, Default)]
pub(crate) struct Viewport {
    pub width: usize,
    pub first_row: usize,
    pub rows: usize,
}

pub(crate) struct App {
    pub seed: String,
    pub overview: DeploymentOverview,
    /// The same data as `overview`, but always including monitoring traffic.
    unfiltered: DeploymentOverview,
    shows_monitoring: bool,
    pub view: TopView,
    pub focus: Option<FocusedNode>,
    pub filter: RowFilter,
    pub selected: Option<usize>,
    pub viewport: Viewport,
    pub popup: Option<Popup>,
    pub is_frozen: bool,
    /// The totals from recent polls, oldest first.
    pub totals: VecDeque<MetricTotals>,
    trends: OpsHistoryByNode,
    sorts: [Option<SortOrder>; VIEWS.len()],
}

impl App {
    pub(crate) fn new(seed: String, view: TopView, first: DeploymentOverview) -> App {
        let mut app = App {
            seed,
            overview: DeploymentOverview::default(),
            unfiltered: DeploymentOverview::default(),
            shows_monitoring: false,
            view,
            focus: None,
            filter: RowFilter::default(),
            selected: None,
            viewport: Viewport::default(),
            popup: None,
            is_frozen: false,
            totals: VecDeque::new(),
            trends: OpsHistoryByNode::new(),
            sorts: [None; VIEWS.len()],
        };
        app.show(first);
        app
    }

    /// Returns the data to request from the nodes for the current view.
    pub(crate) fn request(&self) -> DetailSelection {
        let view = if self.is_frozen { TopView::Nodes } else { self.view };
        views::request(view, self.focus.as_ref().map(|focus| focus.id.clone()))
    }

    pub(crate) fn show(&mut self, overview: DeploymentOverview) {
        if self.is_frozen {
            return;
        }
        let mut earlier = std::mem::take(&mut self.trends);
        for node in overview.nodes() {
            let mut trend = earlier.remove(&node.id).unwrap_or_else(|| vec![None; TREND_POLLS].into());
            trend.pop_front();
            trend.push_back(node.metrics.ops_per_s);
            self.trends.insert(node.id.clone(), trend);
        }
        if self.totals.len() == CHART_POLLS {
            self.totals.pop_front();
        }
        self.totals.push_back(overview.totals.clone());
        self.focus.take_if(|focus| overview.nodes().all(|node| node.id != focus.id));
        self.unfiltered = overview;
        self.update_overview();
    }

    fn update_overview(&mut self) {
        let selected = self.selected.and_then(|at| self.table().rows.into_iter().nth(at));
        self.overview = self.unfiltered.clone();
        if !self.shows_monitoring {
            monitoring::hide(&mut self.overview);
        }
        if let Some(old) = selected.filter(|row| !row.key.is_empty()) {
            let is_same = |row: &Row| row.key == old.key && row.node == old.node;
            self.selected = self.table().rows.iter().position(is_same).or(self.selected);
        }
    }

    pub(crate) fn table(&self) -> Table {
        let medium = OutputTarget::Screen { width: self.viewport.width, trends: &self.trends };
        let mut table = views::table(self.view, &self.overview, medium);
        if let Some(sort) = self.sorts[self.position()] {
            table.sort(sort);
        }
        if !self.filter.text.is_empty() {
            table.filter(&self.filter.text);
        }
        table
    }

    fn position(&self) -> usize {
        VIEWS.iter().position(|(view, _)| *view == self.view).unwrap_or(0)
    }

    pub(crate) fn press(&mut self, key: KeyEvent) -> Option<KeyPressAction> {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return match key.code {
                KeyCode::Char('c') => Some(KeyPressAction::Quit),
                KeyCode::Char('z') => Some(KeyPressAction::Suspend),
                KeyCode::Char('l') => Some(KeyPressAction::Repaint),
                _ => None,
            };
        }
        if self.popup.take().is_some() {
            return None;
        }
        if self.filter.is_typed {
            self.type_filter(key.code);
            return None;
        }
        let page = self.viewport.rows.max(1) as isize;
        match key.code {
            KeyCode::Char('q') => return Some(KeyPressAction::Quit),
            KeyCode::Char('t') if self.view == TopView::Keys && !self.is_frozen => {
                return Some(KeyPressAction::TrackKeys);
            }
            KeyCode::Char(digit @ '1'..='7') => self.open(digit as usize - '1' as usize),
            KeyCode::Tab | KeyCode::Right => self.open(self.position() + 1),
            KeyCode::BackTab | KeyCode::Left => self.open(self.position() + VIEWS.len() - 1),
            KeyCode::Down | KeyCode::Char('j') => self.move_selection(1),
            KeyCode::Up | KeyCode::Char('k') => self.move_selection(-1),
            KeyCode::PageDown => self.move_selection(page),
            KeyCode::PageUp => self.move_selection(-page),
            KeyCode::Home | KeyCode::Char('g') => self.selected = Some(0),
            KeyCode::End | KeyCode::Char('G') => self.selected = self.table().rows.len().checked_sub(1),
            KeyCode::Char('s' | '>') => self.sort_by_next(true),
            KeyCode::Char('S' | '<') => self.sort_by_next(false),
            KeyCode::Char('/') => self.filter.is_typed = true,
            KeyCode::Char('r') => self.reverse(),
            KeyCode::Char('m') => {
                self.shows_monitoring = !self.shows_monitoring;
                self.update_overview();
            }
            KeyCode::Char('n') => self.toggle_focus(),
            KeyCode::Char(' ' | 'p') => self.is_frozen = !self.is_frozen,
            KeyCode::Char('?' | 'h') | KeyCode::F(1) => self.popup = Some(Popup::Help),
            KeyCode::Enter => self.open_row(),
            KeyCode::Esc if !self.filter.text.is_empty() => self.type_filter(KeyCode::Esc),
            KeyCode::Esc => (self.selected, self.focus, self.viewport.first_row) = (None, None, 0),
            _ => {}
        }
        None
    }

    fn type_filter(&mut self, key: KeyCode) {
        match key {
            KeyCode::Char(letter) => self.filter.text.push(letter),
            KeyCode::Backspace => _ = self.filter.text.pop(),
            KeyCode::Enter | KeyCode::Down => self.filter.is_typed = false,
            KeyCode::Esc => self.filter = RowFilter::default(),
            _ => {}
        }
        self.selected = None;
        self.viewport.first_row = 0;
    }

    fn open(&mut self, position: usize) {
        self.filter = RowFilter::default();
        self.view = VIEWS[position % VIEWS.len()].0;
        self.selected = None;
        self.viewport.first_row = 0;
        self.is_frozen = false;
    }

    fn move_selection(&mut self, rows: isize) {
        // If nothing is selected, moving down by one selects the first row.
        let wanted = self.selected.map_or(rows - 1, |selected| selected as isize + rows).max(0) as usize;
        self.selected = self.table().rows.len().checked_sub(1).map(|last| wanted.min(last));
    }

    /// Sorts by the next or previous column. After the last one, returns to the view's default order.
    fn sort_by_next(&mut self, is_forward: bool) {
        let table = self.table();
        let mut titles = table.titles(&table.fit(self.viewport.width));
        if !is_forward {
            titles.reverse();
        }
        let current = table.sort.and_then(|sort| titles.iter().position(|title| *title == sort.title));
        let next = titles.get(current.map_or(0, |at| at + 1));
        self.sorts[self.position()] = next.map(|title| SortOrder { title, is_reversed: false });
    }

    fn reverse(&mut self) {
        if let Some(sort) = &mut self.sorts[self.position()] {
            sort.is_reversed = !sort.is_reversed;
        }
    }

    fn open_row(&mut self) {
        let table = self.table();
        self.popup = table.rows.get(self.selected.unwrap_or(0)).map(|row| Popup::Row(table.fields(row)));
    }

    fn toggle_focus(&mut self) {
        let table = self.table();
        let address = table.rows.get(self.selected.unwrap_or(0)).and_then(|row| row.node.as_ref());
        let node = self.overview.servers().find(|node| Some(&node.address) == address);
        let other = node.filter(|node| self.focus.as_ref().is_none_or(|focus| focus.id != node.id));
        self.focus = other.map(|node| FocusedNode { id: node.id.clone(), address: node.address.clone() });
        self.is_frozen = false;
    }
}
