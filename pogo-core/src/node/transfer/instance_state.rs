//! The application state that the local instance passes to each of its attempts.
//!
//! | State | `load` | `checkpoint` | `consume` | `outdate` |
//! |---|---|---|---|---|
//! | `Empty` | whatever was read | `Checkpoint` | `Empty` | `Outdated` |
//! | `Handover` | whatever was read | `Checkpoint` | `Empty` | `Outdated` |
//! | `Checkpoint` | whatever was read | `Checkpoint` | `Checkpoint` | `Outdated` |
//! | `Outdated` | whatever was read | `Outdated` | `Outdated` | `Outdated` |
//!
//! If `load` does not find state that was announced, that state is *missing* until `consume`.
//! An older handover is rejected meanwhile, and the loss is reported once.

use bytes::Bytes;

use crate::{
    id::StateSequence,
    node::{StateUsage, wire::StateRecord},
    record::Version,
};

/// The application state of one instance, across its attempts on this member.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct InstanceState {
    value: Value,
    /// Sequence number of state that was announced but has not been read.
    missing: Option<StateSequence>,
    has_unreported_loss: bool,
    /// Whether an attempt has become ready and so taken over its inherited state.
    has_consumed: bool,
    /// Logical clock for this instance's writes. It starts at the launch time, in milliseconds.
    clock: u64,
    /// Allocated on first use, because most children are stateless.
    progress: Option<Box<Progress>>,
}

/// What an instance has read from and written to the backend.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    /// Clock value of the record that the instance inherited.
    inherited_at: Option<u64>,
    /// The highest sequence number of this instance's state that is known to be stored.
    acknowledged: StateSequence,
    has_written: bool,
    /// Whether a checkpoint has arrived since the last read completed.
    read_overtaken: bool,
    /// Clock value of the last record that a read returned after it had been replaced.
    rejected_read: Option<u64>,
    /// The number of the run's latest checkpoint request, until it is answered.
    pending_request: Option<u64>,
    /// The run's latest report, other than [`StateUsage::Merges`].
    usage: Option<StateUsage>,
    merges: bool,
}

#[derive(Debug, Clone, Default)]
enum Value {
    #[default]
    Empty,
    /// Offered to every attempt until one consumes it.
    Handover(Box<(StateSequence, Bytes)>),
    /// Offered to every attempt until newer state replaces it.
    Checkpoint(Box<(StateSequence, Bytes)>),
    /// Another instance has stored newer state. This one may not write until it has read that.
    Outdated,
}

impl InstanceState {
    /// Creates the state of a new instance, given the sequence number that its predecessor announced.
    pub(in crate::node) fn expecting(announced: Option<StateSequence>) -> Self {
        Self { missing: announced, ..Self::default() }
    }

    /// Returns the state that the next attempt inherits, and its sequence number.
    pub(in crate::node) fn latest(&self) -> Option<&(StateSequence, Bytes)> {
        match &self.value {
            Value::Empty | Value::Outdated => None,
            Value::Handover(state) | Value::Checkpoint(state) => Some(state),
        }
    }

    pub(in crate::node) const fn missing(&self) -> Option<StateSequence> {
        self.missing
    }

    pub(super) const fn has_checkpoint(&self) -> bool {
        matches!(self.value, Value::Checkpoint(_))
    }

    /// Returns whether the child's state exists only in the memory of its run.
    pub(super) const fn is_volatile(&self) -> bool {
        self.has_consumed && !self.has_checkpoint()
    }

    /// Returns whether the next attempt should inherit the stored state with this sequence number.
    pub(super) fn lacks(&self, lineage: StateSequence) -> bool {
        let latest = self.latest().map(|(lineage, _)| *lineage);
        let accepts_state = !self.has_consumed || self.has_checkpoint();
        self.is_outdated()
            || (accepts_state && Some(lineage) > latest && Some(lineage) >= self.missing)
    }

    /// Applies the result of reading the state record.
    pub(super) fn load(
        &mut self,
        found: Option<(Version, StateRecord)>,
        expected: Option<StateSequence>,
    ) {
        self.progress = found.as_ref().map(|(version, it)| {
            Box::new(Progress {
                inherited_at: Some(version.hlc),
                acknowledged: it.lineage,
                ..Progress::default()
            })
        });
        self.missing = expected.filter(|_| found.as_ref().map(|(_, it)| it.lineage) < expected);
        self.has_unreported_loss = self.missing.is_some();
        self.value = match found.map(|(_, it)| it) {
            None => Value::Empty,
            Some(it) if it.is_kept => Value::Checkpoint(Box::new((it.lineage, it.state))),
            Some(it) => Value::Handover(Box::new((it.lineage, it.state))),
        };
    }

    pub(super) fn checkpoint(&mut self, lineage: StateSequence, state: Bytes) {
        if !self.is_outdated() {
            self.value = Value::Checkpoint(Box::new((lineage, state)));
            self.progress_mut().has_written = true;
        }
    }

    /// Records that the run has taken over its inherited state.
    pub(super) fn consume(&mut self) {
        self.has_consumed = true;
        self.missing = None;
        if matches!(self.value, Value::Handover(_)) {
            self.value = Value::Empty;
        }
    }

