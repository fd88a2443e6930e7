//! Rebuilds a member's view of the cluster from its events, as a supervisor does.
//!
//! Every event in every case is also checked against the invariants of the event stream.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use pogo_core::{
    id::{BootId, MemberId},
    membership::{
        DownReason, Event, Gone, Health, MemberInfo, MemberStatus, OwnedUpdate, ViewDiff,
    },
    record::{Key, Record},
};

use crate::ground_truth::{Fate, GroundTruth};

/// A member's view of the cluster, built from its events.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct Model {
    me: MemberId,
    pub(crate) members: BTreeMap<BootId, MemberInfo>,
    pub(crate) shared: BTreeMap<Key, Record>,
    pub(crate) owned: BTreeMap<BootId, BTreeMap<Key, Bytes>>,
    /// Each member's status history, without consecutive duplicates.
    pub(crate) statuses: BTreeMap<BootId, Vec<MemberStatus>>,
    pub(crate) downs: Vec<(MemberId, DownReason)>,
    pub(crate) freed: Vec<Key>,
    pub(crate) health: Vec<Health>,
    /// The `rolled_back` flag of each `Reset` received.
    pub(crate) resets: Vec<bool>,
    /// The number of completed snapshots.
    pub(crate) snapshots: usize,
    /// The total number of records in all snapshots.
    pub(crate) snapshot_entries: usize,
    /// The values received for each owned record, in order.
    pub(crate) history: BTreeMap<(BootId, Key), Vec<Bytes>>,
    pub(crate) evicted: bool,
    /// The value of the latest `ReadOnly` event.
    pub(crate) is_read_only: bool,
    /// Whether the event stream has ended.
    pub(crate) ended: bool,
    diff: ViewDiff,
    in_snapshot: bool,
    gone: BTreeMap<MemberId, DownReason>,
}

impl Model {
    pub(crate) fn new(me: MemberId) -> Self {
        Self {
            me,
            members: BTreeMap::new(),
            shared: BTreeMap::new(),
            owned: BTreeMap::new(),
            statuses: BTreeMap::new(),
            downs: Vec::new(),
            freed: Vec::new(),
            health: Vec::new(),
            resets: Vec::new(),
            snapshots: 0,
            snapshot_entries: 0,
            history: BTreeMap::new(),
            evicted: false,
            is_read_only: false,
            ended: false,
            diff: ViewDiff::default(),
            in_snapshot: false,
            gone: BTreeMap::new(),
        }
    }

    /// Whether a snapshot is complete and no other has begun.
    pub(crate) const fn is_synced(&self) -> bool {
        self.snapshots > 0 && !self.in_snapshot
    }

    /// Returns whether exactly this incarnation of the member is reported up.
    pub(crate) fn is_up(&self, id: &MemberId) -> bool {
        self.members.get(&id.boot).is_some_and(|info| info.id == *id)
    }

    /// Returns the reason of every `MemberDown` received for this incarnation.
    pub(crate) fn downs_of(&self, id: &MemberId) -> Vec<DownReason> {
        self.downs.iter().filter(|(down, _)| down == id).map(|(_, reason)| *reason).collect()
    }

    pub(crate) fn owned_value(&self, id: &MemberId, key: &Key) -> Option<&Bytes> {
        self.owned.get(&id.boot)?.get(key)
    }

    pub(crate) fn is_degraded(&self) -> bool {
        matches!(self.health.last(), Some(Health::Degraded { .. }))
    }

    /// Checks that `Lost` and `StrangerLost` occur only within the first snapshot.
    fn on_lost(&self, event: &Event, truth: &GroundTruth) {
        if !self.in_snapshot || self.snapshots > 0 {
            truth.violation(&self.me, &format!("{event:?} is outside the first snapshot"));
        }
    }

    /// Applies an event and records any invariant violations.
    pub(crate) fn take(&mut self, event: Event, truth: &GroundTruth) {
        if self.evicted {
            truth.violation(&self.me, &format!("{event:?} follows Evicted"));
        }
        if self.resets.is_empty() && !matches!(event, Event::Reset { .. } | Event::Health(_)) {
            truth.violation(&self.me, &format!("the feed starts with {event:?}, not with Reset"));
        }
        if self.in_snapshot {
            self.snapshot_entries += entries(&event);
        }
        let gone = self.diff.observe(&event);
        match event {
            Event::Reset { rolled_back } => {
                self.in_snapshot = true;
                self.resets.push(rolled_back);
            }
            Event::Synced => match gone {
                Some(gone) => self.on_synced(&gone, truth),
                None => truth.violation(&self.me, "Synced without Reset"),
            },
            Event::MemberUp(info) => self.on_up(info, truth),
            Event::MemberDown(id, reason) => self.on_down(id, reason, truth),
            Event::Shared(records) => {
                for (key, record) in records {
                    self.on_shared(key, record, truth);
                }
            }
            Event::SharedGone(keys) => keys.iter().for_each(|key| drop(self.shared.remove(key))),
            Event::Owned(id, updates) => self.on_owned(&id, updates, truth),
            Event::ClaimFree(keys) => self.freed.extend(keys),
            Event::Evicted => self.evicted = true,
            Event::Health(health) => self.health.push(health),
            Event::Lost(..) | Event::StrangerLost => self.on_lost(&event, truth),
            Event::ReadOnly(is_read_only) => self.is_read_only = is_read_only,
            Event::Full if !self.is_degraded() => {
                truth.violation(&self.me, "Full does not follow a degraded Health");
            }
            Event::Full | Event::Quorum(_) | Event::ProvedDead(_) => {}
            // The suite writes no valid state records, so it receives no summaries.
            other => {
                truth.violation(
                    &self.me,
                    &format!("an event that the suite does not know: {other:?}"),
                );
            }
        }
    }

