//! Takes the local members through the steps of the [list of voters](crate::voter_list), and publishes their roles (R42).

use std::{collections::BTreeSet, mem, num::NonZeroU32, sync::Arc, time::Duration};

use pogo_core::{
    id::Scope,
    membership::{Event, MemberInfo, QuorumHealth, Role},
    mutant::is_mutated,
};

use crate::{
    LOG,
    engine::{
        Engine, Form, LinkId, Output, SessionId,
        dialling::target_of,
        timers::Timer,
        topology::Topology,
        view::Announced,
        voters::{Copying, Defect, Seeker, Settings, Standing, Transfer, health, survey},
        writes::Waiter,
    },
    message::Message,
    peer::Address,
    request_id::{DumpStep, RequestId},
    shared_records::SyncMessage,
    voter_list::{Applicant, Candidacy, Claim, Cluster, DiskId, Source, Step},
};

/// How often in a detection window the voters are reviewed without a cause. That notices timeouts, clocks and `pogo forget`.
const REVIEWS_PER_WINDOW: u32 = 4;

impl<A: Address> Engine<A> {
    /// Lets this peer's members vote only with a seat in the list of voters. Must be called before the first input.
    pub fn use_voter_list(&mut self, size: NonZeroU32, disk: DiskId) {
        self.voters.settings =
            (!is_mutated("voters need no seat")).then_some(Settings { size, disk });
    }

    /// Registers a session whose join may take `within`.
    pub(in crate::engine) fn add_seeker(&mut self, id: SessionId, within: Duration) {
        let may_time_out = self.accepts_loss && self.config.form == Form::Alone;
        let founds_at = may_time_out.then(|| self.env.now.mono + within);
        self.voters.seekers.insert(id, Seeker { founds_at, ..Seeker::default() });
    }

    /// Applies the changes of the lists, and takes each local member one step further. Returns whether a review was due.
    pub(in crate::engine) fn review_voters(&mut self) -> bool {
        if self.shared.take_voter_list_change() {
            self.read_voter_lists();
        }
        if !mem::take(&mut self.voters.needs_review) {
            return false;
        }

        if mem::take(&mut self.voters.needs_probes) {
            self.send_quorum_probes();
        }

        self.voters.seekers.retain(|id, _| self.sessions.get(*id).is_some());
        for id in self.voters.seekers.keys().copied().collect::<Vec<_>>() {
            self.review_session(id);
        }
        true
    }

    pub(in crate::engine) fn on_voters_due(&mut self) {
        self.voters.needs_review = true;
        if self.voters.settings.is_some() {
            self.check_own_clock();
        }
    }

    fn read_voter_lists(&mut self) {
        // Voters without disks found a new list whenever all of them restart, and must then absorb the remaining members.
        let mut has_changed =
            self.has_disk && !self.accepts_loss && self.shared.mark_lists_with_state();
        for scope in self.shared.listed_scopes() {
            if let Some(list) = self.shared.voter_list(scope) {
                has_changed |= self.view.set_voter_list(scope, list);
            }
        }
        if has_changed {
            self.voters.needs_review = true;
            self.send_voter_lists(self.links.all());
        }
    }

    /// Sends the lists without flow control. No later acknowledgement may overtake them on any link, or its receiver could
    /// count it together with that of a replaced voter.
    ///
    /// The lists of all scopes are sent with their seals and marks, so that no peer relays the records of another cluster unnoticed.
    pub(super) fn send_voter_lists(&mut self, links: Vec<LinkId>) {
        let shared = &self.shared;
        let records_of = |scope| {
            [shared.voter_list_record(scope), shared.seal_record(scope), shared.state_mark(scope)]
        };
        let records: Vec<_> = self.shared.listed_scopes().flat_map(records_of).flatten().collect();
        if !records.is_empty() && !links.is_empty() {
            let message = Message::Sync(SyncMessage::Records { records, last: false });
            self.links.send_to_all(links, message, &mut self.env);
        }
    }

    fn review_session(&mut self, id: SessionId) {
        let Some(session) = self.sessions.live(id) else { return };
        let scope = session.scope().clone();
        let me = self.view.member(&scope, session.boot()).and_then(Announced::applicant);

        if self.configured_quorum(&scope).is_some() {
            if !self.env.timers.is_armed(Timer::Voters) {
                let interval = self.config.timing.detection / REVIEWS_PER_WINDOW;
                self.env.arm_after(Timer::Voters, interval);
            }

            let cluster = survey(&scope, &self.view, &self.shared, self.env.now.wall);
            if let Some(me) = me.filter(|me| cluster.applicants.contains(me)) {
                self.take_step(id, &scope, &cluster, &me);
            }
            self.publish_standing(id, &scope);
        }

        if let Some(event) = self.quorum_event(id) {
            self.env.emit(Output::Event { session: id, event });
        }
    }

    fn configured_quorum(&self, scope: &Scope) -> Option<NonZeroU32> {
        let of_others =
            || self.view.members(scope).find_map(|member| Some(member.standing.candidacy?.size));
        self.voters.settings.map(|settings| settings.size).or_else(of_others)
    }

