//! Describes a child's stored states, and plans an operator's choice between them (R9).

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{
    history::{self, Branch, Content, Decision, Delivery, Entry, Life, Target},
    id::{BootId, ChildId, Kind},
    membership::{Expect, Put},
    node::{
        Inspect,
        child::state::STATE_IS_MISSING,
        wire::{fork_key, state_key},
    },
    record::{Key, Record, Stamp},
    time::WallTime,
};

/// The stored state of a child, and the states that lost to it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChildState {
    /// The child's id.
    pub id: ChildId,
    /// The state that the next start inherits, if there is one.
    pub current: Option<StateVersion>,
    /// Whether the child has had a checkpoint that cannot be found.
    pub is_missing: bool,
    /// The losing states that are retained.
    pub forks: Vec<StateVersion>,
}

impl ChildState {
    /// Creates the value from its fields.
    #[doc(hidden)]
    pub const fn new(
        id: ChildId,
        current: Option<StateVersion>,
        is_missing: bool,
        forks: Vec<StateVersion>,
    ) -> Self {
        Self { id, current, is_missing, forks }
    }
}

/// One checkpoint or handover.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StateVersion {
    /// Eight hexadecimal digits that identify a fork in [`StateChoice::Fork`].
    pub name: String,
    /// The length of its history, which decides between forks.
    pub checkpoints: u64,
    /// When a fork was retained, in milliseconds since the Unix epoch.
    pub retained_at_ms: Option<u64>,
    /// The state as JSON.
    pub state: Box<RawValue>,
}

impl StateVersion {
    /// Creates the value from its fields.
    #[doc(hidden)]
    pub const fn new(
        name: String,
        checkpoints: u64,
        retained_at_ms: Option<u64>,
        state: Box<RawValue>,
    ) -> Self {
        Self { name, checkpoints, retained_at_ms, state }
    }
}

/// The state with which a child continues.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateChoice {
    /// The current state. This deletes the forks.
    Current,
    /// The fork with this [name](StateVersion::name). It replaces the current state, which becomes a fork, as in
    /// `Supervisor::set_state`.
    Fork(String),
    /// No state. This is possible only if the checkpoint is missing.
    Empty,
}

impl From<&str> for StateChoice {
    /// Parses `current`, `empty` or the name of a fork.
    fn from(text: &str) -> Self {
        match text.trim().to_ascii_lowercase().as_str() {
            "current" => Self::Current,
            "empty" => Self::Empty,
            name => Self::Fork(name.to_owned()),
        }
    }
}

/// What a member knows about a child whose states are about to be read.
#[derive(Debug, Clone)]
pub struct StateQuery {
    pub(super) id: ChildId,
    pub(super) kind: Kind,
    pub(super) life: Life,
    pub(super) boot: BootId,
    /// The sequence number of the newest entry that the child is known to have written.
    pub(super) announced: u64,
    /// The same for its latest idle mark.
    idle: Option<u64>,
    /// The highest rank of an operator's choice that this member has seen.
    pub(super) highest_decision: u32,
    /// Whether this member or the holder knows of a lost checkpoint. A rollback to an older entry leaves no marker.
    is_lost: bool,
    forks: Vec<Branch>,
    pub(super) deleted_forks: Vec<(Branch, Stamp)>,
}

/// The records that a [`StateQuery`] has found.
#[derive(Debug)]
pub struct FoundStates {
    pub(super) query: StateQuery,
    pub(super) stored: Option<Stamp>,
    pub(super) current: Option<Entry>,
    forks: Vec<(Record, Entry)>,
}

