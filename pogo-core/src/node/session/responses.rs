//! Handles the backend's responses, and retries the requests that have failed.

use std::time::Duration;

use crate::{
    id::RequestId,
    membership::{Expect, MembershipError, Put, PutOutcome},
    mutant::is_mutated,
    node::{
        Answer, Event, Node, RequestError,
        child::{Child, responses, run, state},
        send_queue::{ChildWrite, Lookup, Open, Purpose, Write},
        timers::Timer,
        wire::reasons::StartWait,
    },
    record::{Key, Record, Stamp},
};

impl Node {
    pub(in crate::node) fn on_answer(&mut self, request: RequestId, answer: Answer) {
        // Ignore responses to unknown requests, such as those of an earlier session.
        let Some(open) = self.send_queue.close(request) else { return };
        // Reset the backoff after any success. A member may publish only reports for days, and old
        // failures must not accumulate.
        let has_failed = matches!(answer, Answer::Failed(_))
            || matches!(&answer, Answer::Put(it) if it.contains(&PutOutcome::Ambiguous));
        let is_put = matches!(open, Open::Put(_));
        if !has_failed && (is_put || (self.send_queue.is_idle() && !self.publisher.has_failed())) {
            self.send_queue.backoff.reset();
        }
        match (open, answer) {
            (open, Answer::Failed(error)) => self.on_request_failed(open, &error),
            (Open::Status(_), Answer::Done) => self.on_status_published(),
            (Open::Publish(keys), Answer::Done) => self.on_published(keys),
            (Open::Release(ids), Answer::Done) => {
                for id in ids {
                    self.with_child(&id, run::on_claim_released);
                }
            }
            (Open::Leave, _) => self.on_left(),
            (Open::Put(batch), Answer::Put(outcomes)) => {
                for (write, outcome) in batch.into_iter().zip(outcomes) {
                    if let PutOutcome::Stale { current: Some(current) } = &outcome {
                        self.check_for_overtaken_response(request, &write.put.key, current.stamp);
                    }
                    self.on_put_outcome(write, outcome);
                }
            }
            (Open::Get(batch), Answer::Got(records)) => {
                for ((key, lookup), record) in batch.into_iter().zip(records) {
                    if let Some(record) = &record {
                        self.check_for_overtaken_response(request, &key, record.stamp);
                    }
                    self.on_found(&key, lookup, record);
                }
            }
            (Open::Get(batch), Answer::Stamps(stamps)) => {
                for ((_, lookup), stamp) in batch.into_iter().zip(stamps) {
                    if let Lookup::Stamp { id, run, number, .. } = lookup {
                        self.with_child(&id, |view| state::on_stamp_read(view, run, number, stamp));
                    }
                }
            }
            (Open::Collect(batch), Answer::Got(remaining)) => self.on_collected(batch, remaining),
            (Open::Acquire(ids), Answer::Acquired(outcomes)) => {
                for (id, outcome) in ids.into_iter().zip(outcomes) {
                    self.with_child(&id, |view| run::on_claim_outcome(view, outcome));
                }
            }
            (
                Open::Status(_)
                | Open::Publish(_)
                | Open::Release(_)
                | Open::Put(_)
                | Open::Get(_)
                | Open::Collect(_)
                | Open::Acquire(_),
                _,
            ) => self.emit_event(Event::bug("a backend response does not match its request type")),
        }
    }

