//! Logs member failures and rejoins, failed runs and quarantined children.
//!
//! Bursts of similar messages are summarized. A healthy cluster logs nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use pogo::{
    ChildId, ChildInfo, DownReason, Event, EventItem, Events, ExitReason, MemberName, MemberStatus,
    MemberView, RunId, Status, StopReason,
};
use tokio::time::{Instant, sleep_until};

use super::{event_filter::LogFilter, log::TARGET};

/// Maximum number of similar messages logged individually per [`WINDOW`].
const BURST: usize = 10;
/// The rate-limit window. Suppressed messages are summarized when it ends.
const WINDOW: Duration = Duration::from_secs(1);
/// Maximum number of failed members to remember. Members with generated names rarely rejoin.
const MAX_LOST: usize = 1000;
/// A quarantined child counts as recovered after running for this long.
const RECOVERED: Duration = Duration::from_secs(60);
/// Maximum length of a logged failure reason, in characters.
const MAX_REASON_CHARS: usize = 500;

/// Logs notable events until the supervisor stops.
pub(super) async fn follow(events: Events) {
    let mut events = events.through(LogFilter::default());
    let mut logger = EventLogger::default();
    loop {
        let due = logger.failures.due().into_iter().chain(logger.quarantines.due()).min();
        let item = tokio::select! {
            item = events.next() => item,
            () = until(due) => {
                logger.flush(false);
                continue;
            }
        };
        let Some(item) = item else { break };
        logger.note(&item);
    }
    logger.flush(true);
}

async fn until(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due).await,
        None => pending().await,
    }
}

#[derive(Debug)]
struct EventLogger {
    me: Option<MemberName>,
    /// Whether this member is on probation or forgotten.
    is_excluded: bool,
    /// The other live members.
    live: BTreeSet<MemberName>,
    /// Members that failed and have not rejoined.
    lost: BTreeSet<MemberName>,
    /// Runs that were asked to stop. The value is `true` if the stop is for a restart.
    stopping: BTreeMap<RunId, bool>,
    /// The child that was just stopped for a restart. If it enters backoff next, it was too slow to
    /// become ready, which is logged as a failure.
    restarted: Option<ChildId>,
    /// Local quarantined children, with the start time of their latest run.
    quarantined: BTreeMap<ChildId, Option<Instant>>,
    failures: RateLimitedLog,
    quarantines: RateLimitedLog,
}

impl Default for EventLogger {
    fn default() -> Self {
        Self {
            me: None,
            is_excluded: false,
            live: BTreeSet::new(),
            lost: BTreeSet::new(),
            stopping: BTreeMap::new(),
            restarted: None,
            quarantined: BTreeMap::new(),
            failures: RateLimitedLog::new("a run failed", "more runs failed"),
            quarantines: RateLimitedLog::new(
                "child quarantined after repeated failures; it will be retried less often",
                "more children quarantined after repeated failures; they will be retried less often",
            ),
        }
    }
}

impl EventLogger {
    fn note(&mut self, item: &EventItem) {
        if let EventItem::Event(event) = item {
            self.on_event(event);
        } else if let EventItem::Snapshot(snapshot) = item {
            let names = snapshot.members.iter().map(|member| &member.id.name);
            let names: BTreeSet<_> = names.collect();
            let missed = self.live.iter().filter(|name| !names.contains(name));
            for name in missed.cloned().collect::<Vec<_>>() {
                self.on_member_gone(&name, "no longer in the member list");
            }
            snapshot.members.iter().for_each(|member| self.on_member(member));
            // After a snapshot, the filter reports removals only for children that are still
            // quarantined, so other entries would leak.
            self.quarantined.retain(|id, _| {
                let index = snapshot.children.binary_search_by(|child| child.id.cmp(id));
                let child = index.ok().and_then(|index| snapshot.children.get(index));
                child.is_some_and(|child| matches!(child.status, Status::Quarantined { .. }))
            });
            snapshot.children.iter().for_each(|child| self.on_child(child));
        }
    }

    fn on_event(&mut self, event: &Event) {
        if let Event::Member(member) = event {
            self.on_member(member);
        } else if let Event::MemberGone { member, reason } = event {
            self.live.remove(&member.name);
            if *reason == DownReason::Replaced {
                let member = &member.name;
                tracing::warn!(target: TARGET, %member, "a member restarted after a failure");
            } else if *reason != DownReason::Left {
                self.on_member_gone(&member.name, "crashed or unreachable");
            }
        } else if let Event::Child(child) = event {
            self.on_child(child);
        } else if let Event::ChildGone { id } = event {
            self.quarantined.remove(id);
        } else if let Event::RunStarted { id, .. } = event {
            if let Some(begin) = self.quarantined.get_mut(id) {
                *begin = Some(Instant::now());
            }
        } else if let Event::RunStopping { run, reason, .. } = event {
            self.stopping.insert(*run, *reason == StopReason::Restarted);
        } else if let Event::RunExited { id, run, reason, .. } = event {
            self.on_exit(id, *run, reason);
        }
    }

