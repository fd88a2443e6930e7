//! One turn: a handler runs on a copy of the draft, and its changes then replace the draft or are discarded.

use std::{mem, pin::pin, sync::Arc, time::Duration};

use pogo_core::json::fields::UnknownFields;
use pogo_runtime::ChildError;
use serde_json::value::RawValue;

use super::{Runner, containment::contain};
use crate::{
    Cause, Response,
    context::{Changes, Host, Scope},
    error::Failure,
    fields::FieldNotes,
    json::Raw,
    kind::{EntityChild, Instance, Kind, Settings},
    table::Handler,
    time::Time,
    trace::Caller,
};

/// The changes of a handler that has succeeded.
pub(super) struct Next {
    /// The JSON of the state and the copy that the next turn uses, or `None` after a deletion.
    state: Option<(Raw, Box<dyn Instance>)>,
    fields: Option<FieldNotes>,
    changes: Changes,
}

/// The state that a turn has begun with, as far as its result depends on that.
pub(super) struct Previous {
    settings: &'static Settings,
    /// `None` if the state has no unknown fields.
    state: Option<Box<(Raw, Option<FieldNotes>)>>,
}

impl Next {
    /// Encodes the state. This runs the application's code, so it may panic.
    pub(super) fn of(
        mut instance: Box<dyn Instance>,
        Previous { settings, state }: Previous,
    ) -> Result<Self, Failure> {
        let changes = mem::take(instance.changes());
        if changes.is_deleted {
            return Ok(Self { state: None, fields: None, changes });
        }

        let mut json = instance.round_trip()?;
        let mut fields = FieldNotes::new(settings.removed_fields);
        if let Some((old, notes)) = state.as_deref()
            && let Some(unknown) = UnknownFields::find(old.get(), settings.rewrite)
            && let Some(unknown) = unknown.without(settings.removed_fields)
        {
            json = fields.carry(&unknown, notes.as_ref(), &json)?;
        }

        Ok(Self { state: Some((json, instance)), fields: Some(fields), changes })
    }

    pub(super) fn state_bytes(&self) -> usize {
        self.state.as_ref().map_or(0, |(json, _)| json.get().len())
    }

    pub(super) const fn has_outgoing(&self) -> bool {
        !self.changes.outgoing.is_empty()
    }
}

pub(super) enum Turn {
    /// A write handler has succeeded.
    Changed {
        reply: Raw,
        next: Next,
    },
    Unchanged(Response),
}

/// The room that a turn's changes may take.
#[derive(Clone, Copy, Default)]
pub(super) struct Room {
    /// The bytes of records that the same commit adds and removes.
    pub(super) added: usize,
    pub(super) removed: usize,
    /// The bytes by which the turn may exceed the limits of the outbox.
    pub(super) outbox_reserve: usize,
}