    fn on_put_outcome(&mut self, write: Write, outcome: PutOutcome) {
        let Write { put, purpose, since } = write;
        if outcome != PutOutcome::Ambiguous {
            self.send_queue.note_success(&purpose);
        }
        match outcome {
            PutOutcome::Ambiguous
                if !self.note_put_failure(&purpose, "its outcome is unknown", true) => {}
            PutOutcome::Ambiguous => {
                self.note_change_failure(&purpose, None);
                self.send_queue.failed.puts.push(Write { put, purpose, since });
                self.retry_later();
            }
            PutOutcome::Applied => {
                let Put { key, record, .. } = put;
                self.merge_answered(&key, record.clone());
                if let Purpose::Change(id) = &purpose {
                    self.merge_overtaken(&id.child, &record);
                }
                self.on_written(purpose, &record);
            }
            // An earlier attempt was applied, and the child has since started or completed (R3).
            PutOutcome::Stale { current: Some(record) }
                if matches!(purpose, Purpose::Change(_))
                    && record.stamp.version == put.record.stamp.version =>
            {
                let put = Put { record, ..put };
                if self.session.has_compare_and_set() {
                    self.on_put_outcome(Write { put, purpose, since }, PutOutcome::Applied);
                } else {
                    self.note_change_failure(&purpose, None);
                    // Only the local replica may have the record, so replicate it again.
                    self.send_queue.put(put, purpose);
                }
            }
            PutOutcome::Stale { current } => {
                let found = current.as_ref().map(|current| current.stamp);
                if let Some(current) = current {
                    self.merge_answered(&put.key, current);
                }
                self.on_stale(purpose, &put, found);
            }
        }
    }

    /// Records a write's error, and whether it may have been applied. Returns whether its result is still awaited.
    fn note_put_failure(&mut self, purpose: &Purpose, error: &str, may_have_applied: bool) -> bool {
        self.send_queue.note_failure(purpose, error);
        if let Purpose::Child(id, ChildWrite::State { sequence, .. }) = purpose {
            return self.with_child(id, |view| {
                responses::on_state_failed(view, *sequence, error, may_have_applied)
            });
        }
        *purpose != Purpose::Withdrawn && self.is_awaited(purpose.request())
    }

    /// Merges a record from a response, and keeps it even if a snapshot in progress lacks it (R15).
    pub(in crate::node) fn merge_answered(&mut self, key: &Key, record: Record) {
        self.session.diff.observe_answered(key);
        self.merge_shared(key, record);
    }

    fn on_written(&mut self, purpose: Purpose, record: &Record) {
        match purpose {
            Purpose::Change(id) => self.on_change_written(&id, record.stamp),
            Purpose::MemberChange(request) => self.reply_about_member(request, Ok(())),
            Purpose::Child(id, ChildWrite::Fork) => self.on_fork_sent(&id, record),
            Purpose::Child(id, write) => {
                self.with_child(&id, |view| responses::on_written(view, write, record));
            }
            Purpose::Fact | Purpose::WriteBack | Purpose::Withdrawn => {}
        }
    }

    /// Handles a write that lost to the stored record, which has already been merged.
    fn on_stale(&mut self, purpose: Purpose, put: &Put, found: Option<Stamp>) {
        match purpose {
            Purpose::Change(id) => self.on_change_read(&id, found),
            Purpose::MemberChange(request) => self.put_member_change(request),
            Purpose::Child(id, write) => {
                self.with_child(&id, |view| responses::on_conflict(view, write, put, found));
            }
            // The expected stamp was only a guess, and a fact must replace any older record.
            Purpose::Fact if put.expect != Expect::Newer && found < Some(put.record.stamp) => {
                self.send_queue.put_in_background(put.key.clone(), put.record.clone());
            }
            Purpose::Fact | Purpose::WriteBack | Purpose::Withdrawn => {}
        }
    }

