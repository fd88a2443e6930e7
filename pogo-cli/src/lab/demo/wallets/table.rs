//! Lays out the wallets' part of the live table.

use std::time::Duration;

use super::event::{Audit, Calls, dollars};
use crate::lab::demo::{
    styled_line::{Line, Style},
    view::clock,
};

/// The wallets' values for one redraw.
#[derive(Debug)]
pub(crate) struct WalletsFrame {
    pub(super) busiest: Vec<Row>,
    pub(super) calls: Calls,
    /// The number of calls that wait for their reply.
    pub(super) open_calls: usize,
    pub(super) last_audit: Option<(Duration, Audit)>,
}

/// One wallet in the table.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) name: String,
    /// The member that runs the wallet, unless it is idle or failing over.
    pub(super) member: Option<String>,
    pub(super) calls: u64,
    /// The balance in the latest reply, in cents.
    pub(super) balance: Option<u64>,
}

impl WalletsFrame {
    /// Returns the table of the busiest wallets, and a line with the total.
    pub(crate) fn lines(&self) -> Vec<Line> {
        let head = format!(" {:<12} {:<12} {:>8} {:>12}", "WALLET", "MEMBER", "CALLS", "BALANCE");
        let mut lines = vec![Line::default().with(Style::Dim, head)];
        lines.extend(self.busiest.iter().map(Row::line));
        lines.extend([Line::default(), self.total_line()]);
        lines
    }

    /// Returns a line with the number of failed and waiting calls.
    pub(crate) fn calls_line(&self) -> Line {
        let style = if self.calls.failed == 0 { Style::Good } else { Style::Bad };
        Line::default()
            .with(style, format!(" {}", self.calls.failures_text()))
            .with(Style::Plain, format!(" · {} waiting", self.open_calls))
    }

    fn total_line(&self) -> Line {
        let Some((at, audit)) = &self.last_audit else {
            return Line::default().with(Style::Warning, " opening the wallets");
        };
        let style = if audit.is_exact() { Style::Good } else { Style::Bad };
        let transfers = self.calls.transfers_text();
        Line::default()
            .with(style, format!(" {}", audit.total_text()))
            .with(Style::Dim, format!(" · audited at {}", clock(*at)))
            .with(Style::Plain, format!(" · {transfers} · {} rejected", self.calls.rejected))
    }
}

impl Row {
    fn line(&self) -> Line {
        let member = self.member.as_deref().unwrap_or("-");
        let balance = self.balance.map_or_default(dollars);
        Line::default()
            .with(Style::Strong, format!(" {:<12} ", self.name))
            .with(Style::Plain, format!("{member:<12} {:>8} {balance:>12}", self.calls))
    }
}
