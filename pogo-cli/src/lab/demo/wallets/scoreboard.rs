//! Collects the results of calls and audits for the events and the live table.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use super::{
    event::{Audit, Calls},
    names::{KIND, name},
    table::{Row, WalletsFrame},
};
use crate::lab::demo::{event::Millis, view::Frame};

/// The number of wallets in the table.
const ROWS: usize = 5;

/// The result of one call. A balance is that of the called wallet, in cents.
#[derive(Debug)]
pub(super) enum Outcome {
    Read {
        balance: u64,
    },
    Transferred {
        balance: u64,
    },
    /// The wallet has rejected a transfer, because its balance is too low.
    Rejected,
    Failed(String),
}

/// The measurements so far. Clones share the same data.
#[derive(Debug, Clone)]
pub(crate) struct Scoreboard(Arc<Mutex<Scores>>);

#[derive(Debug, Default)]
struct Scores {
    calls: Calls,
    open_calls: usize,
    /// One element for each wallet, in the order of their names.
    activity: Vec<Activity>,
    /// The member of each running wallet, by id.
    members: BTreeMap<String, String>,
    last_audit: Option<(Duration, Audit)>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Activity {
    calls: u64,
    /// The balance in the latest reply.
    balance: Option<u64>,
}

impl Scoreboard {
    /// Creates an empty scoreboard for this many wallets.
    pub(crate) fn new(wallets: usize) -> Self {
        let scores = Scores { activity: vec![Activity::default(); wallets], ..Scores::default() };
        Self(Arc::new(Mutex::new(scores)))
    }

    pub(super) fn begin_call(&self) {
        self.scores().open_calls += 1;
    }

    /// Records the end of a call to the wallet with this index.
    pub(super) fn end_call(&self, index: usize, took: Duration, outcome: Outcome) {
        let mut scores = self.scores();
        scores.open_calls -= 1;
        let calls = &mut scores.calls;
        calls.ended += 1;
        calls.longest = calls.longest.max(Millis(took));
        let balance = match outcome {
            Outcome::Read { balance } => Some(balance),
            Outcome::Transferred { balance } => {
                calls.transfers += 1;
                Some(balance)
            }
            Outcome::Rejected => {
                calls.rejected += 1;
                None
            }
            Outcome::Failed(error) => {
                calls.failed += 1;
                calls.last_error = Some(error);
                None
            }
        };
        if let Some(activity) = scores.activity.get_mut(index) {
            activity.calls += 1;
            activity.balance = balance.or(activity.balance);
        }
    }

    /// Replaces the running wallets, which are given as pairs of an id and a member.
    pub(super) fn record_running(&self, running: Vec<(String, String)>) {
        self.scores().members = running.into_iter().collect();
    }

    pub(super) fn record_audit(&self, at: Duration, audit: Audit) {
        self.scores().last_audit = Some((at, audit));
    }

    pub(super) fn calls(&self) -> Calls {
        self.scores().calls.clone()
    }

    /// Samples the values for a redraw at the time `at`.
    pub(crate) fn frame(&self, at: Duration) -> Frame {
        let scores = self.scores();
        let mut by_member: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (id, member) in &scores.members {
            by_member.entry(member.clone()).or_default().insert(id.clone());
        }
        let wallets = WalletsFrame {
            busiest: scores.busiest(),
            calls: scores.calls.clone(),
            open_calls: scores.open_calls,
            last_audit: scores.last_audit.clone(),
        };
        Frame {
            at,
            children: scores.activity.len(),
            by_member,
            duplicates: 0,
            services: None,
            wallets: Some(wallets),
        }
    }

    fn scores(&self) -> MutexGuard<'_, Scores> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Scores {
    fn busiest(&self) -> Vec<Row> {
        let mut all: Vec<_> = self.activity.iter().enumerate().collect();
        all.sort_by_key(|(_, activity)| Reverse(activity.calls));
        let row = |(index, activity): (usize, &Activity)| {
            let name = name(index);
            let member = self.members.get(&format!("{KIND}/{name}")).cloned();
            Row { name, member, calls: activity.calls, balance: activity.balance }
        };
        all.into_iter().take(ROWS).map(row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::demo::view::View;

    #[test]
    fn table_shows_the_measured_calls_and_a_wrong_total() {
        let scoreboard = Scoreboard::new(10);
        let outcomes = [
            Outcome::Transferred { balance: 123_405 },
            Outcome::Rejected,
            Outcome::Failed("timed out".to_owned()),
        ];
        for outcome in outcomes {
            scoreboard.begin_call();
            scoreboard.end_call(5, Duration::from_millis(40), outcome);
        }
        scoreboard.begin_call();
        scoreboard.record_running(vec![("wallet/ada".to_owned(), "pogo-1".to_owned())]);
        let audit = Audit {
            expected_cents: 100_000_000,
            total_cents: Some(99_999_999),
            transfers_received: Some(1),
            problem: None,
            calls: scoreboard.calls(),
        };
        scoreboard.record_audit(Duration::from_secs(61), audit);
        let view = View::new(String::new(), ["pogo-1".to_owned()]);
        let lines = view.lines(&scoreboard.frame(Duration::ZERO), 50);
        let text: Vec<_> = lines.iter().map(|line| line.render(200, false)).collect();
        let text = text.join(" ").split_whitespace().collect::<Vec<_>>().join(" ");
        for words in [
            "pogo-1 starting 1",
            "BALANCE ada pogo-1 3 $1,234.05",
            "total $999,999.99, but expected $1,000,000.00 · audited at 01:01",
            "1 transfer · 1 rejected",
            "1 of 3 calls failed · 1 waiting · 0 killed",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
    }
}
