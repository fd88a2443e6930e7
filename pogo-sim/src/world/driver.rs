//! The simulated driver: passes inputs to nodes, executes their outputs in order, and relays
//! backend requests.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{MemberName, RequestId},
    membership::{Event, MemberStatus, MembershipError},
    node::{self, Answer, ChildInfo, Input, MemberView, MembershipRequest, Node, Output, Status},
    time::Timestamp,
};

use super::{
    World,
    backend::{BackendOutput, Delivery, Joiner, Session, spec_child},
    boot_id,
    children::stop_reason,
    events::{Process, SimEvent},
    host::{Host, RunningProcess},
    node_config,
    stalls::Stall,
};
use crate::{
    coverage::Watch,
    invariant::Observer,
    invariant::{Allowances, LOCAL_CONSISTENCY},
    observation::Observation,
    plan::BackendKind,
    promise::UserEvent,
    trace_event::Fact,
};

/// Pause before a join that was refused is tried again.
pub(super) const JOIN_PAUSE: Duration = Duration::from_millis(250);
/// Mean time of a request from a supervisor to the engine or adapter in its own process.
const HOP: Duration = Duration::from_micros(20);
/// The maximum number of nested `ReadContact` outputs before the node counts as livelocked.
const MAX_CONTACT_DEPTH: u32 = 16;
/// The number of inputs between a node's consistency checks. The check visits every child, so the
/// interval grows to the number of children if that is larger.
const CHECK_EVERY: u64 = 128;
/// A write of at most this many bytes takes no time to send.
const SMALL_WRITE: usize = 16 * 1024;
impl World {
    /// Starts the process of a host.
    pub(super) fn boot(&mut self, name: &MemberName) {
        let metadata = self.metadata(self.hosts.get(name).map_or(name, |it| &it.name));
        let Some(host) = self.hosts.get_mut(name).filter(|host| host.up.is_none()) else { return };
        host.starts += 1;
        let start = host.starts;
        let clock = host.clock.starting(self.now);
        let boot = boot_id(self.draws, name, start);
        let seed = self.draws.bits("node", name.as_str(), start);
        let mut config = node_config(&self.options, metadata);
        config.check_moves = self.options.check_moves || self.has_defects;
        let (real, handles) = self
            .application
            .as_ref()
            .map(|it| it.boot(name, &mut config, clock, &self.options, seed))
            .unzip();
        let node = Node::new(config, boot, seed, clock.read(self.now));
        host.up = Some(RunningProcess {
            node,
            boot,
            clock,
            session: None,
            joins: 0,
            quorum: self.options.quorum.filter(|_| self.options.backend == BackendKind::Gossip),
            wakes_at: None,
            delivers_at: None,
            view: None,
            runs: BTreeMap::new(),
            fences: BTreeMap::new(),
            stall: Stall::default(),
            is_fenced: false,
            real,
            handles,
            has_changed: false,
            requested_drain: None,
            observer: Observer::default(),
            uplink_free_at: self.now,
            published_by: self.now,
        });
        let process = host.process(name);
        self.backend.configure_quorum(self.options.quorum);
        self.backend.boot(self.now, &process, clock);
        self.record(Fact::Booted { host: name.clone(), boot });
        self.join_soon(name);
    }

    fn join_soon(&mut self, name: &MemberName) {
        let Some((process, up)) = self.process(name) else { return };
        let mean = self.options.latency;
        let counter = process.start << 32 | up.joins;
        let after = self.draws.exponential("join", name.as_str(), counter, mean);
        self.queue.add(self.now + after, SimEvent::Join(process));
    }

    pub(super) fn join(&mut self, process: &Process) {
        self.sessions += 1;
        let session = Session(self.sessions);
        let Some(up) = self.current(process) else { return };
        up.joins += 1;
        let boot = up.boot;
        let Some(name) = self.hosts.get(&process.host).map(|host| host.name.clone()) else {
            return;
        };
        let joiner = Joiner { process: process.clone(), name, session, boot };
        let mut clock = self.clock(&process.host);
        clock.mono = self.now;
        let metadata = self.metadata(&joiner.name);
        self.backend.join(clock, joiner, metadata);
        self.deliver_backend_outputs();
    }