    fn on_synced(&mut self, gone: &Gone, truth: &GroundTruth) {
        self.in_snapshot = false;
        self.snapshots += 1;
        let left_out: Vec<MemberId> = self
            .members
            .values()
            .filter(|info| gone.member(info.id.boot))
            .map(|info| info.id.clone())
            .collect();
        for id in left_out {
            if id.boot != self.me.boot && truth.fate(&id) == Fate::Unharmed && self.may_judge(truth)
            {
                let what = format!("a snapshot leaves out {id:?}, which is alive");
                truth.unexpected_end(&self.me, &id, &what);
            }
            self.remove(&id);
        }
        for (owner, records) in &mut self.owned {
            records.retain(|key, _| !gone.owned(*owner, key));
        }
        self.shared.retain(|key, _| !gone.shared(key));
    }

    fn on_up(&mut self, info: MemberInfo, truth: &GroundTruth) {
        let id = &info.id;
        if let Some(reason @ (DownReason::Left | DownReason::Replaced)) = self.gone.get(id) {
            truth.violation(&self.me, &format!("{id:?} is up again after it was {reason:?}"));
        }
        self.gone.remove(id);
        let known = self.members.get(&id.boot);
        if known.is_some_and(|known| known.id.incarnation > id.incarnation) {
            truth.violation(&self.me, &format!("{id:?} is up, an earlier incarnation than before"));
        }
        if known.is_some_and(|known| known.id != *id) {
            // A rejoin removes the previous session's owned records.
            self.owned.remove(&id.boot);
        }
        let statuses = self.statuses.entry(id.boot).or_default();
        if statuses.last() != Some(&info.status) {
            statuses.push(info.status);
        }
        self.members.insert(id.boot, info);
    }

    fn on_down(&mut self, id: MemberId, reason: DownReason, truth: &GroundTruth) {
        if self.gone.contains_key(&id) {
            truth.violation(&self.me, &format!("{id:?} is reported as down twice"));
        }
        let fate = truth.fate(&id);
        let is_true = match reason {
            DownReason::Left => fate == Fate::Left,
            DownReason::Failed => fate == Fate::Harmed || !self.may_judge(truth),
            DownReason::Replaced => fate == Fate::Harmed || fate == Fate::Replaced,
            _ => false,
        };
        if !is_true {
            let what = format!("{id:?} is reported as {reason:?}, and is {fate:?}");
            truth.unexpected_end(&self.me, &id, &what);
        }
        self.remove(&id);
        self.gone.insert(id.clone(), reason);
        self.downs.push((id, reason));
    }

    /// Returns whether this member's failure reports must be accurate. An isolated member may
    /// wrongly see others fail.
    fn may_judge(&self, truth: &GroundTruth) -> bool {
        truth.fate(&self.me) == Fate::Unharmed
    }

    fn remove(&mut self, id: &MemberId) {
        // Ignore the end of an old session if the member has already rejoined.
        if self.is_up(id) {
            self.members.remove(&id.boot);
            self.owned.remove(&id.boot);
        }
    }

    fn on_shared(&mut self, key: Key, record: Record, truth: &GroundTruth) {
        let known = self.shared.get(&key);
        if !self.in_snapshot && known.is_some_and(|known| known.stamp == record.stamp) {
            truth.violation(&self.me, &format!("the write of {key:?} is delivered twice"));
        }
        // A snapshot is authoritative, even if its record is older.
        if self.in_snapshot || known.is_none_or(|known| record.supersedes(known)) {
            self.shared.insert(key, record);
        }
    }

    fn on_owned(&mut self, id: &MemberId, updates: Vec<OwnedUpdate>, truth: &GroundTruth) {
        if id.boot == self.me.boot {
            truth.violation(&self.me, "a member received its own records");
            return;
        }
        if !self.is_up(id) {
            truth.violation(
                &self.me,
                &format!("received records of {id:?}, which is not reported as up"),
            );
            return;
        }
        let records = self.owned.entry(id.boot).or_default();
        for OwnedUpdate { key, value } in updates {
            match value {
                Some(value) => {
                    let history = self.history.entry((id.boot, key.clone())).or_default();
                    history.push(value.clone());
                    records.insert(key, value);
                }
                None => drop(records.remove(&key)),
            }
        }
    }

    /// Summarizes the view for failure messages.
    pub(crate) fn describe(&self) -> String {
        let up: BTreeSet<String> = self
            .members
            .values()
            .map(|info| format!("{}#{} {}", info.id.name, info.id.incarnation, info.status))
            .collect();
        let owned: usize = self.owned.values().map(BTreeMap::len).sum();
        format!(
            "{} knows: up {up:?}, down {:?}, {} shared, {owned} owned, resets {:?}, {} snapshots, \
             freed {:?}, health {:?}, evicted {}, ended {}",
            self.me.name,
            self.downs,
            self.shared.len(),
            self.resets,
            self.snapshots,
            self.freed,
            self.health.last(),
            self.evicted,
            self.ended,
        )
    }
}

fn entries(event: &Event) -> usize {
    if let Event::Shared(records) = event {
        records.len()
    } else if let Event::Owned(_, updates) = event {
        updates.len()
    } else {
        0
    }
}
