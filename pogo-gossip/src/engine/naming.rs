//! The last step of a join: acquiring a unique member name (R13).
//!
//! A session publishes itself under the requested name and waits for acknowledgements. If two
//! sessions do so concurrently, every peer picks the one with the higher incarnation and boot id.
//! The loser tries the next suffix or fails to join.

use pogo_core::{
    id::{MemberId, MemberName},
    membership::{MemberInfo, MemberStatus, MembershipError, NameChoice},
    time::Timestamp,
};

use super::{Engine, Output, SessionId, Target, sessions::State, timers::Timer, writes::Waiter};
use crate::peer::Address;

/// A joining session's attempt to acquire a name.
#[derive(Debug)]
pub(super) struct Attempt {
    choice: NameChoice,
    /// Numeric suffix of the name, with 1 meaning none. It only grows, so it identifies the
    /// attempt.
    suffix: u64,
    step: Step,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Waiting for cluster bootstrap.
    Waiting,
    /// Waiting to learn whether the name's current holder is alive.
    ProbingHolder { until: Timestamp },
    /// The name was published and awaits acknowledgement.
    Published,
    /// The name was published, but another process won it.
    Lost,
}

impl Attempt {
    pub(super) const fn new(choice: NameChoice) -> Self {
        Self { choice, suffix: 1, step: Step::Waiting }
    }

    /// Records that another process won the name.
    pub(super) const fn lose(&mut self) {
        self.step = Step::Lost;
    }

    fn name(&self) -> Result<MemberName, MembershipError> {
        Ok(self.choice.nth(self.suffix)?)
    }
}

/// The status of a name's current holder.
enum Holder {
    Nobody,
    Alive,
    /// The holder's peer has not responded yet and may be dead.
    Unconfirmed,
}

impl<A: Address> Engine<A> {
    /// Advances all joining sessions. Returns whether anything changed.
    pub(super) fn advance_joins(&mut self) -> bool {
        let joining = self.sessions.joining();
        if joining.is_empty() || !self.bootstrap.is_done() || !self.has_complete_view() {
            return false;
        }
        let mut changed = false;
        for session in joining {
            changed |= self.try_name(session);
        }
        changed
    }

    fn try_name(&mut self, id: SessionId) -> bool {
        let Some((step, name)) = self.attempt(id).map(|it| (it.step, it.name())) else {
            return false;
        };
        if step == Step::Published {
            return false;
        }
        let name = match name {
            Ok(name) => name,
            Err(error) => return self.fail_join(id, error),
        };
        if step == Step::Lost {
            return self.next_name(id, name);
        }
        if !self.may_use_name(self.config.me, &name) {
            return self.next_name(id, name);
        }
        match self.holder(id, &name) {
            Holder::Alive => self.next_name(id, name),
            Holder::Unconfirmed => match step {
                Step::ProbingHolder { until } if until <= self.now.mono => self.take_name(id, name),
                Step::ProbingHolder { .. } => false,
                Step::Waiting | Step::Published | Step::Lost => {
                    let until = self.detected_by(self.now.mono);
                    self.set_step(id, Step::ProbingHolder { until });
                    self.dial_holder(id, &name);
                    self.timers.arm(Timer::Naming(id), until);
                    true
                }
            },
            Holder::Nobody => self.take_name(id, name),
        }
    }

    fn attempt(&self, id: SessionId) -> Option<&Attempt> {
        match &self.sessions.get(id)?.state {
            State::Joining(attempt) => Some(attempt),
            State::Live(_) | State::Ended => None,
        }
    }

    fn set_step(&mut self, id: SessionId, step: Step) {
        if let Some(session) = self.sessions.get_mut(id)
            && let State::Joining(attempt) = &mut session.state
        {
            attempt.step = step;
        }
    }

    fn holder(&self, id: SessionId, name: &MemberName) -> Holder {
        let Some(session) = self.sessions.get(id) else { return Holder::Nobody };
        match self.view.holder(&session.scope, name) {
            Some(holder) if holder.info.id.boot == session.boot => Holder::Nobody,
            Some(holder) if holder.peer == self.config.me => Holder::Alive,
            Some(holder) if self.links.is_synced_with(holder.peer) => Holder::Alive,
            Some(_) => Holder::Unconfirmed,
            None => Holder::Nobody,
        }
    }

    /// Dials the peer that holds `name` to find out whether it is alive.
    fn dial_holder(&mut self, id: SessionId, name: &MemberName) {
        let holder = self.sessions.get(id).and_then(|it| self.view.holder(&it.scope, name));
        let holder = holder.and_then(|it| self.swim.peer(it.peer));
        if let Some(addr) = holder.map(|it| it.addr.clone()) {
            self.dial(Target::Peer(addr));
        }
    }

    /// Handles a name conflict: tries the next suffix if allowed, or fails the join.
    fn next_name(&mut self, id: SessionId, taken: MemberName) -> bool {
        let retry = match self.sessions.get_mut(id).map(|it| &mut it.state) {
            Some(State::Joining(attempt)) => {
                attempt.suffix = attempt.suffix.saturating_add(1);
                attempt.step = Step::Waiting;
                matches!(attempt.choice, NameChoice::Suffixed(_))
            }
            Some(State::Live(_) | State::Ended) | None => return false,
        };
        if retry {
            return true;
        }
        self.fail_join(id, MembershipError::NameTaken { name: taken })
    }

    pub(super) fn fail_join(&mut self, id: SessionId, error: MembershipError) -> bool {
        if let Some(session) = self.sessions.remove(id) {
            self.timers.disarm(Timer::Naming(id));
            let (scope, boot) = (session.scope, session.boot);
            self.withdraw_join(&scope, boot);
            self.emit(Output::JoinFailed { session: id, error });
        }
        true
    }

    fn take_name(&mut self, id: SessionId, name: MemberName) -> bool {
        let Some(session) = self.sessions.get(id) else { return false };
        let (scope, boot) = (session.scope.clone(), session.boot);
        let metadata = std::sync::Arc::clone(&session.metadata);
        let incarnation = self.view.incarnation(&scope, &name).at_start(self.now.wall);
        let member = MemberId { name, incarnation, boot };
        let info = MemberInfo { id: member, status: MemberStatus::Joining, metadata };
        let Some(suffix) = self.attempt(id).map(|it| it.suffix) else { return false };
        self.set_step(id, Step::Published);
        self.publish_joined(id, &scope, info, Waiter::Name(id, suffix));
        true
    }

    /// Completes a join once peers have acknowledged the published name.
    pub(super) fn name_is_known(&mut self, id: SessionId, suffix: u64) {
        let attempt = self.attempt(id).filter(|it| it.suffix == suffix);
        let is_published = attempt.is_some_and(|it| it.step == Step::Published);
        let Some(session) = self.sessions.get_mut(id).filter(|_| is_published) else { return };
        let Some(announced) = self.view.member(&session.scope, session.boot) else { return };
        let info = announced.info.clone();
        let me = info.id.clone();
        session.state = State::Live(info);
        self.emit(Output::Joined { session: id, me });
        self.send_snapshot(id);
    }
}