    /// Returns the event that a session needs if the quorum's health has changed.
    pub(super) fn quorum_event(&mut self, id: SessionId) -> Option<Event> {
        let scope = self.sessions.get(id)?.scope();
        let current = self.configured_quorum(scope).map(|size| {
            let cluster = survey(scope, &self.view, &self.shared, self.env.now.wall);
            health(&cluster, scope, &self.view, size)
        });

        let seeker = self.voters.seekers.get_mut(&id).filter(|seeker| seeker.health != current)?;
        let before = mem::replace(&mut seeker.health, current.clone());

        let name = &self.sessions.get(id)?.member()?.id.name;
        let reason = |health: &QuorumHealth| {
            health.unusable.get(name).or_else(|| health.candidates.get(name)).cloned()
        };
        if let Some(now) = current.as_ref().filter(|health| !health.is_admitting).and_then(reason)
            && before.as_ref().and_then(reason).as_ref() != Some(&now)
        {
            tracing::info!(target: LOG, reason = now, "this member does not count towards a quorum");
        }

        Some(Event::Quorum(current.map(Arc::new)))
    }

    fn take_step(&mut self, id: SessionId, scope: &Scope, cluster: &Cluster, me: &Applicant) {
        let changed = match cluster.next_step(me) {
            Step::Vote | Step::Wait(_) => None,
            Step::Write(list) => Some(list),
            Step::Copy { claim, sources, may_lose_writes } => {
                if !self.copy_from(id, scope, claim, sources) {
                    return;
                }
                if let Some(seeker) = self.voters.seekers.get_mut(&id).filter(|_| may_lose_writes) {
                    seeker.may_have_lost_writes = true;
                    tracing::error!(target: LOG, "a quorum of voters has lost its data, so acknowledged writes may be lost");
                }
                cluster.list.as_ref().and_then(|list| list.admitting(me))
            }
        };

        if let Some(list) = changed {
            self.shared.merge_voter_list(scope, &list);
            self.read_voter_lists();
        }
    }

    /// Begins the missing transfers. Returns whether the records of all `sources` are durable here.
    fn copy_from(
        &mut self,
        id: SessionId,
        scope: &Scope,
        claim: Claim,
        mut sources: BTreeSet<Source>,
    ) -> bool {
        // The members of this peer share their records.
        sources.retain(|source| {
            self.view.holder(scope, &source.name).is_none_or(|holder| holder.peer != self.config.me)
        });

        let earlier = self.voters.seekers.get_mut(&id).and_then(|seeker| seeker.copying.take());
        let mut copying =
            earlier.filter(|copying| copying.claim == claim).unwrap_or_else(|| Copying::new(claim));
        for source in &sources {
            if copying.lacks(source, |link| self.links.contains(link))
                && let Some(transfer) = self.begin_transfer(scope, source)
            {
                copying.add(source.clone(), transfer);
            }
        }

        let is_durable = copying.finish(&sources, &mut self.voters.flushes);
        if let Some(seeker) = self.voters.seekers.get_mut(&id) {
            seeker.copying = (!is_durable).then_some(copying);
        }
        is_durable
    }

    fn begin_transfer(&mut self, scope: &Scope, source: &Source) -> Option<Transfer> {
        let peer = self.view.holder(scope, &source.name)?.peer;
        let Some(link) = self.links.subscribed(peer) else {
            let topology = Topology::new(&self.swim, &self.links, &self.view);
            self.dialler.dial(target_of(peer, &self.swim)?, &topology, &mut self.env);
            return None;
        };

        let batch = self.writes.reserve_id();
        let dump = self.dumps.reserve_number();
        let records = vec![self.shared.voter_list_record(scope)?];

        for message in [
            Message::Put { batch, records, more: false },
            Message::empty_read(RequestId::dump(dump, DumpStep::Sync)),
            Message::Sync(self.shared.leaf_hashes()),
        ] {
            self.links.send(link, message, &mut self.env);
        }
        Some(Transfer { link, write: Some(batch), dump: Some(dump) })
    }

    /// Gives the member of a session the role that follows from the list, and returns its standing.
    pub(super) fn apply_standing(&self, id: SessionId, info: &mut MemberInfo) -> Option<Standing> {
        let Settings { size, disk } = self.voters.settings?;
        let session = self.sessions.get(id).filter(|session| session.wants_to_vote())?;
        let seeker = self.voters.seekers.get(&id)?;

        let list = self.view.voter_list(session.scope());
        let has_waited =
            list.is_none() && seeker.founds_at.is_some_and(|at| at <= self.env.now.mono);
        let candidacy = Some(Candidacy { disk, size, has_waited });

        let votes = Applicant { name: info.id.name.clone(), candidacy }.votes(list)
            && !self.skew.is_ahead();
        let role = if votes { Role::Voter } else { Role::NonVoter };
        if info.metadata.role() != role {
            Arc::make_mut(&mut info.metadata).set_role(role);
        }

        let defect = if self.skew.is_ahead() {
            Some(Defect::Clock)
        } else {
            self.writes.is_disk_failing().then_some(Defect::Disk)
        };
        Some(Standing { candidacy, defect, may_have_lost_writes: seeker.may_have_lost_writes })
    }

    /// Publishes the role and the standing of a live member if they have changed.
    fn publish_standing(&mut self, id: SessionId, scope: &Scope) {
        let published =
            self.sessions.live(id).and_then(|session| self.view.member(scope, session.boot()));
        let Some(published) = published else { return };
        let mut info = published.info.clone();
        let Some(standing) = self.apply_standing(id, &mut info) else { return };

        if info != published.info || standing != published.standing {
            self.publish_member(id, scope, info, Vec::new(), Waiter::Nobody);
        }
    }

    /// Offers the seat of a member that has left to the candidates.
    pub(super) fn vacate_seat(&mut self, scope: &Scope, member: &Announced) {
        let listed = self.view.voter_list(scope).zip(member.applicant());
        if let Some(list) = listed.and_then(|(list, member)| list.after_leave_of(&member)) {
            self.shared.merge_voter_list(scope, &list);
        }
    }
}