    /// Discards the state because another instance has stored a newer checkpoint.
    pub(super) fn outdate(&mut self) {
        self.value = Value::Outdated;
        self.has_consumed = false;
        self.progress_mut().read_overtaken = true;
    }

    pub(super) const fn is_outdated(&self) -> bool {
        matches!(self.value, Value::Outdated)
    }

    /// Returns `true` once if a checkpoint arrived while a read may have been in flight.
    pub(super) fn take_read_overtaken(&mut self) -> bool {
        self.progress.as_mut().is_some_and(|it| std::mem::take(&mut it.read_overtaken))
    }

    /// Records that a read returned a replaced record, and returns whether to read again. If the
    /// same record is returned twice, the backend has lost the newer one.
    pub(super) fn reject_read(&mut self, version: Version) -> bool {
        self.progress_mut().rejected_read.replace(version.hlc) != Some(version.hlc)
    }

    /// Starts a run at the hybrid clock time `now`. Only the first run sets the logical clock: a
    /// retry on an isolated member must not outrank that member's successor.
    pub(in crate::node) fn launch(&mut self, now: u64) {
        if self.clock == 0 {
            self.clock = now;
        }
        if let Some(progress) = &mut self.progress {
            (progress.pending_request, progress.usage) = (None, None);
        }
    }

    /// Returns the clock value for a write that replaces a record with the clock value `known`.
    pub(super) fn tick(&mut self, known: u64) -> u64 {
        self.clock = self.clock.max(known).saturating_add(1);
        self.clock
    }

    /// Returns whether the instance inherited this record or a later one.
    pub(super) fn is_based_on(&self, version: Version) -> bool {
        Some(version.hlc) <= self.progress().inherited_at
    }

    pub(super) fn acknowledged(&self) -> StateSequence {
        self.progress().acknowledged
    }

    pub(super) fn acknowledge(&mut self, lineage: StateSequence) {
        self.progress_mut().acknowledged = lineage;
    }

    /// Returns the latest checkpoint if it is not known to be stored.
    pub(super) fn unacknowledged(&self) -> Option<Bytes> {
        self.latest()
            .filter(|(lineage, _)| *lineage > self.acknowledged())
            .map(|(_, state)| state.clone())
    }

    pub(super) fn has_written(&self) -> bool {
        self.progress().has_written
    }

    pub(super) fn pending_request(&self) -> Option<u64> {
        self.progress().pending_request
    }

    pub(super) fn request(&mut self, number: u64) {
        self.progress_mut().pending_request = Some(number);
    }

    pub(super) fn respond(&mut self, number: u64) {
        self.progress_mut().pending_request.take_if(|pending| *pending <= number);
    }

    pub(super) fn usage(&self) -> Option<StateUsage> {
        self.progress().usage
    }

    /// Returns whether the latest run failed after it could not decode its state.
    pub(in crate::node) fn is_undecodable(&self) -> bool {
        self.usage() == Some(StateUsage::Undecodable)
    }

    pub(super) fn merges(&self) -> bool {
        self.progress().merges
    }

    pub(super) fn record_usage(&mut self, usage: StateUsage) {
        if usage == StateUsage::Merges {
            self.progress_mut().merges = true;
        } else {
            self.progress_mut().usage = Some(usage);
        }
    }

    fn progress(&self) -> Progress {
        self.progress.as_deref().copied().unwrap_or_default()
    }

    fn progress_mut(&mut self) -> &mut Progress {
        self.progress.get_or_insert_default()
    }

    /// Returns `true` once after a read that did not find the announced state.
    pub(in crate::node) fn take_unreported_loss(&mut self) -> bool {
        std::mem::take(&mut self.has_unreported_loss)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::stored_state::tests::{record, stamp},
        *,
    };

    #[test]
    fn consuming_drops_a_handover_but_not_a_checkpoint() {
        for is_checkpoint in [false, true] {
            let mut state = InstanceState::default();
            state.load(Some((stamp(1).version, record(3, is_checkpoint))), None);
            assert!(state.lacks(StateSequence::new(4)) && !state.lacks(StateSequence::new(3)));
            state.consume();
            assert_eq!(state.latest().is_some(), is_checkpoint);
            assert_eq!(state.is_volatile(), !is_checkpoint);
            state.checkpoint(StateSequence::new(4), "new".into());
            assert_eq!(state.latest(), Some(&(StateSequence::new(4), "new".into())));
        }
    }

    #[test]
    fn outdated_instance_recovers_only_by_reading() {
        let mut state = InstanceState::default();
        state.outdate();
        state.checkpoint(StateSequence::new(9), "stale".into());
        state.consume();
        assert!(
            state.is_outdated() && state.latest().is_none() && state.lacks(StateSequence::new(1))
        );
        state.load(Some((stamp(1).version, record(3, true))), None);
        assert!(state.has_checkpoint() && state.unacknowledged().is_none());
    }

    #[test]
    fn missing_state_is_reported_once_and_rules_out_older_state() {
        let announced = Some(StateSequence::new(3));
        let mut state = InstanceState::expecting(announced);
        assert!(!state.take_unreported_loss());
        state.load(None, announced);
        assert!(state.take_unreported_loss());
        assert!(!state.take_unreported_loss());
        assert!(state.lacks(StateSequence::new(3)) && !state.lacks(StateSequence::new(2)));
        state.consume();
        assert_eq!(state.missing(), None);
    }
}
