//! The tables of kinds with their handlers, and of the busiest entities.

use pogo_http::kinds::{BusyEntity, HandlerSummary, KindSummary, Kinds};
use ratatui::{
    Frame,
    layout::{Constraint, Layout, Rect},
    style::Style,
    text::Line,
    widgets::{Block, Cell, Row, Table},
};

use super::rows::{BOLD, FAILING};
use crate::{
    client::kinds::{idle_count, rate, time},
    text::{printable, printable_name},
};

const KIND_COLUMNS: [&str; 9] =
    ["KIND / HANDLER", "RUNNING", "IDLE", "UNHEALTHY", "REQ/S", "ERR/S", "REJ/S", "P50", "P99"];
const BUSIEST_COLUMNS: [&str; 4] = ["ID", "MEMBER", "REQ/S", "BUSY"];
/// The lines of a table's border and header.
const FRAME_LINES: usize = 3;
/// The width from which the two tables are side by side.
const WIDE: u16 = 120;
/// The number of busiest entities below the kinds, unless the tables fill the screen.
const FEW_BUSIEST: usize = 3;

/// The line of a kind or handler.
#[derive(Debug, PartialEq, Eq)]
struct KindLine {
    texts: [String; 9],
    /// Lines with a higher rank are omitted first. A kind has rank 0.
    rank: usize,
}

/// The formatted tables. They are equal if a redraw would not change the screen.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct KindTables {
    title: String,
    /// Empty if the cluster has no entities.
    lines: Vec<KindLine>,
    busiest: Vec<[String; 4]>,
}

impl KindTables {
    pub(super) fn new(summary: &Kinds) -> Self {
        if !summary.kinds.iter().any(|kind| kind.is_entity) {
            return Self::default();
        }

        let mut kinds: Vec<_> = summary.kinds.iter().collect();
        kinds.sort_by_key(|kind| !kind.is_entity);
        let mut busiest: Vec<_> = kinds.iter().flat_map(|kind| &kind.busiest).collect();
        busiest.sort_by(|a, b| b.busy.total_cmp(&a.busy));

        let scope = if summary.unreported.is_empty() {
            "whole cluster".to_owned()
        } else {
            format!("without the traffic of {}", printable(&summary.unreported.join(", ")))
        };
        Self {
            title: format!(
                " kinds: {}, last {} s, {scope} ",
                kinds.len(),
                summary.window_ms / 1000
            ),
            lines: kinds.into_iter().flat_map(lines_of).collect(),
            busiest: busiest.into_iter().map(busy_entity).collect(),
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Returns the height that the overview of the tables would need.
    pub(super) fn height(&self, width: u16) -> u16 {
        let lines = if self.is_empty() {
            0
        } else if width >= WIDE {
            self.lines.len().max(self.busiest.len().min(FEW_BUSIEST)) + FRAME_LINES
        } else {
            self.lines.len() + FRAME_LINES + self.busiest_height(FEW_BUSIEST)
        };
        u16::try_from(lines).unwrap_or(u16::MAX)
    }

    fn busiest_height(&self, limit: usize) -> usize {
        if self.busiest.is_empty() { 0 } else { self.busiest.len().min(limit) + FRAME_LINES }
    }

    /// Draws the tables. With `top`, they fill the screen and scroll. Otherwise the quietest handlers are omitted to fit.
    pub(super) fn draw(&self, frame: &mut Frame<'_>, area: Rect, top: Option<&mut usize>) {
        let limit = if top.is_some() { usize::from(area.height / 3) } else { FEW_BUSIEST };
        let below = u16::try_from(self.busiest_height(limit)).unwrap_or(0).min(area.height / 2);
        let [kinds, busiest] = if area.width >= WIDE && top.is_none() && !self.busiest.is_empty() {
            Layout::horizontal([Constraint::Min(80), Constraint::Percentage(36)]).areas(area)
        } else {
            Layout::vertical([Constraint::Fill(1), Constraint::Length(below)]).areas(area)
        };

        let height = usize::from(kinds.height).saturating_sub(FRAME_LINES);
        let mut block = Block::bordered().title(self.title.as_str());
        let lines: Vec<_> = if let Some(top) = top {
            *top = (*top).min(self.lines.len().saturating_sub(height));
            self.lines.iter().skip(*top).take(height).collect()
        } else {
            if self.lines.len() > height {
                block =
                    block.title_bottom(format!(" {} more: press Tab ", self.lines.len() - height));
            }
            self.most_important(height)
        };

        let widths = [7, 7, 9, 6, 6, 6, 7, 7].map(Constraint::Length);
        let table = Table::new(
            lines.into_iter().map(kind_row),
            [Constraint::Fill(1)].into_iter().chain(widths),
        );
        frame.render_widget(table.header(row(KIND_COLUMNS, 1).style(BOLD)).block(block), kinds);
        frame.render_widget(self.busiest_table(), busiest);
    }

    /// Returns `count` lines in their order: all kinds first, and then the busiest handlers of each.
    fn most_important(&self, count: usize) -> Vec<&KindLine> {
        let mut lines: Vec<_> = self.lines.iter().enumerate().collect();
        lines.sort_by_key(|(_, line)| line.rank);
        lines.truncate(count);
        lines.sort_by_key(|(index, _)| *index);
        lines.into_iter().map(|(_, line)| line).collect()
    }

    fn busiest_table(&self) -> Table<'_> {
        let rows = self.busiest.iter().map(|texts| row(texts.each_ref().map(String::as_str), 2));
        let widths = [
            Constraint::Fill(3),
            Constraint::Fill(1),
            Constraint::Length(6),
            Constraint::Length(5),
        ];
        Table::new(rows, widths)
            .header(row(BUSIEST_COLUMNS, 2).style(BOLD))
            .block(Block::bordered().title(" busiest entities "))
    }
}

/// Returns a row whose first `names` columns are aligned left, and the others right.
fn row<const N: usize>(texts: [&str; N], names: usize) -> Row<'_> {
    Row::new(texts.into_iter().enumerate().map(|(column, text)| {
        if column < names { Line::raw(text) } else { Line::raw(text).right_aligned() }
    }))
}