    /// Delivers pending backend outputs to the processes that are still running.
    pub(super) fn deliver_backend_outputs(&mut self) {
        while let Some(Delivery { process, what }) = self.backend.poll_delivery() {
            if !self.handle_twin_output(&process, &what) {
                self.dispatch(SimEvent::Delivery(process, what));
            }
        }
    }

    pub(super) fn handle_backend_output(&mut self, process: &Process, what: BackendOutput) {
        let host = &process.host;
        match what {
            BackendOutput::Joined(session, me, mut capabilities) => {
                if let Some(up) = self.current(process) {
                    capabilities.quorum = up.quorum;
                    up.session = Some(session);
                    up.delivers_at = None;
                }
                let failover = self.begin_holds(process, session, &me);
                capabilities.failover = capabilities.failover.or(failover);
                self.record_undiscovered_peers(host, self.may_have_missed_seeds());
                self.record(Fact::Joined { host: host.clone() });
                self.handle(host, "joined", Input::Joined { me, capabilities });
                // For a slow process, the in-memory backend's snapshot may already be waiting.
                self.watch_feeds_of(host..=host);
            }
            BackendOutput::Refused(error) => self.refused(process, &error),
            BackendOutput::Answer(id, answer) => self.answer(process, id, answer),
            BackendOutput::Event(session, event) => {
                if self.current(process).is_some_and(|up| up.session == Some(session)) {
                    self.observe_for_holds(process, &event);
                    self.take_event(host, event);
                }
            }
            BackendOutput::Bug(what) => {
                self.record(Fact::BackendBroke { host: host.clone(), what });
            }
        }
    }

    /// Returns whether a recent partition or a slow network may have defeated a member's latest connection attempts.
    fn may_have_missed_seeds(&self) -> bool {
        let dialled = self.now.earlier_by(self.options.detection);
        let handshake = self.delay * 4;

        self.oracle.has_healed_since(dialled) || handshake >= self.options.join_within
    }

    /// Records a failed join and schedules a retry.
    fn refused(&mut self, process: &Process, error: &MembershipError) {
        let host = process.host.clone();
        let why = error.to_string();
        self.record(Fact::Refused { host, why });
        if matches!(error, MembershipError::NameTaken { .. }) {
            self.handle(&process.host, "name taken", Input::NameTaken);
        }

        // The process can never rejoin, so restart it as an operator would.
        if matches!(error, MembershipError::ClusterReplaced) && self.current(process).is_some() {
            self.crash(&process.host, false);
            return self.boot(&process.host);
        }
        self.queue.add(self.now + JOIN_PAUSE, SimEvent::Join(process.clone()));
    }

    /// Records a backend event and passes it to the node.
    pub(super) fn take_event(&mut self, host: &MemberName, event: Event) {
        self.record_event(host, &event);
        self.handle(host, event_name(&event), Input::Membership(event));
    }

    pub(super) fn wake(&mut self, process: &Process) {
        let now = self.now;
        let Some(up) = self.current(process).filter(|up| up.wakes_at == Some(now)) else { return };
        up.wakes_at = None;
        self.handle(&process.host, "timeout", Input::Timeout);
    }

    fn record_event(&mut self, host: &MemberName, event: &Event) {
        let host = host.clone();
        match event {
            Event::Reset { .. } => self.record(Fact::SnapshotBegan { host }),
            Event::Synced => self.record(Fact::Synced { host }),
            Event::MemberUp(member) => {
                let boot = member.id.boot;
                let incarnation = member.id.incarnation;
                let status = Some(member.status);
                self.record(Fact::Sees { host, boot, incarnation, status });
            }
            Event::MemberDown(member, _) => {
                let boot = member.boot;
                let incarnation = member.incarnation;
                self.record(Fact::Sees { host, boot, incarnation, status: None });
            }
            Event::SharedGone(keys) if keys.iter().any(|it| spec_child(it).is_some()) => {
                self.observe(&Observation::Collected);
            }
            Event::Evicted => self.record(Fact::Evicted { host }),
            _ => {}
        }
    }