    /// Warns once if this member receives no children although no operator has cordoned it.
    fn warn_if_excluded(&mut self, me: &MemberView) {
        if std::mem::replace(&mut self.is_excluded, me.forgotten || me.probation) {
            return;
        }
        if me.forgotten {
            tracing::warn!(target: TARGET, "this member was forgotten; `pogo uncordon` readmits it");
        } else if me.probation {
            tracing::warn!(target: TARGET, "this member crashed repeatedly; it receives no children until its probation ends");
        }
    }

    fn on_member(&mut self, member: &MemberView) {
        if member.is_me {
            self.warn_if_excluded(member);
        }
        let name = &member.id.name;
        if member.is_me {
            self.me = Some(name.clone());
            return;
        }
        self.live.insert(name.clone());
        if member.status == MemberStatus::Active && self.lost.remove(name) {
            tracing::info!(target: TARGET, member = %name, "a member is back");
        }
    }

    fn on_member_gone(&mut self, name: &MemberName, reason: &str) {
        self.live.remove(name);
        if self.lost.len() >= MAX_LOST {
            self.lost.pop_first();
        }
        if self.lost.insert(name.clone()) {
            tracing::warn!(target: TARGET, member = %name, reason, "a member failed");
        }
    }

    fn on_exit(&mut self, id: &ChildId, run: RunId, reason: &ExitReason) {
        let asked = self.stopping.remove(&run);
        let begin = self.quarantined.get(id).copied().flatten();
        if begin.is_some_and(|begin| begin.elapsed() > RECOVERED) {
            self.quarantined.remove(id);
        }
        self.restarted = (asked == Some(true)).then(|| id.clone());
        // An abort at the end of the grace period is not a failure.
        let is_ok =
            *reason == ExitReason::Normal || (*reason == ExitReason::Aborted && asked.is_some());
        if !is_ok {
            self.restarted = None;
            self.failures.log(id, &reason.to_string());
        }
    }

    fn on_child(&mut self, child: &ChildInfo) {
        let id = &child.id;
        if child.member != self.me {
            self.quarantined.remove(id);
            return;
        }
        let (Status::Backoff { last } | Status::Quarantined { last }) = &child.status else {
            return;
        };
        if self.restarted.as_ref() == Some(id) {
            self.restarted = None;
            self.failures.log(id, last);
        }
        let is_quarantined = matches!(child.status, Status::Quarantined { .. });
        if is_quarantined && !self.quarantined.contains_key(id) {
            self.quarantined.insert(id.clone(), None);
            self.quarantines.log(id, last);
        }
    }

    fn flush(&mut self, force: bool) {
        for log in [&mut self.failures, &mut self.quarantines] {
            if force || log.due().is_some_and(|due| due <= Instant::now()) {
                log.flush();
            }
        }
    }
}

/// A rate-limited warning. It logs the first occurrences in each window and summarizes the rest.
#[derive(Debug)]
struct RateLimitedLog {
    one: &'static str,
    more: &'static str,
    began: Option<Instant>,
    logged: usize,
    suppressed: usize,
    last: String,
}

impl RateLimitedLog {
    const fn new(one: &'static str, more: &'static str) -> Self {
        Self { one, more, began: None, logged: 0, suppressed: 0, last: String::new() }
    }

    fn log(&mut self, child: &ChildId, reason: &str) {
        if self.began.is_none_or(|began| began.elapsed() >= WINDOW) {
            self.flush();
            self.began = Some(Instant::now());
        }
        let reason: String = reason.chars().take(MAX_REASON_CHARS).collect();
        if self.logged < BURST {
            self.logged += 1;
            tracing::warn!(target: TARGET, %child, reason, "{}", self.one);
        } else {
            self.suppressed += 1;
            self.last = reason;
        }
    }

    /// Returns when the summary is due, if any messages were suppressed.
    fn due(&self) -> Option<Instant> {
        self.began.filter(|_| self.suppressed > 0).map(|began| began + WINDOW)
    }

    fn flush(&mut self) {
        if self.suppressed > 0 {
            tracing::warn!(target: TARGET, children = self.suppressed, reason = self.last, "{}", self.more);
        }
        *self = Self::new(self.one, self.more);
    }
}
