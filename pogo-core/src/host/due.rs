//! Wakes the rows that must run without a request: for an alarm, an outbox or their deletion (R46).
//!
//! A *pass* pages through the due rows of one kind. The next pass begins only after each of them has had its turn.

use std::{collections::BTreeSet, mem, num::NonZeroU16, time::Duration};

use super::{
    Cause, Effect, Host, Lane, Timer, Wake,
    lane::BATCH_ROWS,
    messages::Response,
    row::{AT_ONCE, after, time_until},
};
use crate::{
    id::{ChildId, Kind},
    membership::{
        MembershipError,
        rows::{DueQuery, Expected, RowHead, RowRequest, RowResponse},
    },
    shard::{index_of, shard_id},
    time::{Now, Timestamp, WallTime},
};

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// How long before its due time a row is found.
const LOOKAHEAD: Duration = Duration::from_secs(2);
const PAGE: u16 = 256;
/// The most woken rows of a kind whose runs are not ready. Calls wait behind them for the store and for the runtime.
const MAX_STARTING: usize = 64;
/// The number of rows of a kind that may be woken even while writes queue up.
const MIN_WORKING: usize = 16;

#[derive(Debug)]
struct Pass {
    until: WallTime,
    after: Option<(WallTime, ChildId)>,
}

/// Why a row is due. Each work has its own passes, so that a backlog of one does not delay the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    Outbox,
    /// An alarm, a deletion or a postponed run.
    Timed,
}

impl Work {
    const ALL: [Self; 2] = [Self::Outbox, Self::Timed];

    fn first_page(self, kind: &Kind, until: WallTime) -> Pass {
        match self {
            Self::Outbox => Pass { until: AT_ONCE, after: None },
            Self::Timed => {
                let earliest = after(AT_ONCE, Duration::from_millis(1));
                let before_all = ChildId::new(format!("{kind}/")).ok();
                Pass { until, after: before_all.map(|id| (earliest, id)) }
            }
        }
    }
}

/// The due rows of one kind.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    outboxes: Queue,
    timed: Queue,
}

impl Schedule {
    const fn queue(&mut self, work: Work) -> &mut Queue {
        match work {
            Work::Outbox => &mut self.outboxes,
            Work::Timed => &mut self.timed,
        }
    }

    pub(super) fn add_shard(&mut self, of: NonZeroU16) {
        for queue in [&mut self.outboxes, &mut self.timed] {
            queue.shards = Some(of);
            queue.has_new_shard = true;
        }
    }

    pub(super) fn note_ready(&mut self, id: &ChildId) {
        self.outboxes.starting.remove(id);
        self.timed.starting.remove(id);
    }

    /// Returns the share of a woken row.
    pub(super) fn finish(&mut self, id: &ChildId) {
        self.note_ready(id);
        self.outboxes.working.remove(id);
        self.timed.working.remove(id);
    }

    /// Divides the kind's `share`. Senders can be stuck for long, so they get at most half.
    fn share_of(&self, work: Work, share: usize) -> usize {
        let part = match work {
            Work::Outbox => share.saturating_sub(self.timed.working.len()).min(share / 2),
            Work::Timed => share.saturating_sub(self.outboxes.working.len()),
        };
        part.max(1)
    }
}

/// The rows of one kind that are due for one work.
#[derive(Debug, Default)]
struct Queue {
    shards: Option<NonZeroU16>,
    pass: Option<Pass>,
    next_pass: Timestamp,
    has_new_shard: bool,
    /// The rows that have been found and not woken.
    found: BTreeSet<(WallTime, ChildId)>,
    /// The woken rows that are still due.
    working: BTreeSet<ChildId>,
    /// Those of them whose runs are not ready.
    starting: BTreeSet<ChildId>,
}

impl Queue {
    fn next_due(&self) -> Option<WallTime> {
        self.found.first().map(|(due, _)| *due)
    }

    /// Returns the pass whose next page is needed now.
    fn next_page(&mut self, kind: &Kind, work: Work, now: Now) -> Option<&Pass> {
        let has_backlog = self.next_due().is_some_and(|it| it <= now.wall);
        // A pass may wait for later rows, but not for long if the clock has been set back.
        let until = after(now.wall, LOOKAHEAD);
        let is_over = self.pass.as_ref().is_none_or(|it| it.until > until);

        if mem::take(&mut self.has_new_shard)
            || (is_over && !has_backlog && self.next_pass <= now.mono)
        {
            self.found.clear();
            self.pass = Some(work.first_page(kind, until));

            // All kinds begin their passes together, so that they share one request.
            let fraction = Duration::from_nanos(now.mono.as_nanos() % 1_000_000_000);
            self.next_pass = now.mono.earlier_by(fraction) + SCAN_INTERVAL;
        }
        self.pass.as_ref().filter(|_| self.found.len() < PAGE.into())
    }

    /// Removes the next row that is due, if fewer than `places` are working.
    fn pop(&mut self, now: WallTime, places: usize) -> Option<(ChildId, u16)> {
        let has_place = self.working.len() < places && self.starting.len() < MAX_STARTING;
        self.next_due().filter(|it| *it <= now && has_place)?;

        let (_, id) = self.found.pop_first()?;
        let shard = index_of(id.as_str().split_once('/')?.1, self.shards?);
        Some((id, shard))
    }
}

