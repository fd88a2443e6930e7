//! The checkpoint of an entity: `{"entity_format": 1, "state": ..., "alarm": ..., "keys": [...], ...}`.

use std::{collections::BTreeSet, fmt, marker::PhantomData, ops::Not, time::Duration};

use pogo_core::{
    entity_format::{PLAIN, WITH_MESSAGES, is_checkpoint},
    json::{constant_error, fields::UnknownFields},
};
use pogo_runtime::internal::sharding::Workload;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use serde_json::value::RawValue;

use crate::{
    Cause, Entity,
    error::Failure,
    fields::FieldNotes,
    json::Raw,
    keys::{self, Keys, Rejections},
    outbox::{Item, Outbox, Target},
    protocol::{inbox::Inbox, tickets::Tickets},
    space,
    time::Time,
    trace::StoredTrace,
};

/// An entity with an outbox does not go idle. If it stops anyway, as after a failed start, an alarm wakes it this much later.
const OUTBOX_WAKE: Duration = Duration::from_secs(60);

/// The stored size of the time of a purge.
const PURGE_BYTES: usize = 30;

/// Everything that an entity stores.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Contents {
    entity_format: u32,
    /// `None` if the entity has been deleted or was never written.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "even_if_null")]
    pub(crate) state: Option<Raw>,
    /// `None` if the state's writer has left no notes, because it was a hand-written child or an earlier version of Pogo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fields: Option<FieldNotes>,
    /// When the alarm handler is due. The child's own alarm may be earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) alarm: Option<Time>,
    #[serde(default, skip_serializing_if = "Keys::is_empty")]
    pub(crate) keys: Keys,
    #[serde(default = "Rejections::new", skip_serializing_if = "Rejections::is_empty")]
    pub(crate) rejections: Rejections,
    #[serde(default = "Tickets::new", skip_serializing_if = "Tickets::is_unused")]
    pub(crate) tickets: Tickets<Raw>,
    #[serde(default = "Outbox::new", skip_serializing_if = "Outbox::is_empty")]
    pub(crate) outbox: Outbox,
    /// Each result is the JSON of a [`Delivery`](crate::Delivery).
    #[serde(default = "Inbox::new", skip_serializing_if = "Inbox::is_empty")]
    pub(crate) inbox: Inbox<Raw>,
    /// Whether keys or tickets may have replies from before a deletion. They are removed even if no further write comes.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) purge: bool,
    /// The latest expiry of a key from before that deletion. Such a key is not extended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) purge_until: Option<Time>,
}

pub(crate) fn even_if_null<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Raw>, D::Error> {
    Raw::deserialize(deserializer).map(Some)
}

impl Contents {
    pub(crate) const EMPTY: Self = Self {
        entity_format: PLAIN,
        state: None,
        fields: None,
        alarm: None,
        keys: Keys::NONE,
        rejections: Rejections::new(),
        tickets: Tickets::new(),
        outbox: Outbox::new(),
        inbox: Inbox::new(),
        purge: false,
        purge_until: None,
    };

    /// Decodes a checkpoint, apart from its state. JSON without the envelope is the bare state of a hand-written child.
    pub(crate) fn parse(json: &RawValue) -> serde_json::Result<Self> {
        if !is_checkpoint(json.get().as_bytes()) {
            return Ok(Self { state: Some(json.to_owned().into()), ..Self::EMPTY });
        }

        let contents: Self = crate::json::decode(json)?;
        if ![PLAIN, WITH_MESSAGES].contains(&contents.entity_format) {
            return Err(constant_error(
                "a newer release of Pogo has stored it: upgrade this member",
            ));
        }
        Ok(contents)
    }

    /// Returns the state, and its fields that `E` does not know.
    pub(crate) fn decode_state<E: Entity>(
        &self,
    ) -> serde_json::Result<Option<(E, Option<UnknownFields>)>> {
        let Some(json) = &self.state else { return Ok(None) };
        let state = crate::json::decode::<E>(json)?;

        let unknown = UnknownFields::of(json.get(), &state)
            .and_then(|fields| fields.without(E::REMOVED_FIELDS));
        if let (Some(notes), Some(unknown)) = (&self.fields, &unknown) {
            let checked = notes.check_for_renaming(unknown);
            checked.map_err(|reason| constant_error::<serde_json::Error>(&reason))?;
        }

        Ok(Some((state, unknown)))
    }

    /// Chooses the oldest format that can hold the contents.
    pub(crate) fn update_format(&mut self) {
        self.entity_format = if self.has_messages() { WITH_MESSAGES } else { PLAIN };
    }

    fn has_messages(&self) -> bool {
        !self.outbox.is_empty() || !self.inbox.is_empty()
    }

    /// Returns whether a read handler sees no difference.
    pub(crate) fn reads_like(&self, other: &Self) -> bool {
        self.alarm == other.alarm
            && self.state.as_deref().map(RawValue::get) == other.state.as_deref().map(RawValue::get)
    }

    fn last_expiry(&self) -> Option<Time> {
        self.keys.last_expiry().max(self.rejections.last_expiry()).max(self.tickets.last_expiry())
    }

    pub(crate) fn expire(&mut self, now: Time, key_lifetime: Duration) {
        let mut oldest = now.before(keys::extension(key_lifetime));
        // The keys from before a deletion are not extended, so that their replies are removed.
        if self.purge {
            let until = self.purge_until.filter(|_| self.state.is_some());
            oldest = oldest.max(until.map_or(now, |expiry| expiry.min(now)));
        }

        self.keys.expire(now, oldest);
        self.rejections.expire(now);
        self.tickets.expire(now);

        self.purge &= self.last_expiry() > Some(now);
        self.purge_until = self.purge_until.filter(|_| self.purge);
    }

