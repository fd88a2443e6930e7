//! Drives a join: bootstrap for the peer (R12), then a name for each session (R13).

use std::time::Duration;

use pogo_core::{
    id::{MemberName, Scope},
    membership::{Event, MembershipError},
};

use crate::{
    engine::{
        Engine, LinkId, Output, SessionId,
        bootstrap::{Members, Search},
        dialling::target_of,
        sessions::{NameStatus, NamingStep},
        timers::Timer,
        topology::Topology,
        writes::Waiter,
    },
    message::Message,
    peer::{Address, Life},
};

impl<A: Address> Engine<A> {
    /// Lifts the protections of stored state: a timeout may found a cluster, clusters with state merge, and a non-voter
    /// acknowledges writes from its memory. Must be called before the first input.
    pub const fn accept_loss(&mut self) {
        self.accepts_loss = true;
        self.bootstrap.accept_loss();
    }

    /// Returns whether the first join must not time out: it waits for evidence that no cluster exists, has received data
    /// within its timeout, or is in its final, time-limited steps.
    pub fn is_join_progressing(&self) -> bool {
        self.bootstrap.is_progressing(self.env.now.mono)
    }

    /// Starts searching for peers when the first session tries to join.
    pub(in crate::engine) fn begin_bootstrap(&mut self, within: Duration) {
        if self.bootstrap.begin(within, &mut self.env) {
            let topology = Topology::new(&self.swim, &self.links, &self.view);
            self.dialler.discover(within, &topology, &mut self.env);
        }
    }

    pub(in crate::engine) fn advance_bootstrap(&mut self) {
        if !self.bootstrap.is_discovering() {
            return;
        }

        if let Err(error) = self.skew.check(self.env.now) {
            // The clocks may be corrected before a retry.
            self.sample_clocks(self.swim.live_peers().collect());
            return self.fail_joins(&error);
        }

        let topology = Topology::new(&self.swim, &self.links, &self.view);
        let members = self.local_members();
        let now = self.env.now.mono;
        match self.bootstrap.review_search(self.dialler.seeds(), &topology, members, now) {
            Search::Continue => {}
            Search::Read(link) => {
                self.bootstrap.read_from(link, self.shared.len(), &mut self.env);
                self.request_shared_records(link);
            }
            Search::Rejected(error) => self.fail_joins(&error),
            Search::FormAlone => self.finish_bootstrap(),
        }
    }

    pub(in crate::engine) fn local_members(&self) -> Members {
        if self.sessions.are_all_clients() {
            Members::Clients
        } else if self.has_disk || self.sessions.has_applicant() {
            Members::Founders
        } else {
            Members::WithoutStorage
        }
    }

    /// Requests the missing shared records if `link` is the source for bootstrap.
    pub(super) fn request_shared_records(&mut self, link: LinkId) {
        if let Some(request) = self.bootstrap.request(link, &self.shared) {
            self.links.send(link, Message::Sync(request), &mut self.env);
        }
    }

    /// Handles the completion of a snapshot or an anti-entropy round on `link`.
    pub(super) fn on_copied(&mut self, link: LinkId) {
        if self.bootstrap.is_reading(link) {
            self.finish_bootstrap();
        }
        if self.bootstrap.is_done() {
            self.links.mark_copied(link);
        }
    }

    fn finish_bootstrap(&mut self) {
        self.bootstrap.finish(&mut self.env);
        for (link, root) in self.links.take_deferred_roots() {
            self.on_message(link, Message::Sync(root));
        }

        // The snapshot may be incomplete: its source may be new too, or may have received a record
        // after sending the corresponding page.
        let others: Vec<LinkId> = self.links.in_step().collect();
        for link in others {
            self.links.send(link, Message::Sync(self.shared.compare()), &mut self.env);
        }
    }

    /// Advances all joining sessions. Returns whether anything changed.
    pub(in crate::engine) fn advance_joins(&mut self) -> bool {
        let joining = self.sessions.joining();
        let now = self.env.now.mono;
        if joining.is_empty()
            || !self.bootstrap.has_complete_view(self.dialler.seeds(), &self.topology(), now)
        {
            return false;
        }

        let mut changed = false;
        for session in joining {
            changed |= self.advance_naming(session);
        }
        changed
    }

    /// Takes the next step towards a session's name. Returns whether anything changed.
    fn advance_naming(&mut self, id: SessionId) -> bool {
        let topology = Topology::new(&self.swim, &self.links, &self.view);
        let status = |scope: &Scope, boot, name: &MemberName| {
            if self.config.trust.may_use_name(self.config.me, name, &self.swim) {
                NameStatus::of(scope, boot, name, &topology)
            } else {
                NameStatus::Taken
            }
        };

        let now = self.env.now.mono;
        let probe_until = now + self.config.timing.detection;
        match self.sessions.advance_naming(id, status, now, probe_until) {
            NamingStep::Wait => return false,
            NamingStep::Retry => {}
            NamingStep::Probe(holder) => {
                if let Some(target) = target_of(holder, &self.swim) {
                    self.dialler.dial(target, &topology, &mut self.env);
                }
                self.env.timers.arm(Timer::Naming(id), probe_until);
            }
            NamingStep::Publish { name, suffix } => {
                self.publish_joining(id, name, Waiter::Name(id, suffix));
            }
            NamingStep::Fail(error) => self.fail_join(id, error),
        }
        true
    }

    /// Completes a join once peers have acknowledged the published name.
    pub(super) fn complete_join(&mut self, id: SessionId, suffix: u64) {
        if self.sessions.complete_join(id, suffix, &self.view, &mut self.env) {
            let mut notices =
                Vec::from_iter(self.may_have_unknown_members().then_some(Event::StrangerLost));
            notices.extend(self.quorum_event(id));
            self.voters.needs_review = true;

            self.sessions.send_snapshot(
                id,
                &self.view,
                &mut self.shared,
                &self.owned,
                notices,
                &mut self.env,
            );
        }
    }

    /// Returns whether unknown members may be running: a peer failed before entering the view, or
    /// no seed or former peer has responded.
    fn may_have_unknown_members(&self) -> bool {
        let mut failed = self.swim.peers().filter(|state| state.life == Life::Dead);
        let seeds = self.dialler.seeds();
        let has_silent_address = seeds.has_unseen() || seeds.has_silent_former_peer();
        (has_silent_address && self.swim.is_alone())
            || failed.any(|state| !self.view.knows_members_of(state.peer))
    }

    fn fail_joins(&mut self, error: &MembershipError) {
        self.bootstrap.abort(&mut self.env);
        for session in self.sessions.joining() {
            self.fail_join(session, error.clone());
        }
        self.close_all();
    }

    fn fail_join(&mut self, id: SessionId, error: MembershipError) {
        if let Some(session) = self.sessions.remove(id, &mut self.env) {
            self.withdraw_join(session.scope(), session.boot());
            self.env.emit(Output::JoinFailed { session: id, error });
        }
    }
}