impl Inspect<'_> {
    /// Like [`state_query`](Self::state_query), but only for a child that would wait for a checkpoint that is lost.
    pub fn rollback_query(self, id: &ChildId) -> Option<StateQuery> {
        let child = self.node().children.get(id)?;
        let setting = self.node().config.on_missing_state(child.live_spec()?.0, self.has_store());
        // Only the members that run an entity know whether it waits.
        let may_wait = setting == crate::node::MissingState::Wait || self.may_be_entity(id);
        let query = self.state_query(id).filter(|_| may_wait)?;
        let sequence = child.state_head().map(|it| it.history.sequence().get());
        (query.is_lost || query.idle > sequence).then_some(query)
    }

    /// Returns the size of the child's stored state, or `None` if the child exists and this member knows no size for it.
    pub fn state_bytes(self, id: &ChildId) -> Option<usize> {
        let Some(child) = self.node().children.get(id) else { return Some(0) };
        Some(child.stored().stored_bytes()).filter(|bytes| *bytes > 0)
    }

    /// Returns `None` if the child does not exist or has ended.
    pub fn state_query(self, id: &ChildId) -> Option<StateQuery> {
        let child = self.node().children.get(id)?;
        let kind = child.live_spec()?.0.kind.clone();
        let is_lost = child.stored().replica().is_some_and(|it| it.is_lost(child.life(), &kind))
            || self
                .child(id)
                .and_then(|it| it.waits_for)
                .is_some_and(|reason| reason == STATE_IS_MISSING);

        // A member may be about to announce the lost checkpoint.
        let lost = child.stored().replica().and_then(|it| it.lost_sequence(child.life()));
        let announced = child.released_state().max(child.available_state()).max(lost);

        Some(StateQuery {
            id: id.clone(),
            kind,
            is_lost,
            life: child.life(),
            boot: self.node().boot,
            announced: announced.unwrap_or_default().get(),
            idle: child.activation().state.map(crate::id::StateSequence::get),
            highest_decision: child.stored().replica().map_or(0, |it| it.highest_decision),
            forks: self.node().forks.of(id).unresolved(child).map(|(_, it)| it.branch).collect(),
            deleted_forks: self.node().forks.of(id).deleted().collect(),
        })
    }
}

impl StateQuery {
    /// Returns the keys to read: that of the current state, and then those of the forks.
    pub fn keys(&self) -> Vec<Key> {
        let forks = self.forks.iter().map(|branch| fork_key(&self.id, *branch));
        std::iter::once(state_key(&self.id)).chain(forks).collect()
    }

    /// Decodes the records at [`keys`](Self::keys).
    pub fn found(self, records: Vec<Option<Record>>) -> FoundStates {
        let mut records = records.into_iter();
        let stored = records.next().flatten();
        let current = stored.as_ref().and_then(Entry::read);
        let current = current.filter(|it| !self.life.excludes(it.history.life));
        let forks = records.flatten().filter_map(|it| Some((Entry::read(&it)?, it)));
        let forks = forks.map(|(entry, record)| (record, entry)).collect();
        FoundStates { query: self, stored: stored.map(|it| it.stamp), current, forks }
    }
}

impl FoundStates {
    /// Describes the current state and the forks for an operator.
    pub fn describe(&self) -> ChildState {
        let forks = self.forks.iter().filter_map(|(record, entry)| {
            let retained_at_ms = Some(Delivery::written_at(record.stamp));
            Some(StateVersion { retained_at_ms, ..version_of(entry)? })
        });
        ChildState {
            id: self.query.id.clone(),
            current: self
                .current
                .as_ref()
                .filter(|it| it.kind == self.query.kind)
                .and_then(version_of),
            is_missing: self.is_missing(),
            forks: forks.collect(),
        }
    }

    fn is_missing(&self) -> bool {
        let content = self.current.as_ref().map(|it| it.content);
        content == Some(Content::Missing)
            || (self.is_behind() && !self.current.as_ref().is_some_and(Entry::has_state))
    }

    fn is_behind(&self) -> bool {
        let sequence = self.current.as_ref().map(|it| it.history.sequence().get());
        self.query.is_lost || self.query.idle > sequence
    }

    /// Returns the write that lets a waiting child continue from the stored checkpoint, if a newer one was lost.
    pub fn accept_rollback(&self) -> Option<Put> {
        let current =
            self.current.as_ref().filter(|entry| entry.has_state() && self.is_behind())?;
        let record = history::accept(current, self.query.boot, self.query.announced)?;
        Some(Put { key: state_key(&self.query.id), record, expect: Expect::Exactly(self.stored?) })
    }

