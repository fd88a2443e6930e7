//! The state of the screen, and its layout.

use std::{collections::BTreeMap, mem::replace};

use pogo::{ChildId, ChildInfo, cluster::MemberView};
use pogo_http::folding::Roles;
use ratatui::{
    Frame,
    crossterm::event::{KeyCode, KeyEvent, KeyModifiers},
    layout::{Constraint, Layout},
    widgets::{Block, Paragraph, Table},
};
use serde::Deserialize;
use serde_json::Value;

use super::{
    children::Children,
    kinds::KindTables,
    polls::Update,
    rows::{cells, head},
};
use crate::{client::display, text::printable};

const HELP: &str = "type to search, Up/Down to scroll, Esc to clear, q to quit";
const PAGE_ROWS: usize = 20;
/// The height that the kinds leave to the table of children.
const MIN_CHILDREN_HEIGHT: u16 = 7;

/// The displayed cluster state, search text and scroll position.
#[derive(Debug, Default)]
pub(super) struct View {
    members: BTreeMap<String, MemberView>,
    children: Children,
    kinds: KindTables,
    /// Why the latest request for the kinds failed.
    kinds_error: Option<String>,
    /// Why the latest search for idle entities failed.
    search_error: Option<String>,
    search: String,
    /// Index of the first visible row.
    top: usize,
    /// Whether the kinds fill the screen.
    shows_only_kinds: bool,
    is_live: bool,
}

#[derive(Debug, Deserialize)]
struct Snapshot {
    members: Vec<MemberView>,
    children: Vec<ChildInfo>,
}

impl View {
    pub(super) fn new(shows_internal: bool) -> Self {
        let mut view = Self::default();
        view.children.shows_internal = shows_internal;
        view
    }

    /// Applies one JSON event from the agent. Returns whether the screen may have changed.
    pub(super) fn take(&mut self, event: &str) -> bool {
        serde_json::from_str(event).ok().and_then(|event| self.take_value(event)).is_some()
    }

    fn take_value(&mut self, event: Value) -> Option<()> {
        match event.get("event")?.as_str()? {
            "snapshot" => {
                let all: Snapshot = serde_json::from_value(event).ok()?;
                self.children.roles = Roles::new(&all.members);
                let by_name = |member: MemberView| (member.id.name.to_string(), member);
                self.members = all.members.into_iter().map(by_name).collect();
                self.children.replace(all.children);
                self.is_live = true;
            }
            "child" => self.children.put(serde_json::from_value(event).ok()?),
            "member" => {
                let member: MemberView = serde_json::from_value(event).ok()?;
                self.children.roles.add_member(&member);
                self.members.insert(member.id.name.to_string(), member);
            }
            "child-gone" => self.children.remove(&ChildId::deserialize(event.get("id")?).ok()?),
            "member-gone" => drop(self.members.remove(event.pointer("/member/name")?.as_str()?)),
            _ => return None,
        }
        Some(())
    }

    /// Applies the result of a periodic request. Returns whether the screen may have changed.
    pub(super) fn apply(&mut self, update: Update) -> bool {
        match update {
            Update::Kinds(Ok(mut summary)) => {
                summary.kinds.retain(|kind| !self.children.hides_kind(&kind.kind));
                let entities = summary.kinds.iter().filter(|kind| kind.is_entity);
                self.children
                    .set_entity_kinds(entities.map(|entity| entity.kind.clone()).collect());
                let has_changed = replace(&mut self.kinds, KindTables::new(&summary)) != self.kinds;
                self.kinds_error.take().is_some() || has_changed
            }
            Update::Kinds(Err(error)) => self.kinds_error.replace(error) != self.kinds_error,
            Update::Notes(notes) => replace(&mut self.children.notes, notes) != self.children.notes,
            Update::Found(Ok(children)) => {
                let has_changed = self.children.set_found(children);
                self.search_error.take().is_some() || has_changed
            }
            Update::Found(Err(error)) => self.search_error.replace(error) != self.search_error,
        }
    }

