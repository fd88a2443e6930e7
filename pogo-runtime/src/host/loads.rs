//! Reads the rows of admitted entities, and starts their runs. A wake writes nothing (R44).

use std::{mem, sync::Arc};

use bytes::Bytes;
use pogo_core::{
    id::{ChildId, RunId},
    membership::{
        MembershipError,
        rows::{LoadedRow, RowRequest, RowResponse},
    },
    mutant::is_mutated,
    node::StartChild,
    spec::{Args, ChildSpec},
};
use serde_json::Value;

use super::{
    Cause, Effect, Host, Lane, Refusal,
    lane::BATCH_ROWS,
    messages::Response,
    row::{Pause, Row},
    slot::{Operation, Phase},
};

pub(super) fn unreadable(error: &MembershipError) -> Refusal {
    Refusal::Waiting(format!("its row cannot be read: {error}"))
}

impl Host {
    pub(super) fn send_loads(&mut self) {
        if !self.loads.is_ready(self.now.mono, &mut self.timers) {
            return;
        }

        let count = self.loads.queue.len().min(BATCH_ROWS);
        self.loads.in_flight = self.loads.queue.drain(..count).collect();
        let ids: Vec<_> = self.loads.in_flight.iter().map(|(id, _)| id.clone()).collect();

        // Without the gate, a reply could reveal a write that a failover of the store then undoes.
        let mut kinds = ids.iter().filter_map(|id| self.kinds.get(&self.slots.get(id)?.kind));
        let confirm = kinds.any(|it| !it.is_gated) && !is_mutated("load skips replication");
        self.emit(Effect::Store(Lane::Loads, RowRequest::Load { ids, confirm }));
    }

    pub(super) fn on_loaded(&mut self, response: Response) {
        let mut sent = mem::take(&mut self.loads.in_flight).into_iter();

        let Ok(RowResponse::Loaded { rows, .. }) = response else {
            let refusal = unreadable(&self.loads.fail(self.now.mono, response));
            for (id, run) in sent.chain(mem::take(&mut self.loads.queue)) {
                if self.is_loading(&id, run) {
                    self.abandon_load(&id, refusal.clone());
                }
            }
            return;
        };

        for (row, (id, run)) in rows.into_iter().zip(&mut sent) {
            if self.is_loading(&id, run) {
                self.on_row(&id, row);
            }
        }

        // The response has reached its size limit.
        for unread in sent.rev() {
            self.loads.queue.push_front(unread);
        }
    }

    fn is_loading(&self, id: &ChildId, run: RunId) -> bool {
        self.slots.get(id).is_some_and(|it| it.run == run)
    }

    pub(super) fn abandon_load(&mut self, id: &ChildId, refusal: Refusal) {
        self.emit(Effect::Woken(id.clone(), Err(refusal)));
        self.remove(id);
    }

    /// Refuses a wake, and frees its place once `operation` has been committed.
    pub(super) fn refuse_and_store(
        &mut self,
        id: &ChildId,
        refusal: Refusal,
        operation: Operation,
    ) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        slot.phase = Phase::Exited;

        self.emit(Effect::Woken(id.clone(), Err(refusal)));
        self.submit(id, operation);
    }

    fn on_row(&mut self, id: &ChildId, loaded: LoadedRow) {
        if loaded.is_closed {
            let reason = "a restore of its kind has not finished, or the store has lost data; see `pogo status`";
            return self.abandon_load(id, Refusal::Waiting(reason.to_owned()));
        }
        if loaded.held_for.is_some() {
            let reason = "its previous instance is finishing a handler on another member";
            return self.abandon_load(id, Refusal::Waiting(reason.to_owned()));
        }
        if self.candidates.bytes() >= self.max_bytes() {
            return self.abandon_load(id, Refusal::Busy);
        }

        let Some(slot) = self.slots.get_mut(id) else { return };
        let row = Row::of(&loaded);
        if slot.cause == Cause::Due && !row.is_due(self.now.wall) {
            return self.abandon_load(id, Refusal::NotHere);
        }

        slot.row = row;
        match slot.row.notes.pause {
            Some(Pause::Requested) => {
                self.refuse_and_store(id, Refusal::Paused, Operation::ConfirmPause);
            }
            Some(Pause::Confirmed) => self.abandon_load(id, Refusal::Paused),
            None => {
                let checkpoint = loaded.contents.map(|it| it.value).filter(|it| !it.is_empty());
                self.start_or_defer(id, checkpoint);
            }
        }
    }

    pub(super) fn start_run(&mut self, id: &ChildId, inherited: Option<Bytes>) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        slot.phase = Phase::Running;
        slot.started = self.now.mono;
        let alarm = slot.row.notes.alarm;
        let outbox = slot.row.notes.outbox;

        // The runs of a kind share one spec. They take their ids from `child`.
        let new_spec = || {
            let args = Args::from_value(&Value::Null);
            Arc::new(ChildSpec::of_kind(id.clone(), slot.kind.clone(), args))
        };
        let kind = self.kinds.get_mut(&slot.kind);
        let spec =
            kind.map_or_else(new_spec, |kind| Arc::clone(kind.spec.get_or_insert_with(new_spec)));

        let start = StartChild {
            child: id.clone(),
            run: slot.run,
            spec,
            attempt: 1,
            inherited,
            token: None,
        };
        self.emit(Effect::Start(start, alarm, outbox));
        self.arm_alarm(id);
        self.emit(Effect::Woken(id.clone(), Ok(())));

        self.rank(id);
    }
}
