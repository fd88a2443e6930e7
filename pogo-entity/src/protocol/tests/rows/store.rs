//! The data of one server, and the transactions on it.

use super::{Flaw, Origin, Setup};

/// The tag of each new write. [`World`](super::world::World) renames it before the next one, so it is as unique as a random one.
const NEW_TAG: u8 = u8::MAX;

/// A checkpoint. `T` is the inbox, outbox or tickets.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Contents<T> {
    pub(super) has_state: bool,
    pub(super) records: T,
}

#[derive(Debug, Clone, Hash)]
pub(super) enum Value<T> {
    Live(Contents<T>),
    Tombstone { epoch: u8 },
}

#[derive(Debug, Clone, Hash)]
pub(super) struct Row<T> {
    pub(super) tag: u8,
    value: Value<T>,
}

/// What a run's next commit requires of its row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Expected {
    Tag(u8),
    Missing { epoch: u8 },
}

#[derive(Debug, Clone, Hash)]
pub(super) struct Store<T> {
    pub(super) row: Option<Row<T>>,
    pub(super) epoch: u8,
    horizon: Option<u8>,
    /// The number of handlers whose changes have been stored. Only the invariants read it.
    pub(super) applied: u8,
}

impl<T: Default> Store<T> {
    pub(super) fn new(setup: Setup) -> Self {
        let value = Value::Live(Contents { has_state: true, records: T::default() });
        let row = (setup.origin == Origin::Existing).then_some(Row { tag: 0, value });
        Self { row, epoch: 0, horizon: None, applied: 0 }
    }

    pub(super) fn tag(&self) -> Option<u8> {
        self.row.as_ref().map(|it| it.tag)
    }

    pub(super) fn expected(&self) -> Expected {
        self.tag().map_or(Expected::Missing { epoch: self.epoch }, Expected::Tag)
    }

    pub(super) fn contents(&self) -> Option<&Contents<T>> {
        match &self.row.as_ref()?.value {
            Value::Live(contents) => Some(contents),
            Value::Tombstone { .. } => None,
        }
    }

    /// The gate needs no horizon: if the row is missing again, the run's empty contents are true again.
    pub(super) fn passes_gate(&self, expected: Expected, setup: Setup) -> bool {
        self.matches(expected) || setup.has(Flaw::GateIgnoresTheTag)
    }

    fn matches(&self, expected: Expected) -> bool {
        match expected {
            Expected::Tag(tag) => self.tag() == Some(tag),
            Expected::Missing { .. } => self.row.is_none(),
        }
    }

    pub(super) fn is_after_horizon(&self, epoch: u8) -> bool {
        Some(epoch) > self.horizon
    }

    /// An insert and its check are one step, because the uncommitted row blocks all other writes of this entity.
    pub(super) fn accepts_write(&self, expected: Expected, setup: Setup) -> bool {
        match expected {
            Expected::Tag(_) => self.matches(expected) || setup.has(Flaw::WriteIgnoresTheTag),
            Expected::Missing { epoch } => {
                let slack = u8::from(setup.has(Flaw::InsertIsAllowedAtTheHorizon));
                self.matches(expected) && self.is_after_horizon(epoch + slack)
            }
        }
    }

    pub(super) fn write(&mut self, value: Value<T>, setup: Setup) {
        let is_counter = setup.has(Flaw::TagIsACounter);
        let tag = if is_counter { self.tag().map_or(0, |it| it + 1) } else { NEW_TAG };

        let is_removed =
            matches!(value, Value::Tombstone { .. }) && setup.has(Flaw::DeletionLeavesNoTombstone);
        self.row = (!is_removed).then_some(Row { tag, value });
    }

    /// Returns the epoch of the tombstone, if it may be purged.
    pub(super) fn purgeable(&self, setup: Setup) -> Option<u8> {
        let Value::Tombstone { epoch } = self.row.as_ref()?.value else { return None };
        (epoch < self.epoch || setup.has(Flaw::PurgeIncludesTheCurrentEpoch)).then_some(epoch)
    }

    pub(super) fn purge(&mut self, epoch: u8, setup: Setup) {
        self.row = None;
        if !setup.has(Flaw::PurgeKeepsTheHorizon) {
            self.horizon = self.horizon.max(Some(epoch));
        }
    }
}