impl Host {
    pub(super) fn send_scans(&mut self) {
        if !self.scanning.is_empty() {
            return;
        }
        if self.now.mono < self.next_scan {
            self.timers.arm_by(Timer::Flush, self.next_scan);
            return;
        }

        let mut queries = Vec::new();
        for (name, kind) in self.kinds.iter_mut().filter(|(_, it)| !it.serving.is_empty()) {
            for work in Work::ALL {
                let queue = kind.schedule.queue(work);
                if let Some(Pass { until, after }) = queue.next_page(name, work, self.now) {
                    self.scanning.push((name.clone(), work));
                    queries.push(DueQuery {
                        kind: name.clone(),
                        shards: kind.serving.keys().copied().collect(),
                        until: *until,
                        after: after.clone(),
                        limit: PAGE.into(),
                    });
                } else {
                    let next = Some(queue.next_pass).filter(|it| *it > self.now.mono);
                    self.timers.arm_by(Timer::Flush, next.unwrap_or(self.now.mono + SCAN_INTERVAL));
                }
            }
        }

        if !queries.is_empty() {
            self.emit(Effect::Store(Lane::Due, RowRequest::Due(queries)));
        }
    }

    /// After an error, the passes continue where they were.
    pub(super) fn on_scanned(&mut self, response: Response) {
        let sent = mem::take(&mut self.scanning);
        if let Ok(RowResponse::Due(pages)) = response {
            for ((kind, work), page) in sent.into_iter().zip(pages) {
                self.on_page(&kind, work, page);
            }
            return;
        }

        self.next_scan = self.now.mono + SCAN_INTERVAL;
        // The shards stop with their session.
        if let Err(error) = response
            && !matches!(error, MembershipError::SessionEnded)
            && let Some((name, _)) = sent.first()
            && let Some(index) = self.kinds.get(name).and_then(|it| it.serving.keys().next())
            && let Ok(shard) = shard_id(name.as_str(), *index)
        {
            self.emit(Effect::ScanFailed(shard, error.to_string()));
        }
    }

    fn on_page(&mut self, kind: &Kind, work: Work, page: Vec<RowHead>) {
        let Some(queue) = self.kinds.get_mut(kind).map(|it| it.schedule.queue(work)) else {
            return;
        };
        let key = |row: &RowHead| Some((row.status.due?, row.id.clone()));

        let after = page.last().filter(|_| page.len() >= PAGE.into()).and_then(key);
        queue.pass = queue.pass.take().filter(|_| after.is_some()).map(|it| Pass { after, ..it });

        let (running, stored): (Vec<_>, Vec<_>) =
            page.into_iter().partition(|it| self.slots.contains_key(&it.id));
        queue.found.extend(stored.iter().filter_map(key));

        for RowHead { id, tag, .. } in running {
            if self.slots.get(&id).is_some_and(|it| it.row.expected == Expected::Tag(tag)) {
                // The wall clock may have been set forward since the timer was armed.
                self.arm_alarm(&id);
            } else {
                // Either another run has written the row, or this one has done so during the scan.
                self.verify(&id);
            }
        }
    }

    pub(super) fn wake_due_rows(&mut self) {
        let mut per_kind = (self.config.max_running / 2 / self.kinds.len().max(1)).max(1);
        if self.writes.queue.len() >= BATCH_ROWS {
            per_kind = per_kind.min(MIN_WORKING);
        }

        let mut wakes = Vec::new();
        for (name, kind) in &mut self.kinds {
            for work in Work::ALL {
                let places = kind.schedule.share_of(work, per_kind);
                let queue = kind.schedule.queue(work);
                while let Some((id, shard)) = queue.pop(self.now.wall, places) {
                    let is_needed =
                        kind.serving.contains_key(&shard) && !self.slots.contains_key(&id);
                    if is_needed && queue.working.insert(id.clone()) {
                        queue.starting.insert(id.clone());
                        wakes.push(Wake { id, kind: name.clone(), shard, cause: Cause::Due });
                    }
                }

                if let Some(due) = queue.next_due().filter(|it| *it > self.now.wall) {
                    self.timers
                        .arm_by(Timer::Flush, self.now.mono + time_until(due, self.now.wall));
                }
            }
        }

        for wake in wakes {
            self.on_wake(wake);
        }
    }

    /// Returns the share of an entity whose commit has completed the work that was due.
    pub(super) fn note_progress(&mut self, id: &ChildId) {
        if let Some(slot) = self.slots.get(id).filter(|it| !it.row.is_due(self.now.wall))
            && let Some(kind) = self.kinds.get_mut(&slot.kind)
        {
            kind.schedule.finish(id);
        }
    }

    /// Keeps the imminent alarm of a run that has exited, because the latest scan has left it to that run.
    pub(super) fn remember_alarm(&mut self, id: &ChildId) {
        let imminent = self.now.wall..after(self.now.wall, LOOKAHEAD);
        if let Some(slot) = self.slots.get(id)
            && let Some(due) = slot.row.status.due.filter(|it| imminent.contains(it))
            && let Some(kind) = self.kinds.get_mut(&slot.kind)
            && kind.schedule.timed.pass.is_none()
            && kind.schedule.timed.found.len() < PAGE.into()
            && kind.schedule.timed.next_pass > self.now.mono
        {
            kind.schedule.timed.found.insert((due, id.clone()));
        }
    }
}
