//! Merges shared records into the local copy of the cluster state. The highest stamp wins (R2,
//! R15).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use crate::{
    id::{ChildId, MemberName},
    membership::Gone,
    mutant::is_mutated,
    node::{
        Event, Node,
        child::{Child, FormerSpec, run, state},
        features::sets,
        register::{self, Desired},
        takeover,
        wire::{
            CrashesRecord, MemberRecord, RecordError, SharedKey, SpecRecord, Suspension,
            crashes_key, from_json, member_key, set_key, spec_key, state_key, to_json,
        },
    },
    record::{Key, Record},
};

impl Node {
    /// Merges a record if it is newer than the known one. Records may arrive in any order.
    pub(in crate::node) fn merge_shared(&mut self, key: &Key, record: Record) {
        self.generators.observe_stamp(record.stamp);

        let merged = match SharedKey::parse(key) {
            Ok(SharedKey::Spec(id)) => self.merge_spec(&id, record),
            Ok(SharedKey::State(id)) => self.merge_state(&id, &record),
            Ok(SharedKey::Fork(id, branch)) => self.merge_fork(&id, branch, &record),
            Ok(SharedKey::Crashes(id)) => self.merge_crashes(&id, &record),
            Ok(SharedKey::Alarm(id)) => self.merge_alarm(&id, &record),
            Ok(SharedKey::Member(name)) => self.merge_member(&name, &record),
            Ok(SharedKey::Set(name)) => sets::merge(&mut self.sets, name, record),
            Ok(SharedKey::Foreign) => {
                self.recovery.merge(key, record);
                Ok(())
            }
            Err(garbage) => Err(garbage),
        };

        if let Err(garbage) = merged {
            self.collector.note_unreadable(key);
            self.emit_event(Event::garbage(key, &garbage));
        }
    }

    fn merge_spec(&mut self, id: &ChildId, record: Record) -> Result<(), RecordError> {
        let known = self.children.get(id).and_then(Child::desired);
        if known.is_some_and(|known| known.stamp() >= record.stamp) {
            return Ok(());
        }

        if let Some(known) = known
            && known.version == record.stamp.version
            && known.written_spec().is_some()
        {
            if is_mutated("later stage is not taken") {
                return Ok(());
            }
            // Only the stage changed, so the value need not be decoded again.
            let desired = known.at(record.stamp.stage);
            self.set_desired(id, desired);
            return Ok(());
        }

        let value = match &record.value {
            Some(bytes) => Some(match self.being_written(id, record.stamp.version) {
                Some(value) => value,
                None => SpecRecord::read(bytes)?,
            }),
            None => None,
        };
        if value.as_ref().is_some_and(|value| value.spec.id != *id) {
            return Err(RecordError::Json("the spec's id does not match its key".to_owned()));
        }

        self.track_prior_grace(id, value.as_ref());
        let desired = Desired::new(record, value, self.now.mono);
        let child = self.children.get(id);
        let known = child.and_then(Child::desired);
        let context = self.merge_context(id, child);
        if let Some(winner) = register::merge(known, &desired, context) {
            self.send_queue.put_in_background(spec_key(id), winner.clone());
            return self.merge_spec(id, winner);
        }

        let is_announcement =
            child.is_some_and(|child| self.announces_known_state(child, &desired));
        // An equivalent record must not restart the child, so a local instance adopts its version (R3, R30).
        let is_equivalent = |known: &&Desired| {
            is_announcement
                || known.has_same_value(&desired)
                || (known.differs_only_in_labels_or_grace(&desired)
                    && self.can_follow_grace(child.and_then(Child::local), &desired))
        };
        let equivalent =
            known.filter(is_equivalent).map(|known| (known.stamp(), known.completion().cloned()));

        let former = known.map(|known| known.version);
        let is_list_update = known.is_some_and(|known| self.is_paced_update(known, &desired));

        self.emit_overwritten(id, &desired);
        self.set_desired(id, desired);
        self.pin_initial_tombstone(id);

        if let Some((former, completion)) = equivalent {
            self.with_child(id, |view| run::adopt_desired_version(view, former, completion));
        } else {
            let rejection = self.rejections.get(id).copied();
            self.with_child(id, |view| {
                run::on_spec_changed(view, former, is_list_update);
                run::reconsider_rejection(view, rejection);
            });
        }
        Ok(())
    }

