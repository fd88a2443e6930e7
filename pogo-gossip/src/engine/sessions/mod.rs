//! Membership sessions of the supervisors in this process, and the delivery of their events.

mod events;
mod naming;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use pogo_core::{
    id::{BootId, MemberId, MemberName, Scope},
    membership::{Event, MemberInfo, MemberMetadata, MemberStatus, NameChoice, OwnedUpdate, Role},
    time::{Timestamp, WallTime},
};

use self::naming::Attempt;
pub(super) use self::naming::{NameStatus, NamingStep};
use super::{Output, SessionId, env::Env, timers::Timer, view::View};
use crate::{LOG, peer::Address};

/// One supervisor's membership session.
#[derive(Debug)]
pub(super) struct Session {
    scope: Scope,
    boot: BootId,
    metadata: Arc<MemberMetadata>,
    state: State,
    /// Members that failed during the join, with their last published records.
    missed: Vec<(MemberId, Vec<OwnedUpdate>)>,
}

/// Life cycle state of a session.
#[derive(Debug)]
enum State {
    /// Waiting for cluster bootstrap, then for a name.
    Joining(Attempt),
    /// The member has joined.
    Live(MemberInfo),
    /// The member left or was evicted, but the session has not been dropped yet.
    Ended,
}

impl Session {
    pub(super) const fn scope(&self) -> &Scope {
        &self.scope
    }

    pub(super) const fn boot(&self) -> BootId {
        self.boot
    }

    pub(super) const fn is_joining(&self) -> bool {
        matches!(self.state, State::Joining(_))
    }

    pub(super) const fn is_live(&self) -> bool {
        matches!(self.state, State::Live(_))
    }

    pub(super) const fn member(&self) -> Option<&MemberInfo> {
        if let State::Live(info) = &self.state { Some(info) } else { None }
    }

    pub(super) fn wants_to_vote(&self) -> bool {
        self.metadata.role() == Role::Voter
    }

    /// Returns the member that this session becomes if it acquires `name` at `wall`.
    pub(super) fn member_named(&self, name: MemberName, view: &View, wall: WallTime) -> MemberInfo {
        let incarnation = view.incarnation(&self.scope, &name).at_start(wall);
        MemberInfo {
            id: MemberId { name, incarnation, boot: self.boot },
            status: MemberStatus::Joining,
            metadata: Arc::clone(&self.metadata),
        }
    }
}

/// All sessions of this peer.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    all: BTreeMap<SessionId, Session>,
}

impl Sessions {
    pub(super) fn open(
        &mut self,
        id: SessionId,
        scope: Scope,
        name: NameChoice,
        boot: BootId,
        metadata: MemberMetadata,
    ) {
        let state = State::Joining(Attempt::new(name));
        let metadata = Arc::new(metadata);
        self.all.insert(id, Session { scope, boot, metadata, state, missed: Vec::new() });
    }

    /// Advances the attempt of a joining session to acquire a name. `status` looks a name up. If
    /// its holder must be probed, the probe ends at `probe_until`.
    pub(super) fn advance_naming(
        &mut self,
        id: SessionId,
        status: impl FnOnce(&Scope, BootId, &MemberName) -> NameStatus,
        now: Timestamp,
        probe_until: Timestamp,
    ) -> NamingStep {
        match self.all.get_mut(&id) {
            Some(Session { scope, boot, state: State::Joining(attempt), .. }) => {
                attempt.advance(|name| status(scope, *boot, name), now, probe_until)
            }
            Some(_) | None => NamingStep::Wait,
        }
    }

    /// Completes a join once peers have acknowledged the name with `suffix`. Returns whether the
    /// session has become live, and so needs its snapshot.
    pub(super) fn complete_join<A: Address>(
        &mut self,
        id: SessionId,
        suffix: u64,
        view: &View,
        env: &mut Env<A>,
    ) -> bool {
        let Some(session) = self.all.get_mut(&id) else { return false };
        if !matches!(&session.state, State::Joining(attempt) if attempt.has_published(suffix)) {
            return false;
        }
        let Some(announced) = view.member(&session.scope, session.boot) else { return false };

        session.state = State::Live(announced.info.clone());
        env.emit(Output::Joined { session: id, me: announced.info.id.clone() });
        true
    }

