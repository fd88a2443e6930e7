//! Builds the event feed of each session: a snapshot, followed by changes.

use std::mem;

use pogo_core::{
    id::{BootId, MemberId, Scope},
    membership::Event,
    record::Record,
};

use super::Sessions;
use crate::{
    engine::{
        Output, SessionId,
        env::Env,
        view::{Announced, View},
    },
    owned_records::OwnedStore,
    peer::Address,
    shared_records::{ScopedKey, SharedStore},
};

/// Number of records per snapshot event.
const CHUNK: usize = 512;
/// Maximum number of member failures buffered for a joining session. The newest are kept.
const MAX_MISSED_FAILURES: usize = 64;

impl Sessions {
    /// Returns whether `scope` has a live session other than `author`'s. Usually it does not, and
    /// the caller can skip building an event.
    pub(in crate::engine) fn has_listener(&self, scope: &Scope, author: Option<BootId>) -> bool {
        self.live_in(scope).any(|(_, boot)| author != Some(boot))
    }

    /// Sends an event to all live sessions in `scope` except `author`'s.
    pub(in crate::engine) fn notify<A: Address>(
        &self,
        scope: &Scope,
        author: Option<BootId>,
        event: Event,
        env: &mut Env<A>,
    ) {
        let listeners = self.live_in(scope).filter(|(_, boot)| author != Some(*boot));
        let listeners: Vec<_> = listeners.collect();
        for (event, (session, _)) in std::iter::repeat_n(event, listeners.len()).zip(listeners) {
            env.emit(Output::Event { session, event });
        }
    }

    /// Notifies sessions of newly merged shared records.
    pub(in crate::engine) fn notify_shared<A: Address>(
        &self,
        mut records: Vec<(ScopedKey, Record)>,
        author: Option<BootId>,
        env: &mut Env<A>,
    ) {
        records.sort_by(|(one, _), (other, _)| one.scope.cmp(&other.scope));
        while let Some(scope) = records.last().map(|(key, _)| key.scope.clone()) {
            // Usually all records have the same scope, so the allocation can be reused.
            let mut batch = match records.partition_point(|(key, _)| key.scope < scope) {
                0 => mem::take(&mut records),
                first => records.split_off(first),
            };
            batch.shrink_to(2 * batch.len());
            let batch = batch.into_iter().map(|(key, record)| (key.key, record));
            self.notify(&scope, author, Event::Shared(batch.collect()), env);
        }
    }

    /// Notifies sessions of collected shared records.
    pub(in crate::engine) fn notify_removed<A: Address>(
        &self,
        gone: Vec<ScopedKey>,
        env: &mut Env<A>,
    ) {
        for ScopedKey { scope, key } in gone {
            self.notify(&scope, None, Event::SharedGone(vec![key]), env);
        }
    }

    /// Buffers a member failure for joining sessions, which would otherwise never learn of it.
    pub(in crate::engine) fn buffer_failure(
        &mut self,
        scope: &Scope,
        gone: &Announced,
        owned: &OwnedStore,
    ) {
        let joining = self.all.values_mut().filter(|session| session.is_joining());
        let others =
            joining.filter(|session| session.scope == *scope && session.boot != gone.info.id.boot);
        for session in others {
            if session.missed.len() >= MAX_MISSED_FAILURES {
                session.missed.remove(0);
            }
            session.missed.push((gone.info.id.clone(), gone.published(scope, owned)));
        }
    }

    /// Sends the full cluster state to a session that has just joined. `notices` end the snapshot.
    pub(in crate::engine) fn send_snapshot<A: Address>(
        &mut self,
        id: SessionId,
        view: &View,
        shared: &mut SharedStore,
        owned: &OwnedStore,
        notices: Vec<Event>,
        env: &mut Env<A>,
    ) {
        let Some(session) = self.all.get_mut(&id) else { return };
        let scope = &session.scope;

        let mut events = vec![Event::Reset { rolled_back: false }];
        events.extend(view.members(scope).map(|member| Event::MemberUp(member.info.clone())));

        let records = shared.snapshot(scope);
        events.extend(records.chunks(CHUNK).map(|part| Event::Shared(part.to_vec())));

        for member in view.members(scope).filter(|member| member.info.id.boot != session.boot) {
            let updates = member.published(scope, owned);
            if !updates.is_empty() {
                events.push(Event::Owned(member.info.id.clone(), updates));
            }
        }

        let is_gone = |(member, _): &(MemberId, _)| view.member(scope, member.boot).is_none();
        let missed = mem::take(&mut session.missed).into_iter().filter(is_gone);
        events.extend(missed.map(|(member, updates)| Event::Lost(member, updates)));

        events.extend(notices);
        events.push(Event::Synced);
        for event in events {
            env.emit(Output::Event { session: id, event });
        }
    }
}
