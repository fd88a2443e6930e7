//! The table of children. Idle entities are in it only if they match a search, and a sharded kind is one row.

use std::collections::{BTreeMap, BTreeSet};

use pogo::{ChildId, ChildInfo, Status};
use pogo_http::{
    folding::{Roles, ShardedItem, is_folded, unhealthy_entity},
    status::problem,
};
use ratatui::{
    Frame,
    layout::{Constraint, Rect},
    widgets::{Block, Table},
};

use super::rows::{cells, head};
use crate::{
    client::{
        colour::{Severity, severity},
        display,
    },
    text::segment,
};

/// The maximum number of idle entities that a search lists.
const SEARCH_LIMIT: usize = 500;

/// A child, with what sorting and searching need. A redraw then formats only the visible rows.
#[derive(Debug, PartialEq)]
struct Entry {
    info: ChildInfo,
    /// Failing children come first, and then those that are changing.
    rank: u8,
    is_problem: bool,
    /// The columns in lower case, one per line.
    text: String,
    /// The columns of a sharded kind, which `info` alone does not determine.
    sharded: Option<Box<[String; 5]>>,
}

impl Entry {
    fn new(info: ChildInfo) -> Self {
        let columns = display::child(&info);
        Self::with_columns(info, &columns)
    }

    fn of_sharded_kind(item: ShardedItem) -> Self {
        let columns = display::sharded_kind(&item);
        let entry = Self::with_columns(item.child, &columns);
        Self { sharded: Some(Box::new(columns)), ..entry }
    }

    fn with_columns(info: ChildInfo, columns: &[String; 5]) -> Self {
        let [_, _, _, status, _] = columns;
        let rank = match severity(status) {
            Some(Severity::Failing) => 0,
            Some(Severity::Changing) => 1,
            Some(Severity::Healthy) | None => 2,
        };
        let is_problem = problem(&info).is_some();
        Self { info, rank, is_problem, text: columns.join("\n").to_lowercase(), sharded: None }
    }

    fn is_idle_entity(&self, entity_kinds: &BTreeSet<String>) -> bool {
        self.info.status == Status::Idle
            && !self.is_problem
            && entity_kinds.contains(self.info.kind.as_str())
    }
}

#[derive(Debug, Default)]
pub(super) struct Children {
    listed: BTreeMap<ChildId, Entry>,
    /// The shards and pollers that are not listed.
    folded: BTreeMap<ChildId, ChildInfo>,
    pub(super) roles: Roles,
    pub(super) shows_internal: bool,
    /// The idle entities of the latest search.
    found: Vec<Entry>,
    entity_kinds: BTreeSet<String>,
    /// The notes of the replicas whose group has different specs.
    pub(super) notes: BTreeMap<ChildId, String>,
    /// Whether a row on the screen has an application status.
    pub(super) shows_relative_times: bool,
}

impl Children {
    pub(super) fn replace(&mut self, children: Vec<ChildInfo>) {
        self.listed.clear();
        self.folded.clear();
        for child in children {
            self.put(child);
        }
    }

    pub(super) fn put(&mut self, child: ChildInfo) {
        if !self.shows_internal && is_folded(&self.roles, &child) {
            self.listed.remove(&child.id);
            self.folded.insert(child.id.clone(), child);
            return;
        }

        self.folded.remove(&child.id);
        let entry = Entry::new(child);
        if entry.is_idle_entity(&self.entity_kinds) {
            self.listed.remove(&entry.info.id);
        } else {
            self.listed.insert(entry.info.id.clone(), entry);
        }
    }

    pub(super) fn remove(&mut self, id: &ChildId) {
        self.listed.remove(id);
        self.folded.remove(id);
        self.found.retain(|entry| entry.info.id != *id);
    }

    /// Returns whether `kind` is that of shards or pollers, and those are not shown.
    pub(super) fn hides_kind(&self, kind: &str) -> bool {
        !self.shows_internal && kind.parse().is_ok_and(|kind| self.roles.of(&kind).is_some())
    }

    pub(super) fn set_entity_kinds(&mut self, kinds: BTreeSet<String>) {
        if kinds != self.entity_kinds {
            self.listed.retain(|_, entry| !entry.is_idle_entity(&kinds));
            self.entity_kinds = kinds;
        }
    }