    /// Passes an input to a node and executes the resulting outputs.
    pub(super) fn handle(&mut self, name: &MemberName, label: &'static str, input: Input) {
        if self.violation.is_some() {
            return;
        }
        let clock = self.clock(name);
        let now = self.now;
        if Watch::heeds(&input)
            && let Some(up) = self.hosts.get(name).and_then(|host| host.up.as_ref())
        {
            self.watch.take(name, &input, up.node.inspect(), &self.picture);
        }
        let Some(Host { starts, up: Some(up), .. }) = self.hosts.get_mut(name) else { return };
        up.node.handle(clock, input);
        up.renew_quorums(now);
        up.has_changed = true;
        let is_draining = |it: &MemberView| it.is_me && it.status == MemberStatus::Draining;
        let drain =
            up.requested_drain.take_if(|_| up.node.inspect().members().iter().any(is_draining));
        let mut outputs = std::mem::take(&mut self.outputs);
        outputs.extend(std::iter::from_fn(|| up.node.poll_output()));
        self.output_hash.add(&outputs, up.node.poll_timeout());
        let next = up.deadline(now);
        let wakes = next.filter(|_| next != up.wakes_at);
        up.wakes_at = next;
        if let Some(at) = wakes {
            self.queue.add(at, SimEvent::Wake(Process { host: name.clone(), start: *starts }));
        }
        self.stats.inputs += 1;
        let host = name.clone();
        let count = outputs.len();
        self.record(Fact::Handled { host, input: label, outputs: count, next });
        if drain.is_some() {
            self.begin_leaving(name, drain);
        }
        if may_change_view(label) {
            self.record_view(name);
        }
        let mut reads = false;
        for output in outputs.drain(..) {
            match output {
                Output::ReadContact => reads = true,
                output => self.carry_out(name, output),
            }
        }
        self.outputs = outputs;
        // Do this last, because it produces new outputs that must follow the ones above.
        if reads {
            self.send_contact(name);
        }
        if self.stats.inputs.is_multiple_of(CHECK_EVERY.max(self.oracle.size())) {
            self.check_node(name);
        }
    }

    pub(super) fn process_mut(
        &mut self,
        name: &MemberName,
    ) -> Option<(Process, &mut RunningProcess)> {
        let host = self.hosts.get_mut(name)?;
        let process = host.process(name);
        Some((process, host.up.as_mut()?))
    }

    fn record_view(&mut self, name: &MemberName) {
        let Some(up) = self.up(name) else { return };
        let view = up.node.inspect().view();
        if up.view != Some(view.digest) {
            up.view = Some(view.digest);
            self.record(Fact::Views { host: name.clone(), members: view.members });
        }
    }

    pub(super) fn check_node(&mut self, name: &MemberName) {
        let Some((_, up)) = self.process(name) else { return };
        let checked = up.node.check_invariants();
        if !self.laws.accepts(LOCAL_CONSISTENCY, checked.is_ok(), Allowances::NONE)
            && let Err(violation) = checked
        {
            self.record(Fact::NodeBroke { host: name.clone(), what: violation.what });
        }
    }

    fn carry_out(&mut self, name: &MemberName, output: Output) {
        self.watch.give(name, &output);
        if let Output::StopChild { child, run, reason, .. } = &output {
            let host = name.clone();
            let child = child.clone();
            let reason = stop_reason(reason);
            self.record(Fact::StopAsked { host, child, run: *run, reason });
        }
        let Some(output) = self.execute_real(name, output) else { return };
        match output {
            Output::Membership(id, request) => {
                self.note_collection(&request);
                self.send(name, id, request);
            }
            Output::ProbeAll(on) => {
                let Some((process, up)) = self.process(name) else { return };
                let Some(session) = up.session else { return };
                self.backend.probe_all(self.now, &process, session, on);
                if on {
                    self.note_quorum_child(process);
                }
            }
            Output::Rejoin => {
                if let Some(up) = self.up(name) {
                    up.session = None;
                }
                self.join_soon(name);
            }
            Output::StartChild(start) => self.start_child(name, &start),
            Output::StopChild { child, run, reason, shutdown } => {
                self.stop_child(name, child, run, &reason, shutdown);
            }
            Output::ShortenStop { child, run, grace } => self.shorten_stop(name, child, run, grace),
            Output::Absorb { child, run, state } => self.absorb(name, child, run, &state),
            Output::Checkpointed { child, run, number, refusal } => {
                self.answer_checkpoint(name, child, run, number, refusal.is_none());
            }
            Output::BusyGranted { child, run, .. } => self.grant_busy(name, &child, run),
            Output::AwaitRequests { child, run, number } => {
                self.await_requests(name, child, run, Some(number));
            }
            Output::ResumeRequests { child, run } => self.await_requests(name, child, run, None),
            Output::AlarmDue { child, run, number, at } => {
                self.alarm_due(name, child, run, number, at);
            }
            Output::AlarmStored { child, run, number, refusal: None } => {
                self.show_in_run(name, &child, run, |_| UserEvent::AlarmAcknowledged(number));
            }
            Output::CheckChild(spec) => self.begin_check(name, spec),
            // After `Output::Stopped`, the clients of the process have already lost their calls.
            Output::Reply(id, reply) if self.up(name).is_some() => self.replied(name, id, &reply),
            Output::Event(event) => self.handle_node_event(name, event),
            Output::Stopped => self.stopped(name),
            _ => {}
        }
    }