    /// Returns the writes that keep the current state and delete the forks, in order.
    ///
    /// # Errors
    /// Returns the reason if that is not possible.
    pub fn keep_current(&self, now: WallTime) -> Result<Vec<Put>, String> {
        if self.is_missing() {
            return Err(
                "its checkpoint is missing; restore a snapshot, or choose a fork or `empty`"
                    .to_owned(),
            );
        }
        let deletions = self.forks.iter().map(|(record, entry)| self.deletion(record, entry, now));
        Ok(self.accept_rollback().into_iter().chain(deletions).collect())
    }

    /// Returns the writes that let a child whose checkpoint is missing start without state, in order.
    ///
    /// # Errors
    /// Returns the reason if that is not possible.
    pub fn start_empty(&self, now: WallTime) -> Result<Vec<Put>, String> {
        if !self.is_missing() {
            let reason = if self.is_behind() {
                "an older checkpoint remains; choose `current` to continue from it"
            } else {
                "its checkpoint is not missing; to replace its state, use `pogo state ID --set`"
            };
            return Err(reason.to_owned());
        }
        let decision = Decision {
            parent: None,
            content: Content::Empty,
            state: bytes::Bytes::new(),
            alarm: None,
            min_rank: 0,
        };
        self.apply(decision, now)
    }

    /// Returns the writes that retain the current state as a fork, and then replace it.
    pub(super) fn apply(&self, decision: Decision<'_>, now: WallTime) -> Result<Vec<Put>, String> {
        let StateQuery { id, kind, life, boot, announced, .. } = &self.query;
        let target = Target {
            kind: kind.clone(),
            life: *life,
            stored: self.stored,
            current: self.current.as_ref(),
            announced: *announced,
        };
        let record =
            decision.into_record(target, *boot).ok_or("the chosen state cannot be encoded")?;
        let expect = self.stored.map_or(Expect::Absent, Expect::Exactly);
        let replacement = Put { key: state_key(id), record, expect };
        Ok(self.retention(now).into_iter().chain([replacement]).collect())
    }

    /// Returns the write that retains the current state as a fork, if there is a state.
    fn retention(&self, now: WallTime) -> Option<Put> {
        let current = self.current.as_ref()?;
        let branch = current.history.branch;
        let mut record = Delivery::REPORTED.record(current, None, now)?;
        // The tombstone of an earlier fork of this branch would otherwise make the backend drop the write.
        if let Some((_, deleted)) = self.query.deleted_forks.iter().find(|(it, _)| *it == branch) {
            let hlc = &mut record.stamp.version.hlc;
            *hlc = deleted.version.hlc.saturating_add(1).max(*hlc);
        }
        Some(Put { key: fork_key(&self.query.id, branch), record, expect: Expect::Newer })
    }

    pub(super) fn deletion(&self, record: &Record, entry: &Entry, now: WallTime) -> Put {
        let key = fork_key(&self.query.id, entry.history.branch);
        Put { key, record: Delivery::deletion(record.stamp, now), expect: Expect::Newer }
    }

    pub(super) fn fork(&self, name: &str) -> Result<&(Record, Entry), String> {
        let branch = Branch::parse(name);
        let Some(fork) = self.forks.iter().find(|(_, it)| Some(it.history.branch) == branch) else {
            let names: Vec<_> =
                self.forks.iter().map(|(_, it)| it.history.branch.to_string()).collect();
            return Err(if names.is_empty() {
                "it has no forks".to_owned()
            } else {
                format!("it has no fork {name:?}; choose {} or `current`", names.join(", "))
            });
        };
        if fork.1.kind != self.query.kind {
            return Err(format!("the fork was written by the kind {:?}", fork.1.kind));
        }
        Ok(fork)
    }
}

fn version_of(entry: &Entry) -> Option<StateVersion> {
    let state = entry.state()?;
    // A custom driver may store state that is not JSON.
    let as_text = |_| serde_json::value::to_raw_value(&String::from_utf8_lossy(&state));
    Some(StateVersion {
        name: entry.history.branch.to_string(),
        checkpoints: entry.history.checkpoints(),
        retained_at_ms: None,
        state: serde_json::from_slice(&state).or_else(as_text).ok()?,
    })
}