fn kind_row(line: &KindLine) -> Row<'_> {
    let cells = line.texts.iter().zip(KIND_COLUMNS).enumerate().map(|(column, (text, title))| {
        let is_bad = matches!(title, "UNHEALTHY" | "ERR/S") && text != "0" && text != "-";
        let content = Line::raw(text.as_str());
        let content = if column == 0 { content } else { content.right_aligned() };
        Cell::new(content).style(if is_bad { FAILING } else { Style::new() })
    });
    Row::new(cells).style(if line.rank == 0 { BOLD } else { Style::new() })
}

/// Returns the line of a kind, followed by those of its handlers.
fn lines_of(kind: &KindSummary) -> Vec<KindLine> {
    let total = |of: fn(&HandlerSummary) -> f64| {
        if kind.is_entity { rate(kind.handlers.iter().map(of).sum()) } else { String::new() }
    };
    let texts = [
        printable(&kind.kind),
        kind.running.to_string(),
        idle_count(kind),
        kind.unhealthy.to_string(),
        total(|handler| handler.per_second),
        total(|handler| handler.errors_per_second),
        total(|handler| handler.rejections_per_second),
        String::new(),
        String::new(),
    ];

    let handlers = kind.handlers.iter().map(|handler| {
        let busier =
            kind.handlers.iter().filter(|other| other.per_second > handler.per_second).count();
        let texts = [
            format!("  {}", printable(&handler.handler)),
            String::new(),
            String::new(),
            String::new(),
            rate(handler.per_second),
            rate(handler.errors_per_second),
            rate(handler.rejections_per_second),
            handler.p50_ms.map_or_default(time),
            handler.p99_ms.map_or_default(time),
        ];
        // A failing handler matters more than a busy one.
        KindLine { texts, rank: if handler.errors_per_second > 0.0 { 1 } else { busier + 2 } }
    });

    [KindLine { texts, rank: 0 }].into_iter().chain(handlers).collect()
}

fn busy_entity(entity: &BusyEntity) -> [String; 4] {
    [
        printable_name(&entity.id),
        printable(&entity.member),
        rate(entity.per_second),
        format!("{:.0}%", entity.busy * 100.0),
    ]
}