    /// Handles a key press. Returns `true` if the user wants to quit.
    #[expect(clippy::wildcard_enum_match_arm, reason = "other keys are ignored")]
    pub(super) fn press(&mut self, key: KeyEvent) -> bool {
        let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Char('c') if is_control => return true,
            KeyCode::Char('q') if self.search.is_empty() => return true,
            KeyCode::Char(c) => {
                self.search.push(c);
                self.shows_only_kinds = false;
                self.top = 0;
            }
            KeyCode::Tab if !self.kinds.is_empty() => {
                self.shows_only_kinds = !self.shows_only_kinds;
                self.top = 0;
            }
            KeyCode::Backspace => drop(self.search.pop()),
            KeyCode::Esc => self.search.clear(),
            KeyCode::Down => self.top += 1,
            KeyCode::Up => self.top = self.top.saturating_sub(1),
            KeyCode::PageDown => self.top += PAGE_ROWS,
            KeyCode::PageUp => self.top = self.top.saturating_sub(PAGE_ROWS),
            KeyCode::Home => self.top = 0,
            _ => {}
        }
        false
    }

    /// Returns the path that finds the idle entities for the current search, if any are needed.
    pub(super) fn idle_query(&self) -> Option<String> {
        self.children.idle_query(&self.search)
    }

    /// Returns whether the screen can become outdated without any change in the cluster.
    pub(super) const fn shows_relative_times(&self) -> bool {
        self.children.shows_relative_times
    }

    pub(super) fn draw(&mut self, frame: &mut Frame<'_>) {
        let [area, bottom] =
            Layout::vertical([Constraint::Fill(1), Constraint::Length(1)]).areas(frame.area());
        frame.render_widget(Paragraph::new(printable(&self.status_line())), bottom);
        if self.shows_only_kinds && !self.kinds.is_empty() {
            return self.kinds.draw(frame, area, Some(&mut self.top));
        }

        let most_members = if self.kinds.is_empty() { 8 } else { (area.height / 7).clamp(1, 8) };
        let members = u16::try_from(self.members.len()).unwrap_or(u16::MAX).min(most_members) + 3;
        // A search gives the whole height to its results.
        let room = area.height.saturating_sub(members + MIN_CHILDREN_HEIGHT);
        let kinds =
            if self.search.is_empty() { self.kinds.height(area.width).min(room) } else { 0 };
        let heights = [Constraint::Length(kinds), Constraint::Length(members), Constraint::Min(3)];
        let [kinds, members, children] = Layout::vertical(heights).areas(area);

        self.kinds.draw(frame, kinds, None);
        frame.render_widget(self.members_table(), members);
        self.children.draw(frame, children, &self.search, &mut self.top);
    }

    fn status_line(&self) -> String {
        let state = if self.is_live { "" } else { "waiting for the agent; " };
        let search = &self.search;
        match (search.is_empty(), &self.kinds_error, &self.search_error) {
            (false, _, Some(error)) => {
                format!("search: {search} (cannot search idle entities: {error})")
            }
            (false, _, None) => format!("{state}search: {search}"),
            (true, Some(error), _) => format!("cannot update the kinds: {error}"),
            (true, None, _) if self.kinds.is_empty() => format!("{state}{HELP}"),
            (true, None, _) if self.shows_only_kinds => format!("{state}{HELP}, Tab to go back"),
            (true, None, _) => format!("{state}{HELP}, Tab for all kinds"),
        }
    }

    fn members_table(&self) -> Table<'static> {
        let loads = self.children.loads();
        let rows = self.members.iter().map(|(name, member)| {
            let count = loads.get(name.as_str()).copied().unwrap_or_default();
            let labels: Vec<_> =
                member.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
            cells(&[
                name.clone(),
                display::member_status(member),
                count.to_string(),
                display::member_version(member),
                labels.join(","),
            ])
        });

        let title = format!(" members: {} ", self.members.len());
        Table::new(rows, [Constraint::Fill(1); 5])
            .header(head(["MEMBER", "STATUS", "CHILDREN", "VERSION", "LABELS"]))
            .block(Block::bordered().title(title))
    }
}