    fn on_request_failed(&mut self, open: Open, error: &MembershipError) {
        let retryable = error.is_retryable();
        match open {
            Open::Publish(keys) => self.on_publish_failed(keys, None),
            Open::Status(status) => self.on_publish_failed(Vec::new(), Some(status)),
            Open::Put(batch) => {
                let reason = error.to_string();
                for Write { put, purpose, since } in batch {
                    let is_ambiguous =
                        retryable && !matches!(error, MembershipError::Unavailable { .. });
                    if !self.note_put_failure(&purpose, &reason, is_ambiguous) {
                        continue;
                    }
                    // Markers are retried because an operator may fix the cause. A client's change
                    // is retried if an earlier attempt may have been applied, because it cannot be
                    // reported as refused.
                    let must_retry = purpose.is_mark() || self.may_have_run(&purpose);
                    let too_large = matches!(error, MembershipError::TooLarge { .. });
                    if retryable || (must_retry && !too_large) {
                        self.note_change_failure(&purpose, Some(error));
                        self.send_queue.failed.puts.push(Write { put, purpose, since });
                    } else {
                        self.on_put_refused(purpose, error);
                    }
                }
            }
            Open::Get(batch) => self.on_read_failed(batch, error),
            Open::Acquire(mut ids) => {
                let is_releasing = |child: &Child| child.detail().claim.is_releasing();
                ids.retain(|id| !self.children.get(id).is_some_and(is_releasing));

                let reason = if matches!(error, MembershipError::Ambiguous { .. }) {
                    StartWait::unconfirmed_claim_reason(error)
                } else {
                    error.to_string()
                };
                for id in &ids {
                    self.with_child(id, |view| run::on_claim_error(view, Some(&reason)));
                }
                self.send_queue.failed.acquires.extend(ids);
            }
            Open::Release(ids) => self.send_queue.failed.releases.extend(ids),
            Open::Collect(_) => return self.collector.end_request(),
            Open::Leave => return self.on_left(),
        }
        self.retry_later();
    }

    fn on_read_failed(&mut self, mut batch: Vec<(Key, Lookup)>, error: &MembershipError) {
        batch.retain(|(_, lookup)| self.is_awaited(lookup.request()));
        batch.retain(|(_, lookup)| match lookup {
            Lookup::Change(id) => !self.on_change_unreadable(id),
            Lookup::Stamp { id, run, number, .. } if !error.is_retryable() => {
                self.with_child(id, |view| state::confirm_by_commit(view, *run, *number));
                false
            }
            Lookup::State { .. } | Lookup::Value(_) | Lookup::Gone(_) | Lookup::Stamp { .. } => {
                true
            }
        });
        for request in batch.iter().filter_map(|(_, lookup)| lookup.request()) {
            self.note_request_failure(request, error);
        }
        self.send_queue.failed.gets.extend(batch);
    }

    /// Handles a write that the backend rejected permanently.
    fn on_put_refused(&mut self, purpose: Purpose, error: &MembershipError) {
        match purpose {
            Purpose::Change(id) => self.on_change_refused(&id, error),
            Purpose::MemberChange(request) => {
                self.reply_about_member(request, Err(RequestError::Refused(error.clone())));
            }
            Purpose::Child(id, ChildWrite::Fork) => self.report_state_lost(&id, error.to_string()),
            Purpose::Child(id, ChildWrite::State { sequence, .. }) => {
                self.with_child(&id, |view| responses::on_state_refused(view, sequence, error));
            }
            Purpose::Withdrawn => {}
            Purpose::Child(..) | Purpose::Fact | Purpose::WriteBack => {
                let what = format!("the backend rejected an internal record: {error}");
                self.emit_event(Event::Bug { what });
            }
        }
    }

    fn retry_later(&mut self) {
        let mut delay = self.send_queue.backoff.next_delay(self.generators.rng.next_u64());
        if is_mutated("retries at once") {
            delay = Duration::ZERO;
        }
        self.timers.arm_by(Timer::Retry, self.now.mono + delay);
    }

    fn on_found(&mut self, key: &Key, lookup: Lookup, record: Option<Record>) {
        if let Lookup::Gone(known) = lookup {
            self.on_removal_checked(key, known, record.as_ref().map(|it| it.stamp));
        }
        if let Some(record) = record.clone() {
            self.merge_answered(key, record);
        }

        match lookup {
            Lookup::Change(id) => self.on_change_read(&id, record.map(|record| record.stamp)),
            Lookup::Value(_) | Lookup::Gone(_) => {}
            Lookup::Stamp { id, run, number, .. } => {
                let stamp = record.map(|it| it.stamp);
                self.with_child(&id, |view| state::on_stamp_read(view, run, number, stamp));
            }
            Lookup::State { id, read, .. } => {
                self.with_child(&id, |view| responses::on_state_read(view, read, record));
            }
        }
    }
}