    /// Returns the path that lists the idle entities whose id contains `search`, if there can be any.
    pub(super) fn idle_query(&self, search: &str) -> Option<String> {
        if search.is_empty() || self.entity_kinds.is_empty() {
            return None;
        }
        let kinds: Vec<_> = self.entity_kinds.iter().map(|kind| segment(kind)).collect();
        let kinds = kinds.join("&kind=");
        let search = segment(search);
        Some(format!("/v1/children?status=idle&limit={SEARCH_LIMIT}&search={search}&kind={kinds}"))
    }

    /// Takes the response to [`idle_query`](Self::idle_query). Returns whether it differs from the previous one.
    pub(super) fn set_found(&mut self, children: Vec<ChildInfo>) -> bool {
        let found = children.into_iter().map(Entry::new).collect();
        std::mem::replace(&mut self.found, found) != self.found
    }

    /// Returns the number of children on each member.
    pub(super) fn loads(&self) -> BTreeMap<&str, usize> {
        let mut loads = BTreeMap::new();
        for member in self.listed.values().filter_map(|entry| entry.info.member.as_ref()) {
            *loads.entry(member.as_str()).or_default() += 1;
        }
        loads
    }

    /// Returns the rows that replace the shards: one for each kind, and one for each unhealthy entity.
    fn sharded_entries(&self) -> Vec<Entry> {
        let kinds = ShardedItem::all(self.folded.values()).into_iter().map(Entry::of_sharded_kind);
        kinds.chain(self.folded.values().filter_map(unhealthy_entity).map(Entry::new)).collect()
    }

    /// Returns the children that match `search`, with failing ones first and idle entities last.
    fn matches<'a>(&'a self, sharded: &'a [Entry], search: &str) -> Vec<&'a Entry> {
        let search = search.to_lowercase();
        let is_found = |entry: &&Entry| {
            !search.is_empty()
                && !self.listed.contains_key(&entry.info.id)
                && sharded.iter().all(|other| other.info.id != entry.info.id)
        };
        let is_match = |entry: &&Entry| {
            entry.text.contains(&search)
                || self.notes.get(&entry.info.id).is_some_and(|note| note.contains(&search))
        };

        let all =
            sharded.iter().chain(self.listed.values()).chain(self.found.iter().filter(is_found));
        let mut matches: Vec<_> = all.filter(is_match).collect();
        // The sort is stable, so rows of equal rank stay ordered by id.
        matches.sort_by_key(|entry| entry.rank);
        matches
    }

    fn title(&self, sharded: &[Entry], search: &str, matches: usize) -> String {
        let problems = self.listed.values().chain(sharded).filter(|entry| entry.is_problem).count();
        let counts = if self.entity_kinds.is_empty() {
            format!("{matches} of {}", self.listed.len() + sharded.len())
        } else if search.is_empty() {
            format!("{matches} without idle entities")
        } else if self.found.len() < SEARCH_LIMIT {
            format!("{matches} found")
        } else {
            format!("{matches} found, with only the first {SEARCH_LIMIT} idle entities")
        };
        format!(" children: {counts}, problems: {problems} ")
    }

    /// Draws the matches from the row `top` on, and limits `top` to the last page.
    pub(super) fn draw(
        &mut self,
        frame: &mut Frame<'_>,
        area: Rect,
        search: &str,
        top: &mut usize,
    ) {
        let sharded = self.sharded_entries();
        let matches = self.matches(&sharded, search);
        let height = usize::from(area.height.saturating_sub(3));
        *top = (*top).min(matches.len().saturating_sub(height));
        let visible = matches.iter().skip(*top).take(height);
        let has_app_status = visible.clone().any(|entry| entry.info.app_status.is_some());

        let rows = visible.map(|Entry { info, sharded, .. }| match sharded {
            Some(columns) => cells(columns),
            None => cells(&display::child_with_note(info, self.notes.get(&info.id))),
        });
        let widths = [
            Constraint::Fill(3),
            Constraint::Fill(2),
            Constraint::Fill(1),
            Constraint::Fill(5),
            Constraint::Length(8),
        ];
        let block = Block::bordered().title(self.title(&sharded, search, matches.len()));
        frame.render_widget(
            Table::new(rows, widths).header(head(display::CHILD)).block(block),
            area,
        );
        self.shows_relative_times = has_app_status;
    }
}