    /// Returns whether the replies that a deletion has left have all expired.
    pub(crate) fn is_purge_due(&self, now: Time) -> bool {
        self.purge && self.last_expiry() <= Some(now)
    }

    /// Returns whether nothing would be lost if the entity's child finished.
    pub(crate) fn is_vacant(&self, now: impl FnOnce() -> Time) -> bool {
        self.state.is_none() && !self.has_messages() && self.last_expiry() <= Some(now())
    }

    /// Returns when the child must run apart from its alarm handler: to deliver its outbox, or to clean up after a deletion.
    pub(crate) fn maintenance_time(&self, now: impl FnOnce() -> Time) -> Option<Time> {
        if !self.outbox.is_empty() {
            Some(now().after(OUTBOX_WAKE))
        } else if self.purge {
            self.last_expiry()
        } else if self.state.is_none() {
            self.last_expiry().filter(|expiry| *expiry > now())
        } else {
            None
        }
    }

    pub(crate) fn workload(&self) -> Workload {
        if !self.outbox.is_empty() {
            Workload::Outbox
        } else if self.state.is_none() && self.inbox.is_empty() {
            Workload::Cleanup
        } else {
            Workload::None
        }
    }

    pub(crate) fn state_bytes(&self) -> usize {
        self.state.as_ref().map_or(0, |json| json.get().len())
    }

    pub(crate) fn ticket_bytes(&self) -> usize {
        self.tickets.bytes(|reply| reply.get().len())
    }

    pub(crate) fn inbox_bytes(&self) -> usize {
        self.inbox.bytes(|result| result.get().len() + 1)
    }

    /// Returns an upper bound on the size of everything except the state.
    pub(crate) fn record_bytes(&self) -> usize {
        self.keys.bytes()
            + self.rejections.bytes()
            + self.ticket_bytes()
            + self.outbox.bytes()
            + self.outbox.trace_bytes()
            + self.inbox_bytes()
            + self.fields.as_ref().map_or(0, FieldNotes::bytes)
            + self.purge_until.map_or(0, |_| PURGE_BYTES)
    }

    /// Makes room for a state of `state_bytes`, and for `added` bytes of records.
    ///
    /// If necessary, the extended keys are forgotten, and then the replies of the other keys.
    pub(crate) fn make_room(&mut self, state_bytes: usize, added: usize) -> Result<(), Failure> {
        let needed = state_bytes + self.record_bytes() + added;
        if needed <= space::TOTAL_BYTES {
            return Ok(());
        }

        self.keys.shrink_to(self.keys.bytes().saturating_sub(needed - space::TOTAL_BYTES));

        let records = self.record_bytes() + added;
        let excess = (state_bytes + records).saturating_sub(space::TOTAL_BYTES);
        if excess == 0 || self.keys.discard_replies(excess) {
            return Ok(());
        }

        let reason = format!(
            "a state of {state_bytes} bytes does not fit beside {records} bytes of keys, tickets and messages: retry once those have expired or been delivered"
        );
        Err(Failure::temporary(Cause::CheckpointFull, reason))
    }

    /// Removes the traces that do not fit from new `items`, so that tracing never fails their turn.
    ///
    /// The turn also stores a state of `state_bytes`, and `added` bytes of records.
    pub(crate) fn drop_excess_traces(
        &self,
        items: &mut [(Target, Item)],
        state_bytes: usize,
        added: usize,
    ) {
        if items.iter().all(|(_, item)| item.trace.is_none()) {
            return;
        }

        let free = space::TOTAL_BYTES.saturating_sub(state_bytes + self.record_bytes() + added);
        let mut budget = space::TRACE_BYTES.saturating_sub(self.outbox.trace_bytes()).min(free);
        for (_, item) in items {
            item.trace.take_if(|trace| trace.bytes() > budget);
            budget -= item.trace.as_ref().map_or(0, StoredTrace::bytes);
        }
    }

    /// Makes room for `added` bytes of records beside the current state.
    pub(crate) fn reserve(&mut self, added: usize) -> Result<(), Failure> {
        self.make_room(self.state_bytes(), added)
    }
}

/// The state of an entity's child. It decodes only if its state is a valid `E`.
pub struct Stored<E> {
    pub(crate) contents: Contents,
    /// Whether a hand-written child of the same kind has stored a bare `E`.
    pub(crate) is_bare: bool,
    /// The names of the state's fields that this release does not know.
    pub(crate) unknown_fields: BTreeSet<String>,
    entity: PhantomData<fn() -> E>,
}

impl<E> Stored<E> {
    pub(crate) fn new(mut contents: Contents) -> Self {
        contents.update_format();
        Self { contents, is_bare: false, unknown_fields: BTreeSet::new(), entity: PhantomData }
    }

    pub(crate) fn erase(self) -> Box<Stored<()>> {
        let Self { contents, is_bare, unknown_fields, .. } = self;
        Box::new(Stored { contents, is_bare, unknown_fields, entity: PhantomData })
    }
}

impl<E> Serialize for Stored<E> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.contents.serialize(serializer)
    }
}

impl<'de, E: Entity> Deserialize<'de> for Stored<E> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = <&RawValue>::deserialize(deserializer)?;
        let is_bare = !is_checkpoint(json.get().as_bytes());
        let contents = Contents::parse(json).map_err(Error::custom)?;
        let decoded = contents.decode_state::<E>().map_err(Error::custom)?;

        let unknown = decoded.and_then(|(_, unknown)| unknown);
        let fields = unknown.iter().flat_map(UnknownFields::fields);
        let unknown_fields = fields.map(|field| field.name.clone()).collect();
        Ok(Self { is_bare, unknown_fields, ..Self::new(contents) })
    }
}

impl<E> fmt::Debug for Stored<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stored").finish_non_exhaustive()
    }
}
