//! Wakes the rows that must run without a request: for an alarm, an outbox or their deletion (R46).
//!
//! A *pass* pages through the due rows of one kind and class. The next pass begins only after each of them has had its turn.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    num::NonZeroU16,
    time::Duration,
};

use pogo_core::{
    id::{ChildId, Kind},
    membership::{
        MembershipError,
        rows::{DueQuery, Expected, RowHead, RowRequest, RowResponse},
    },
    shard::{index_of, shard_id},
    time::{Now, Timestamp, WallTime},
};

use super::{
    Cause, Effect, Host, Lane, Timer, Wake,
    lane::BATCH_ROWS,
    messages::Response,
    row::{AT_ONCE, after, time_until},
    work::Work,
};

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// How often an empty backlog is read. Only a write that races a move of its shard adds a row without this host's knowledge.
const EMPTY_BACKLOG_INTERVAL: Duration = Duration::from_secs(30);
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

impl Pass {
    fn new(kind: &Kind, work: Work, horizon: WallTime) -> Self {
        let (first, until) = work.due_times(horizon);
        let before_all = ChildId::new(format!("{kind}/")).ok().filter(|_| first > AT_ONCE);
        Self { until, after: before_all.map(|id| (first, id)) }
    }
}

/// The due rows of one kind.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    queues: BTreeMap<Work, Queue>,
}

impl Schedule {
    fn queue(&mut self, work: Work) -> &mut Queue {
        self.queues.entry(work).or_default()
    }

    pub(super) fn add_shard(&mut self, of: NonZeroU16) {
        for work in Work::ALL {
            let queue = self.queue(work);
            queue.shards = Some(of);
            queue.has_new_shard = true;
        }
    }

    /// Makes the next pass of `work` begin soon, even if the previous one has found nothing.
    pub(super) fn expect_rows(&mut self, work: Work, now: Timestamp) {
        let queue = self.queue(work);
        queue.next_pass = queue.next_pass.min(now + SCAN_INTERVAL);
    }

    pub(super) fn note_ready(&mut self, id: &ChildId) {
        for queue in self.queues.values_mut() {
            queue.starting.remove(id);
        }
    }

    /// Returns the share of a woken row.
    pub(super) fn finish(&mut self, id: &ChildId) {
        for queue in self.queues.values_mut() {
            queue.starting.remove(id);
            queue.working.remove(id);
        }
    }

    /// Moves a woken row to the share of `work`, because only its load has revealed its class. Returns `false` if that
    /// share of the kind's `places` is in use.
    pub(super) fn join(&mut self, id: &ChildId, work: Work, places: usize) -> bool {
        let target = self.queue(work);
        if target.working.contains(id) {
            return true;
        }
        if target.working.len() >= work.share_of(places).max(1) {
            return false;
        }

        for queue in self.queues.values_mut() {
            queue.working.remove(id);
        }
        self.queue(work).working.insert(id.clone())
    }

    /// Returns how many of the kind's `places` the rows of `work` may take now.
    fn share_of(&self, work: Work, places: usize) -> usize {
        let others = self.queues.iter().filter(|(other, _)| **other != work);
        let taken = others.map(|(_, queue)| queue.working.len()).sum();
        places.saturating_sub(taken).min(work.share_of(places)).max(1)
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
            self.pass = Some(Pass::new(kind, work, until));

            // All kinds begin their passes together, so that they share one request.
            let fraction = Duration::from_nanos(now.mono.as_nanos() % 1_000_000_000);
            let interval =
                if work.backlog().is_some() { EMPTY_BACKLOG_INTERVAL } else { SCAN_INTERVAL };
            self.next_pass = now.mono.earlier_by(fraction) + interval;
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
        let mut next_check = Timestamp::MAX;
        for (name, kind) in self.kinds.iter_mut().filter(|(_, it)| !it.serving.is_empty()) {
            for (&work, queue) in &mut kind.schedule.queues {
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
                    next_check = next_check.min(next.unwrap_or(self.now.mono + SCAN_INTERVAL));
                }
            }
        }

        if next_check < Timestamp::MAX {
            self.timers.arm_by(Timer::Flush, next_check);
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
        let Some(schedule) = self.kinds.get_mut(kind).map(|it| &mut it.schedule) else { return };
        if !page.is_empty() {
            schedule.expect_rows(work, self.now.mono);
        }

        let queue = schedule.queue(work);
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

    /// Returns how many places the due rows of each kind may take.
    pub(super) fn places_per_kind(&self) -> usize {
        (self.config.max_running / 2 / self.kinds.len().max(1)).max(1)
    }

    pub(super) fn wake_due_rows(&mut self) {
        let mut per_kind = self.places_per_kind();
        if self.writes.queue.len() >= BATCH_ROWS {
            per_kind = per_kind.min(MIN_WORKING);
        }

        let mut wakes = Vec::new();
        for (name, kind) in &mut self.kinds {
            if kind.schedule.queues.values().all(|queue| queue.found.is_empty()) {
                continue;
            }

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
            && let timed = kind.schedule.queue(Work::Timed)
            && timed.pass.is_none()
            && timed.found.len() < PAGE.into()
            && timed.next_pass > self.now.mono
        {
            timed.found.insert((due, id.clone()));
        }
    }
}
