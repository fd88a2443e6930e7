//! Executes cordon, uncordon, forget and remote drain requests (R17, R23).

use std::time::Duration;

use super::{
    in_flight::{MemberAction, MemberChange},
    outcome::{timed_out, unconfirmed},
};
use crate::{
    id::{BootId, MemberName, RequestId},
    membership::{Expect, Put},
    node::{
        Event, Node, Output, Reply, RequestError,
        send_queue::Purpose,
        timers::Timer,
        wire::{DrainOrder, MemberRecord, member_key, to_json},
    },
};

impl Node {
    pub(super) fn is_me(&self, name: &MemberName) -> bool {
        self.session.me.as_ref().is_some_and(|me| me.name == *name)
    }

    pub(super) fn on_cordon(&mut self, request: RequestId, name: MemberName, cordoned: bool) {
        let action = if cordoned { MemberAction::Cordon } else { MemberAction::Uncordon };
        self.change_live_member(request, name, |_| action);
    }

    pub(super) fn on_drain(&mut self, request: RequestId, name: MemberName, deadline: Duration) {
        if self.is_me(&name) {
            return self.begin_drain(Some(request), deadline);
        }
        let deadline_ms = u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX);
        self.change_live_member(request, name, |boot| {
            MemberAction::Drain(DrainOrder { boot, deadline_ms })
        });
    }

    pub(super) fn on_forget(&mut self, request: RequestId, name: MemberName) {
        let error = if self.members.by_name(&name).is_some() {
            RequestError::MemberIsLive { name }
        } else if self.has_failed(&name) {
            return self.change_member(request, name, MemberAction::Forget);
        } else {
            RequestError::UnknownFailedMember { name }
        };
        self.emit(Output::Reply(request, Reply::Member(Err(error))));
    }

    fn change_live_member(
        &mut self,
        request: RequestId,
        name: MemberName,
        action: impl FnOnce(BootId) -> MemberAction,
    ) {
        let Some(boot) = self.members.by_name(&name).map(|member| member.info.id.boot) else {
            let refused = Reply::Member(Err(RequestError::UnknownMember { name }));
            return self.emit(Output::Reply(request, refused));
        };
        self.change_member(request, name, action(boot));
    }

    fn change_member(&mut self, request: RequestId, name: MemberName, action: MemberAction) {
        let since = self.now.mono;
        let change = MemberChange { name, action, failure: None, may_have_applied: false, since };
        self.requests.members.insert(request, change);
        let until = since + self.config.request_timeout;
        self.timers.arm(Timer::Request(request), until);
        self.put_member_change(request);
    }

    /// Applies the request to the member's known record and writes the result.
    pub(in crate::node) fn put_member_change(&mut self, request: RequestId) {
        let Some(change) = self.requests.members.get(&request).cloned() else { return };
        let known = self.session.member_records.get(&change.name);
        let mut value: MemberRecord = known.map_or_default(|(_, value)| value.clone());
        match change.action {
            MemberAction::Cordon => value.cordoned = true,
            MemberAction::Uncordon => {
                value.cordoned = false;
                value.forgotten = false;
            }
            MemberAction::Drain(order) => value.drain = Some(order),
            MemberAction::Forget => {
                value.cordoned = true;
                value.forgotten = true;
            }
        }
        let Ok(bytes) = to_json(&value) else {
            return self.emit_event(Event::bug("a member's record has no JSON form"));
        };
        let record = self.generators.new_record(self.now, self.boot, Some(bytes));
        let put = Put { key: member_key(&change.name), record, expect: Expect::Newer };
        self.send_queue.put(put, Purpose::MemberChange(request));
    }

    pub(super) fn on_member_change_overdue(&mut self, request: RequestId) {
        self.abandon_writes(request);
        let Some(change) = self.requests.members.get(&request) else { return };
        let failure = self.name_taken().or_else(|| change.failure.clone());
        let error = timed_out(change.may_have_applied, failure, self.now.mono.since(change.since));
        self.reply_about_member(request, Err(error));
    }

    pub(in crate::node) fn reply_about_member(
        &mut self,
        request: RequestId,
        result: Result<(), RequestError>,
    ) {
        if let Some(change) = self.requests.members.remove(&request) {
            let result = match result {
                Err(error) if change.may_have_applied && !error.may_have_applied() => {
                    Err(unconfirmed(self.now.mono.since(change.since), &error.to_string()))
                }
                result => result,
            };
            self.timers.disarm(Timer::Request(request));
            self.emit(Output::Reply(request, Reply::Member(result)));
        }
    }

    /// Cordons this member on request or during a probation, and publishes its new view.
    pub(in crate::node) fn update_cordon(&mut self) {
        let cordoned = self.session.is_cordon_requested || self.failures.probation.is_active();
        if self.session.is_cordoned() == cordoned {
            return;
        }
        self.session.cordons = self.session.cordons.wrapping_add(1);
        let view = self.members.view(self.session.cordons);
        self.on_member_view(self.boot, Some(view));
        self.publisher.view_changed();
    }
}