    /// Changes the status of a live session, and returns the member to publish.
    pub(super) fn set_status(&mut self, id: SessionId, status: MemberStatus) -> Option<MemberInfo> {
        let State::Live(info) = &mut self.all.get_mut(&id)?.state else { return None };
        info.status = status;
        Some(info.clone())
    }

    /// Ends a live session, and returns the scope and boot id of its member.
    pub(super) fn leave<A: Address>(
        &mut self,
        id: SessionId,
        env: &mut Env<A>,
    ) -> Option<(Scope, BootId)> {
        let member = self.live(id).map(|session| (session.scope.clone(), session.boot))?;
        self.end(id, env);
        Some(member)
    }

    /// Evicts the live sessions of a member that rejoins.
    pub(super) fn evict_former<A: Address>(
        &mut self,
        scope: &Scope,
        boot: BootId,
        env: &mut Env<A>,
    ) {
        let former = self.live_in(scope).filter(|(_, other)| *other == boot);
        let former: Vec<SessionId> = former.map(|(id, _)| id).collect();
        for id in former {
            self.evict(id, env);
        }
    }

    /// Handles losing a name to a newer process. A live session is evicted and may rejoin under
    /// another name. Returns whether one was evicted.
    pub(super) fn lose_name<A: Address>(
        &mut self,
        scope: &Scope,
        boot: BootId,
        env: &mut Env<A>,
    ) -> bool {
        let Some(id) = self.of(scope, boot) else { return false };
        if let Some(Session { state: State::Joining(attempt), .. }) = self.all.get_mut(&id) {
            attempt.lose();
            return false;
        }

        tracing::info!(target: LOG, session = ?id, "evicted: a newer process has taken this member's name");
        self.evict(id, env);
        true
    }

    pub(super) fn remove<A: Address>(
        &mut self,
        id: SessionId,
        env: &mut Env<A>,
    ) -> Option<Session> {
        env.timers.disarm(Timer::Naming(id));
        self.all.remove(&id)
    }

    pub(super) fn get(&self, id: SessionId) -> Option<&Session> {
        self.all.get(&id)
    }

    /// Returns the session `id` if it may make requests.
    pub(super) fn live(&self, id: SessionId) -> Option<&Session> {
        self.all.get(&id).filter(|session| session.is_live())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn has_joining(&self) -> bool {
        self.all.values().any(Session::is_joining)
    }

    /// Returns the sessions that are still joining.
    pub(super) fn joining(&self) -> Vec<SessionId> {
        self.all.iter().filter(|(_, session)| session.is_joining()).map(|(id, _)| *id).collect()
    }

    /// Returns whether this peer has sessions, and none of them may form a cluster.
    pub(super) fn are_all_clients(&self) -> bool {
        !self.all.is_empty()
            && self.all.values().all(|session| session.metadata.role() == Role::Client)
    }

    /// Returns whether the member of any session wants to vote.
    pub(super) fn has_applicant(&self) -> bool {
        self.all.values().any(Session::wants_to_vote)
    }

    /// Returns the newest session of a local member that has not ended.
    pub(super) fn of(&self, scope: &Scope, boot: BootId) -> Option<SessionId> {
        let open = self.all.iter().filter(|(_, session)| !matches!(session.state, State::Ended));
        let of_member = open.filter(|(_, session)| session.scope == *scope && session.boot == boot);
        of_member.map(|(id, _)| *id).next_back()
    }

    fn live_in(&self, scope: &Scope) -> impl Iterator<Item = (SessionId, BootId)> {
        let sessions = self.all.iter();
        let live =
            sessions.filter(move |(_, session)| session.is_live() && session.scope == *scope);
        live.map(|(id, session)| (*id, session.boot))
    }

    fn evict<A: Address>(&mut self, id: SessionId, env: &mut Env<A>) {
        self.end(id, env);
        env.emit(Output::Event { session: id, event: Event::Evicted });
    }

    fn end<A: Address>(&mut self, id: SessionId, env: &mut Env<A>) {
        if let Some(session) = self.all.get_mut(&id) {
            session.state = State::Ended;
        }
        env.timers.disarm(Timer::Naming(id));
    }
}