    /// Returns whether a list changed a child of a kind whose restarts are paced (R54).
    fn is_paced_update(&self, known: &Desired, desired: &Desired) -> bool {
        let is_paced =
            desired.spec().is_some_and(|spec| self.config.paced_kinds.contains(&spec.kind));
        is_paced && known.is_updated_by_list(desired)
    }

    fn merge_context<'a>(
        &'a self,
        id: &'a ChildId,
        child: Option<&Child>,
    ) -> register::Context<'a> {
        let has_history = child.is_some_and(|child| child.stored().stamp().is_some());
        register::Context {
            id,
            is_ordered: self.session.has_compare_and_set(),
            has_history,
            retention: self.config.retention,
            sets: &self.sets,
        }
    }

    /// Merges this member's write `own` with a concurrent record that has replaced it before the acknowledgement.
    /// No other member may ever have known both (R2, R32).
    pub(in crate::node) fn merge_overtaken(&mut self, id: &ChildId, own: &Record) {
        let child = self.children.get(id);
        let current = child.and_then(Child::desired);
        let context = self.merge_context(id, child);
        let Some(current) = current else { return };
        if context.is_ordered || current.version <= own.stamp.version {
            return;
        }

        let value = own.value.as_ref().and_then(|bytes| SpecRecord::read(bytes).ok());
        let own = Desired::new(own.clone(), value, self.now.mono);

        if let Some(winner) = register::merge(Some(&own), current, context) {
            self.send_queue.put_in_background(spec_key(id), winner.clone());
            self.merge_shared(&spec_key(id), winner);
        }
    }

    /// Stores a newer spec record, and deletes the state of a life that it ends (R9).
    fn set_desired(&mut self, id: &ChildId, desired: Desired) {
        let ended = desired.spec().is_none();
        if let Some(spec) = desired.spec() {
            self.note_quorum(spec);
        }

        let child = self.children.get(id);
        // The record's writer deletes the state too, because the owner may have crashed.
        let is_author = desired.version.is_by(self.boot);
        let was_owner = is_author || child.is_some_and(|child| child.owner() == Some(self.boot));
        let life = child.map_or_default(Child::life);
        let was_idle = child.is_some_and(|child| {
            child.suspension() == Some(Suspension::Idle) && !child.is_reported()
        });
        let reported = child.filter(|child| ended && child.is_reported());
        let terminated =
            reported.and_then(|child| child.live_spec().map(|(spec, _)| Arc::clone(spec)));

        let held_by = desired.activation().and_then(|activation| activation.held_by);
        if held_by != child.and_then(|child| child.activation().held_by) {
            self.on_hold_changed(id, held_by);
        }

        self.children.set_desired(id, Some(desired), &self.members);
        self.recheck_balance(id);
        if let Some(child) = self.children.get_mut(id) {
            child.on_spec_replaced(FormerSpec { terminated, was_idle }, self.boot);
            if child.life().after > life.after {
                self.with_child(id, |view| state::end_life(view, was_owner));
            }
        }
    }

    /// Emits `Overwritten` if this member's write lost to a concurrent one (R3).
    fn emit_overwritten(&mut self, id: &ChildId, winner: &Desired) {
        let loser = self.children.get(id).and_then(Child::desired);
        let Some(loser) = loser.map(|desired| desired.version) else { return };
        let Some(value) = winner.value() else { return };

        // The hash is ignored, because going idle or waking up is not a change by a client.
        let unseen = value.over.is_none_or(|over| over.pinned() < loser);
        if loser.is_by(self.boot) && !winner.version.is_by(self.boot) && unseen {
            let writer = self.members.boots().into_iter().find(|boot| winner.version.is_by(*boot));
            let by = writer.unwrap_or(winner.version.author);
            self.emit_event(Event::Overwritten { id: id.clone(), by: by.to_string() });
        }
    }

    fn merge_crashes(&mut self, id: &ChildId, record: &Record) -> Result<(), RecordError> {
        let value: Option<CrashesRecord> =
            record.value.as_ref().map(|bytes| from_json(bytes)).transpose()?;
        let Some(child) = self.children.entry(id) else { return Ok(()) };
        child.crashes_mut().merge(record.stamp, value);

        // The record may count a crash of a member that has turned out to be alive.
        let members = &self.members;
        let stale = child.crashes_mut().retract_starts(|boot| members.is_live(boot));
        if stale && child.owner() == Some(self.boot) {
            self.with_child(id, state::store_crashes);
        }
        Ok(())
    }

    fn merge_member(&mut self, name: &MemberName, record: &Record) -> Result<(), RecordError> {
        let value: MemberRecord = match &record.value {
            Some(bytes) => from_json(bytes)?,
            None => MemberRecord::default(),
        };
        let known = self.session.member_records.get(name);
        if known.is_some_and(|(stamp, _)| *stamp >= record.stamp) {
            return Ok(());
        }

        self.session.member_records.insert(name.clone(), (record.stamp, value.clone()));
        self.failures.invalidate();

        if self.session.me.as_ref().is_some_and(|me| me.name == *name) {
            self.session.is_cordon_requested = value.cordoned;
            if !value.cordoned && value.drain.as_ref().is_none_or(|order| order.boot != self.boot) {
                self.failures.probation.lift();
            }
            self.update_cordon();
            if let Some(order) = value.drain.filter(|order| order.boot == self.boot) {
                self.begin_drain(None, Duration::from_millis(order.deadline_ms));
            }
        }
        Ok(())
    }

    /// Forgets a record that was garbage-collected (R19) or is missing from a snapshot.
    pub(in crate::node) fn drop_shared(&mut self, key: &Key) {
        match SharedKey::parse(key) {
            Ok(SharedKey::Spec(id)) => {
                if self.children.get(&id).is_some_and(|child| child.desired().is_some()) {
                    self.children.set_desired(&id, None, &self.members);
                    self.notify_takeover(takeover::Event::EarlierVersionsEnded(&id));
                }
            }
            Ok(SharedKey::State(id)) => {
                self.children.clear(&id, Child::forget_state);
            }
            Ok(SharedKey::Fork(id, branch)) => self.forks.forget(&id, branch),
            Ok(SharedKey::Crashes(id)) => {
                self.children.clear(&id, Child::forget_crashes);
            }
            Ok(SharedKey::Alarm(id)) => {
                self.with_child(&id, |view| state::replace_alarm_copy(view, None));
            }
            Ok(SharedKey::Member(name)) => {
                self.session.member_records.remove(&name);
                self.failures.invalidate();
            }
            Ok(SharedKey::Set(_) | SharedKey::Foreign) | Err(_) => {}
        }
    }

    /// Drops the records that a snapshot lacks. If the store lost data, writes them back instead
    /// (R15).
    pub(in crate::node) fn sweep_shared(&mut self, gone: &Gone) {
        self.sweep_recovery(gone);

        // Records that an earlier session began to write back must not be dropped.
        let restored = self.send_queue.write_backs();
        let mut collected = BTreeSet::new();
        for id in self.children.ids() {
            let spec = spec_key(&id);
            if !gone.rolled_back() && gone.shared(&spec) && !restored.contains(&spec) {
                self.drop_shared(&spec);
                collected.insert(spec);
            }
            if gone.shared(&state_key(&id)) {
                self.with_child(&id, |view| state::on_absent(view, gone.rolled_back()));
            }
            if gone.rolled_back() {
                // Even if the store has the record, a restored backup may have an older version.
                self.restore_spec(&id);
            }
            self.with_child(&id, |view| state::sweep_alarm_copy(view, gone));
            if gone.shared(&crashes_key(&id)) {
                self.drop_shared(&crashes_key(&id));
            }
        }
        self.send_queue.cancel_background_writes(&collected);

        let forks = self.forks.records().map(|(key, ..)| key).filter(|key| gone.shared(key));
        for key in forks.collect::<Vec<_>>() {
            self.drop_shared(&key);
        }

        if gone.rolled_back() {
            self.restore_members();
            for (set, (_, record)) in &self.sets {
                self.send_queue.put_in_background(set_key(set), record.clone());
            }
        }
    }

    /// Writes back a spec record that the store may have lost (R15).
    fn restore_spec(&mut self, id: &ChildId) {
        if is_mutated("lost record is not restored") {
            return;
        }
        if let Some(record) = self.children.spec_record(id) {
            // A member that has just joined starts the child with its spec, and would not wait for its state.
            self.send_queue.write_back(&state_key(id), spec_key(id), record);
        }
    }

    /// Writes back the cordon and drain records after a store lost data, so that cordons persist
    /// (R15).
    fn restore_members(&mut self) {
        for (name, (stamp, record)) in &self.session.member_records {
            let Ok(value) = to_json(record) else { continue };
            let record = Record { stamp: *stamp, value: Some(value) };
            self.send_queue.put_in_background(member_key(name), record);
        }
    }
}