    /// Passes a node its lease deadline and peer probe results, on its own clock.
    fn send_contact(&mut self, name: &MemberName) {
        self.renew_leases(name);

        let now = self.now;
        let Some((process, up)) = self.process(name) else { return };
        let (Some(session), clock) = (up.session, up.clock) else { return };
        let contact = self.backend.contact(now, session, clock);
        if let Some((deadline, up)) = self.hold_deadline(&process).zip(self.up(name)) {
            up.node.handle(clock.read(now), Input::Hold(deadline));
        }
        self.contact_depth += 1;
        if self.contact_depth > MAX_CONTACT_DEPTH {
            let what = format!("{name} rereads its lease and probe results in an endless loop");
            self.report_violation("S17 time advances", what);
        }
        self.handle(name, "contact", Input::Contact(contact));
        self.contact_depth -= 1;
    }

    /// Records a change of a member's probation, which is a cordon that no client has requested.
    fn track_probation(&mut self, host: MemberName, member: &MemberView) {
        let has_changed = if member.probation {
            self.on_probation.insert(member.id.boot)
        } else {
            self.on_probation.remove(&member.id.boot)
        };

        if has_changed {
            self.record(Fact::Cordon(host));
        }
    }

    /// Handles an event that a node emits to its subscribers.
    fn handle_node_event(&mut self, name: &MemberName, event: node::Event) {
        self.track_idle_state(name, &event);
        self.show_loss(&event);
        let host = name.clone();
        match &event {
            node::Event::Bug { what } => {
                return self.record(Fact::NodeBroke { host, what: what.clone() });
            }
            node::Event::Rejected { id, .. } => {
                self.observe(&Observation::Rejected(id.clone()));
            }
            node::Event::RejectionWithdrawn { .. } => {
                self.observe(&Observation::RejectionWithdrawn);
            }
            node::Event::Member(me) if me.is_me => {
                self.track_probation(host, me);
            }
            node::Event::Child(child)
                if child.waits_for.is_some() && self.application.is_none() =>
            {
                self.alert_operator(name, &child.id);
            }
            node::Event::Child(ChildInfo {
                id,
                member,
                status: status @ (Status::Backoff { .. } | Status::Quarantined { .. }),
                ..
            }) if member.as_ref() == Some(name) => {
                self.oracle.note_wait(self.now, id.clone(), host);
                if let Status::Quarantined { last } = status {
                    self.oracle.note_quarantine(self.now, id.clone(), last.clone());
                }
            }
            node::Event::RunExited { id, completed: true, .. } if self.application.is_some() => {
                self.note_completion(name, id);
            }
            node::Event::StopUndone { id, .. } => {
                if let Some(boot) = self.up(name).map(|up| up.boot) {
                    self.picture.undo_stop(id, boot);
                }
            }
            node::Event::HandoverLost { id, .. } => {
                self.record(Fact::HandoverLost { host, child: id.clone() });
            }
            _ => {}
        }
        let now = self.now;
        if let Some(up) = self.up(name) {
            if let Some(handles) = up.handles.as_mut().filter(|_| up.real.is_some()) {
                handles.driver.observe(up.clock.local_time(now), event.clone(), up.node.inspect());
            }
            up.observer.take(event);
        }
    }

