//! The events of `pogo demo --wallets`, with their JSON and text formats.

use std::{fmt, time::Duration};

use serde::Serialize;

use crate::lab::demo::event::{Millis, count};

/// An event about the wallets. A field that the default demo also has means the same here.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub(crate) enum WalletEvent {
    /// All wallets are open.
    Ready(Ready),
    /// A failover completed or timed out.
    Failover(Failover),
    /// The balances were added up.
    Audit(Audit),
    /// The final results.
    Summary(Summary),
}

/// The event emitted when all wallets are open.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Ready {
    pub(super) backend: String,
    pub(super) nodes: usize,
    pub(super) children: usize,
    /// The dashboard URL of one member, valid while that member is up.
    pub(super) dashboard: Option<String>,
    #[serde(flatten)]
    pub(super) audit: Audit,
}

/// The measurements of one failover.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Failover {
    pub(super) member: String,
    /// Number of wallets that the killed member was running.
    pub(super) children: usize,
    /// Time from the kill until all of those had answered a read, or `None` if any was lost or there were none.
    #[serde(rename = "all_running_ms")]
    pub(crate) all_running: Option<Millis>,
    /// Number of those wallets that did not answer in time.
    pub(super) lost: usize,
}

/// The result of adding up all balances, and the calls until then.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Audit {
    /// The sum of the opening balances.
    pub(super) expected_cents: u64,
    /// The sum of the balances, or `None` if the audit has failed.
    pub(super) total_cents: Option<u64>,
    /// Number of transfers that their receivers have stored, or `None` if the audit has failed.
    pub(super) transfers_received: Option<u64>,
    /// The reason why the audit has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) problem: Option<String>,
    #[serde(flatten)]
    pub(super) calls: Calls,
}

/// The counts of the client's transfers and balance reads. They exclude the reads of audits and failovers.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(super) struct Calls {
    #[serde(rename = "calls")]
    pub(super) ended: u64,
    /// Calls that returned an error other than a rejection.
    #[serde(rename = "calls_failed")]
    pub(super) failed: u64,
    /// Transfers that their senders have acknowledged.
    pub(super) transfers: u64,
    /// Transfers that would have overdrawn their senders.
    #[serde(rename = "transfers_rejected")]
    pub(super) rejected: u64,
    #[serde(rename = "longest_call_ms")]
    pub(super) longest: Millis,
    /// The error of the latest failed call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_error: Option<String>,
}

/// The final results of the demo.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Summary {
    #[serde(rename = "elapsed_ms")]
    pub(super) elapsed: Millis,
    pub(super) nodes: usize,
    pub(super) children: usize,
    pub(super) kills: usize,
    #[serde(rename = "failover_median_ms")]
    pub(super) failover_median: Option<Millis>,
    #[serde(rename = "failover_max_ms")]
    pub(super) failover_max: Option<Millis>,
    /// Number of audits that found another total than the expected one.
    pub(super) wrong_totals: usize,
    /// The last audit.
    #[serde(flatten)]
    pub(super) audit: Audit,
}

impl WalletEvent {
    /// Returns `false` if the event reports a lost wallet, or a total that is wrong or unknown.
    pub(crate) const fn is_good(&self) -> bool {
        match self {
            Self::Ready(Ready { audit, .. }) | Self::Audit(audit) => audit.is_exact(),
            Self::Failover(failover) => failover.lost == 0,
            Self::Summary(summary) => summary.is_clean(),
        }
    }
}

impl Summary {
    /// Returns `true` if the last audit has succeeded, and no audit has found a wrong total.
    pub(crate) const fn is_clean(&self) -> bool {
        self.audit.is_exact() && self.wrong_totals == 0
    }
}

impl Audit {
    pub(super) const fn is_exact(&self) -> bool {
        matches!(self.total_cents, Some(total) if total == self.expected_cents)
    }

    pub(super) fn total_text(&self) -> String {
        let expected = dollars(self.expected_cents);
        match self.total_cents {
            Some(total) if self.is_exact() => format!("total {}, as expected", dollars(total)),
            Some(total) => format!("total {}, but expected {expected}", dollars(total)),
            None => format!("total unknown ({})", self.problem.as_deref().unwrap_or_default()),
        }
    }
}

impl Calls {
    pub(super) fn transfers_text(&self) -> String {
        format!("{} transfer{}", self.transfers, if self.transfers == 1 { "" } else { "s" })
    }

    pub(super) fn failures_text(&self) -> String {
        format!("{} of {} calls failed", self.failed, self.ended)
    }
}

/// Formats cents as in `$1,234.05`.
pub(super) fn dollars(cents: u64) -> String {
    let mut text = format!("{}.{:02}", cents / 100, cents % 100);
    let digits = text.len() - ".00".len();
    for position in (1..digits).rev().skip(2).step_by(3) {
        text.insert(position, ',');
    }
    format!("${text}")
}

impl fmt::Display for WalletEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ready(ready) => ready.fmt(f),
            Self::Failover(failover) => failover.fmt(f),
            Self::Audit(audit) => write!(f, "audit: {audit}"),
            Self::Summary(summary) => summary.fmt(f),
        }
    }
}

impl fmt::Display for Ready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(dashboard) = &self.dashboard {
            write!(f, "dashboard at {dashboard} - ")?;
        }
        let members = count(self.nodes, "member", "members");
        let total = self.audit.total_text();
        write!(f, "ready: {} wallets on {members} using {}; {total}", self.children, self.backend)
    }
}

impl fmt::Display for Failover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let wallets = count(self.children, "wallet", "wallets");
        write!(f, "failover of {}: ", self.member)?;
        match self.all_running {
            Some(time) => write!(f, "{wallets} answering again in {time}"),
            None if self.children == 0 => f.write_str("it ran no wallet"),
            None => write!(f, "{} of {wallets} did not answer in time", self.lost),
        }
    }
}

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let calls = &self.calls;
        write!(f, "{}; {}, {}", self.total_text(), calls.transfers_text(), calls.failures_text())?;
        match &calls.last_error {
            Some(error) => write!(f, " (last error: {error})"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lasted = humantime::format_duration(Duration::from_secs(self.elapsed.0.as_secs()));
        let members = count(self.nodes, "member", "members");
        let kills = count(self.kills, "member killed", "members killed");
        write!(
            f,
            "{} wallets on {members} after {lasted}: {}; {kills}",
            self.children, self.audit
        )?;
        if let (Some(median), Some(max)) = (self.failover_median, self.failover_max) {
            write!(f, ", failover {median} (median) to {max} (longest)")?;
        }
        match self.wrong_totals {
            0 => Ok(()),
            wrong => write!(f, "; {} found a wrong total", count(wrong, "audit", "audits")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dollars_have_thousands_separators() {
        let texts = [5, 99_999, 100_000, 10_000_000, 123_456_789].map(dollars);
        assert_eq!(texts, ["$0.05", "$999.99", "$1,000.00", "$100,000.00", "$1,234,567.89"]);
    }
}