impl<'a> Runner<'a> {
    pub(super) fn handler(&self, name: &str) -> Result<&'a Handler, Failure> {
        let table = self.kind.table();
        table.handler(name).ok_or_else(|| {
            let reason = format!(
                "{:?} has no handler {name:?} on this member, only {table:?}",
                self.child.id()
            );
            Failure::temporary(Cause::UnknownHandler, reason)
        })
    }

    /// Prepares a turn, and returns a function that creates its state. That function runs user code, so it may panic.
    pub(super) fn begin_turn(
        &mut self,
        alarm: Option<Time>,
    ) -> impl FnOnce() -> Result<Box<dyn Instance>, Failure> + use<'a> {
        let Self { kind, child, .. } = *self;

        // After a reset, the decoded state still has the changes that were discarded.
        let was_reset = self.commits.refusal.take().is_some();
        let decoded = self.decoded.take().filter(|_| !was_reset);
        let json = self.commits.draft.state.clone();

        move || {
            let mut instance = decoded.map_or_else(|| load(kind, child, json.as_deref()), Ok)?;
            *instance.changes() = Changes { alarm, ..Changes::default() };
            Ok(instance)
        }
    }

    pub(super) fn previous(&self) -> Previous {
        let draft = &self.commits.draft;
        let json = draft.state.as_ref().filter(|_| self.has_unknown_fields);
        let state = json.map(|json| Box::new((Raw::clone(json), draft.fields.clone())));
        Previous { settings: self.settings, state }
    }

    /// Runs a handler whose call has `time_left`. If a refused write resets the draft meanwhile, the turn fails retryably.
    pub(super) async fn take_turn(
        &mut self,
        name: &str,
        args: &RawValue,
        caller: &Caller,
        time_left: Duration,
    ) -> Result<Turn, ChildError> {
        let failed = |failure| Turn::Unchanged(Response::NotApplied(failure));
        let handler = match self.handler(name) {
            Ok(handler) => handler,
            Err(failure) => return Ok(failed(failure)),
        };

        let limit = self.time_limit(time_left);
        let instance = self.begin_turn(self.commits.draft.alarm);
        let previous = self.previous();
        let Self { child, decoded, commits, .. } = self;
        let span = caller.span(child.id(), handler.name);

        let turn = async move {
            let mut instance = instance()?;
            let response =
                handler.run(&mut *instance, args).await.unwrap_or_else(Response::NotApplied);

            // A failed write may have changed its instance, so the next turn must not reuse that.
            if !handler.is_write {
                *decoded = Some(instance);
            } else if let Response::Ok(reply) = response {
                return Ok(Turn::Changed { reply, next: Next::of(instance, previous)? });
            }
            Ok(Turn::Unchanged(response))
        };

        let result = commits.during(pin!(span.around(contain(child, name, limit, turn)))).await?;
        Ok(self.commits.refusal.clone().map_or(result, Err).unwrap_or_else(failed))
    }

    /// Makes the changes of a successful turn the draft, unless they do not fit. The caller marks the draft as dirty.
    pub(super) fn apply(&mut self, next: Next, room: Room) -> Result<(), Failure> {
        let note_bytes = |notes: &Option<FieldNotes>| notes.as_ref().map_or(0, FieldNotes::bytes);
        let new_notes =
            note_bytes(&next.fields).saturating_sub(note_bytes(&self.commits.draft.fields));
        let state_bytes = next.state_bytes() + new_notes;
        let (json, instance) = next.state.unzip();
        let purge_until = json.is_none().then(|| self.now().after(self.settings.key_lifetime));

        // Everything that can fail comes first, so that a turn is never applied in part.
        let draft = &mut *self.commits.draft;
        let mut items = next.changes.outgoing.into_iter().collect::<Result<Vec<_>, _>>()?;
        draft.outbox.group_effects(&mut items);
        let item_bytes = draft.outbox.check_room(&items, room.outbox_reserve)?;
        draft.make_room(state_bytes.saturating_sub(room.removed), room.added + item_bytes)?;
        draft.drop_excess_traces(&mut items, state_bytes, room.added + item_bytes);

        for (to, item) in items {
            draft.outbox.push(to, item, || self.ids.issue(self.child));
        }

        draft.alarm = next.changes.alarm.filter(|_| json.is_some());
        draft.purge |= json.is_none();
        draft.purge_until = purge_until.or(draft.purge_until);
        draft.state = json;
        draft.fields = next.fields;
        self.decoded = instance;
        Ok(())
    }

    /// Returns how long a handler may run if its call has `time_left`.
    pub(super) const fn time_limit(&self, time_left: Duration) -> Duration {
        time_left.saturating_add(self.settings.handler_timeout)
    }
}

/// Decodes a state, or creates the default one. This runs the application's code, so it may panic.
pub(super) fn load(
    kind: &Arc<dyn Kind>,
    child: &EntityChild,
    json: Option<&RawValue>,
) -> Result<Box<dyn Instance>, Failure> {
    let supervisor = child
        .supervisor()
        .map_err(|error| Failure::temporary(Cause::Unavailable, error.to_string()))?;
    let scope = Scope { host: Host::Child(child.clone()), supervisor, changes: Changes::default() };
    Arc::clone(kind).load(json, scope)
}