    pub(super) fn send(&mut self, name: &MemberName, id: RequestId, request: MembershipRequest) {
        let Some((process, up)) = self.process(name) else { return };
        let Some(session) = up.session else {
            let answer = Answer::Failed(MembershipError::SessionEnded);
            let latency = self.latency(&process, id, "way back");
            self.queue.add(self.now + latency, SimEvent::Answer(process, id, answer));
            return;
        };
        let latency = self.latency(&process, id, "way there");
        let mut arrival = self.transmit(name, &request) + latency;

        // As in the real driver, a leave does not overtake the last records of its member.
        if let Some(up) = self.up(name) {
            if matches!(request, MembershipRequest::Publish(_)) {
                up.published_by = up.published_by.max(arrival);
            } else if matches!(request, MembershipRequest::Leave) {
                arrival = arrival.max(up.published_by);
            }
        }
        self.queue.add(arrival, SimEvent::Apply(process, session, id, request));
    }

    /// Returns when a request has left its member. Large writes share the bandwidth, and small ones overtake them.
    fn transmit(&mut self, name: &MemberName, request: &MembershipRequest) -> Timestamp {
        let now = self.now;
        let bytes = written_bytes(request);
        let lasts = self.options.transfer_time(bytes);
        // The gossip network limits each of its links instead.
        let is_slow = bytes > SMALL_WRITE && self.options.backend != BackendKind::Gossip;
        let Some(up) = self.up(name).filter(|_| is_slow) else { return now };
        up.uplink_free_at = up.uplink_free_at.max(now) + lasts;
        up.uplink_free_at
    }

    /// Handles a request's arrival at the backend, even if its sender has since exited.
    pub(super) fn apply(
        &mut self,
        process: Process,
        session: Session,
        id: RequestId,
        request: &MembershipRequest,
    ) {
        let now = self.true_clock();
        let Some(mut answer) = self.backend.request(now, &process, session, id, request) else {
            return;
        };
        let counter = process.start << 32 | id.get();
        let lost = self.options.lost_replies;
        if self.draws.chance("lost reply", process.host.as_str(), counter, lost) {
            let reason = "the reply was lost".to_owned();
            answer = Answer::Failed(MembershipError::Ambiguous { backend: "sim", reason });
        }
        let latency = self.latency(&process, id, "way back");
        self.queue.add(self.now + latency, SimEvent::Answer(process, id, answer));
    }

    pub(super) fn answer(&mut self, process: &Process, id: RequestId, answer: Answer) {
        if self.current(process).is_some() {
            self.route_answer(&process.host, id, answer);
        }
    }

    fn latency(&self, process: &Process, id: RequestId, purpose: &str) -> Duration {
        let counter = process.start << 32 | id.get();
        let mean = match self.options.backend {
            BackendKind::Hub => self.options.latency / 2,
            // These backends model the network themselves. Only the hop between threads remains.
            BackendKind::Gossip | BackendKind::Store => HOP,
        };
        self.draws.exponential(purpose, process.host.as_str(), counter, mean)
    }
}

fn written_bytes(request: &MembershipRequest) -> usize {
    let (MembershipRequest::Put(puts) | MembershipRequest::PutToQuorum(puts, _)) = request else {
        return 0;
    };
    puts.iter().filter_map(|it| Some(it.record.value.as_ref()?.len())).sum()
}

/// Returns whether this kind of input can change a node's view. Cordons in members' owned records
/// are picked up at the next such input.
fn may_change_view(input: &str) -> bool {
    matches!(input, "synced" | "member up" | "member down" | "shared")
}

const fn event_name(event: &Event) -> &'static str {
    match event {
        Event::Reset { .. } => "reset",
        Event::Synced => "synced",
        Event::MemberUp(_) => "member up",
        Event::MemberDown(..) => "member down",
        Event::Shared(_) | Event::Summaries(_) => "shared",
        Event::Owned(..) => "owned",
        Event::ClaimFree(_) => "claim free",
        Event::Evicted => "evicted",
        Event::Health(_) => "health",
        _ => "other",
    }
}
