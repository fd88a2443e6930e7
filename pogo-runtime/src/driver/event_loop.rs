//! The event loop that feeds inputs to the node and executes its outputs (R24).
//!
//! It runs on a dedicated thread. Input sources are polled in random order, each for a bounded
//! time, and timers are checked between inputs. Starting ten thousand children therefore delays
//! neither backend events nor deadlines.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use futures_util::{
    FutureExt,
    future::{self, BoxFuture},
};
use pogo_core::{
    id::{MemberId, RequestId},
    invisible::Escaped,
    membership::{Capabilities, Event, Presence},
    node::{Input, MemberView, MembershipRequest, Node, Output, Reading, Request, StartChild},
    random::Rng,
    time::{Clock, Now, Timestamp},
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::DropGuard;

use super::{
    dispatcher::{Action, Dispatcher, reply_after},
    dropped_runs::DroppedRuns,
    monitoring::{
        freezes::Freezes, problem_log::ProblemLog, slow_failover::SlowFailover, story::Story,
        wait_log::WaitLog, watchdog::Watchdog,
    },
    quorum_fences::QuorumFences,
    run_table::RunTable,
    session::{SessionInput, SessionManager},
};
use crate::{
    LOG,
    calls::listener::Listener,
    child::fence::{Fence, Hold},
    messages::{command::Command, notice::Notice, problem::Topic},
    operations::reachability::CallPort,
    primitives::{
        fifo_watch,
        seeded_select::{select, some},
    },
};

/// Maximum time spent on one input source before the others are polled.
const BURST: Duration = Duration::from_millis(5);

/// Timeout for fetching member addresses. After it, members are listed without addresses.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(1);

/// The driver of one supervisor.
pub(super) struct Driver {
    pub(super) node: Node,
    pub(super) clock: Arc<dyn Clock>,
    /// Decides the order in which the input sources are polled.
    pub(super) rng: Rng,
    pub(super) capabilities: Capabilities,
    pub(super) me: MemberId,
    pub(super) sessions: SessionManager,
    pub(super) runs: RunTable,
    pub(super) quorums: QuorumFences,
    /// The listener for calls from other members, if the backend supports streams.
    pub(super) listener: Option<Listener>,
    /// Yields the node's leave request once incoming calls have been drained.
    pub(super) leaving: JoinSet<RequestId>,
    pub(super) notices: mpsc::UnboundedReceiver<Notice>,
    pub(super) dropped_runs: DroppedRuns,
    pub(super) commands: mpsc::UnboundedReceiver<Command>,
    pub(super) dispatcher: Dispatcher,
    pub(super) problems: ProblemLog,
    pub(super) waits: WaitLog,
    pub(super) story: Story,
    pub(super) watchdog: Watchdog,
    pub(super) freezes: Freezes,
    pub(super) slow_failover: SlowFailover,
    /// Whether the session cannot carry calls, and that has not been logged.
    pub(super) lacks_listener: bool,
    pub(super) call_port: watch::Sender<CallPort>,
    /// Submits the initial children. It is spawned once the checks of `Builder::start` have passed.
    pub(super) initial_children: Option<BoxFuture<'static, ()>>,
    pub(super) held: Option<HeldRequests>,
}

/// The requests of a member that has started before its join. They wait for the checks that follow the join.
pub(super) struct HeldRequests {
    pub(super) commands: Vec<Command>,
    pub(super) _calls: DropGuard,
}

enum Trigger {
    Session(SessionInput),
    Notice(Notice),
    Command(Command),
    /// Incoming calls are drained, so the leave request can be sent.
    Leave(RequestId),
    Timer,
}

impl Driver {
    /// Runs until the member has left. Dropping the returned sender notifies the handles that
    /// shutdown is complete.
    pub(super) async fn run(mut self) -> fifo_watch::Sender<bool> {
        let mut stopped = self.joined();
        while !stopped {
            if self.fire_timers(self.clock.now().mono) {
                break;
            }

            stopped = match self.wait().await {
                Trigger::Session(session_input) => {
                    self.process_burst(session_input, Self::session_input, Self::on_session)
                }
                Trigger::Notice(notice) => {
                    self.process_burst(notice, Self::notice, Self::on_notice)
                }
                Trigger::Command(Command::ChecksPassed) => self.on_checks_passed(),
                Trigger::Command(command) => self.on_command(command),
                Trigger::Leave(id) => {
                    self.sessions.request(id, MembershipRequest::Leave);
                    false
                }
                // The next iteration fires the timers.
                Trigger::Timer => false,
            };
        }

        self.dispatcher.observers.flush(self.node.inspect());
        for id in self.node.inspect().interrupted() {
            tracing::warn!(target: LOG, child = %Escaped(id), "a busy child was interrupted in order to leave");
        }

        self.story.finish(self.node.inspect());

        self.dispatcher.ready.send(false);
        self.dispatcher.ready
    }

    async fn wait(&mut self) -> Trigger {
        self.dispatcher.observers.flush(self.node.inspect());
        let now = self.clock.now().mono;
        self.problems.flush(now);
        self.story.note_readiness(now, self.node.inspect());
        self.story.flush(now, self.node.inspect());
        self.waits.log_if_due(now, self.node.inspect());

        let timers = [
            self.node.poll_timeout(),
            self.runs.next_timer(),
            self.dropped_runs.next_timer(),
            self.problems.next_flush(),
            self.waits.next_sample(),
            self.story.next_flush(),
            self.watchdog.next_check(&self.runs),
            self.slow_failover.next_check(),
        ];
        let due = timers.into_iter().flatten().min();
        self.freezes.on_wait(now, due);
        let timer = async {
            match due {
                Some(at) => sleep(at.since(now)).await,
                None => future::pending().await,
            }
        };

        let session = pin!(self.sessions.next().map(Trigger::Session));
        let notice = pin!(some(self.notices.recv()).map(Trigger::Notice));
        let command = pin!(some(self.commands.recv()).map(Trigger::Command));
        let drained = self.leaving.join_next().map(|joined| joined?.ok());
        let leave = pin!(some(drained).map(Trigger::Leave));
        let timer = pin!(timer.map(|()| Trigger::Timer));
        let trigger = select(&mut self.rng, [session, notice, command, leave, timer]).await;

        self.freezes.on_wake(self.clock.now().mono, &self.me.name);
        trigger
    }

    /// Fires expired timers. Called between inputs, because under load a timer that is recreated
    /// for every wait would never be selected.
    fn fire_timers(&mut self, now: Timestamp) -> bool {
        let mut stopped = false;
        for notice in self.dropped_runs.take_due(now) {
            stopped |= self.runs.notice(now, notice).is_some_and(|input| self.handle(input));
        }

        for input in self.runs.fire_timers(now) {
            stopped |= self.handle(input);
        }

        if let Some(input) = self.watchdog.check(now, &self.me.name, &self.runs) {
            stopped |= self.handle(input);
        }

        let obstacle = || self.sessions.presence()?.holds()?.status()?.obstacle;
        for input in self.slow_failover.check(now, &self.me.name, obstacle) {
            stopped |= self.handle(input);
        }

        if self.node.poll_timeout().is_some_and(|at| at <= now) {
            stopped |= self.handle(Input::Timeout);
        }

        stopped
    }

    fn on_session(&mut self, session_input: SessionInput) -> bool {
        match session_input {
            SessionInput::Joined(me) => {
                self.me = me;
                let stopped = self.joined();
                self.story.on_rejoined();
                stopped
            }
            SessionInput::NameTaken => self.handle(Input::NameTaken),
            SessionInput::RejoinFailed(reason) => self.handle(Input::RejoinFailed(reason)),
            SessionInput::Event(event) => self.on_event(event),
            SessionInput::Ended => self.on_event(Event::Evicted),
            SessionInput::Answer(request, answer) => {
                let input = self.dispatcher.route(request, answer);
                self.handle(input)
            }
        }
    }

    fn on_event(&mut self, event: Event) -> bool {
        if matches!(event, Event::Full | Event::Health(_) | Event::Evicted) {
            self.dispatcher.is_store_full = event == Event::Full;
        }
        self.handle(Input::Membership(event))
    }

    fn joined(&mut self) -> bool {
        let streams = self.sessions.presence().and_then(|presence| presence.incoming_streams());
        self.lacks_listener = streams.is_none();
        let suspects = self.sessions.presence().and_then(|presence| presence.suspects());
        let proof = self.sessions.presence().and_then(|presence| presence.missing_proof());
        let call_port =
            if streams.is_some() { CallPort::Open(suspects, proof) } else { CallPort::Missing };
        self.call_port.send_replace(call_port);

        let runs = &self.runs;
        self.listener =
            streams.map(|streams| Listener::open(runs.local_runs(), streams, runs.runtime()));

        let capabilities = self.capabilities.clone();
        self.handle(Input::Joined { me: self.me.clone(), capabilities })
    }

    /// Processes an input and those queued behind it, then publishes their changes as one batch.
    /// Publishing each change separately would wake every member each time.
    fn process_burst<T>(
        &mut self,
        first: T,
        try_next: fn(&mut Self) -> Option<T>,
        process: fn(&mut Self, T) -> bool,
    ) -> bool {
        let until = self.clock.now().mono + BURST;
        self.node.hold_reports(true);

        let mut stopped = process(self, first);
        while !stopped {
            let now = self.clock.now().mono;
            stopped = self.fire_timers(now);
            if stopped || now >= until {
                break;
            }

            let Some(next) = try_next(self) else { break };
            stopped = process(self, next);
        }

        // The node publishes the batch with its next input, which the timeout provides.
        self.node.hold_reports(false);
        stopped || self.handle(Input::Timeout)
    }

    fn session_input(&mut self) -> Option<SessionInput> {
        self.sessions.next().now_or_never()
    }

    fn notice(&mut self) -> Option<Notice> {
        self.notices.try_recv().ok()
    }

    fn on_notice(&mut self, notice: Notice) -> bool {
        let now = self.clock.now().mono;
        if let Notice::Problem(problem) = notice {
            self.problems.record(now, *problem);
            return false;
        }

        let Some(notice) = self.dropped_runs.intercept(now, notice, &self.runs) else {
            return false;
        };
        let Some(input) = self.runs.notice(now, notice) else { return false };
        self.handle(input)
    }

    fn on_checks_passed(&mut self) -> bool {
        drop(self.initial_children.take().map(tokio::spawn));

        let held = self.held.take().map_or_default(|held| held.commands);
        std::iter::once(Command::ChecksPassed).chain(held).any(|command| self.on_command(command))
    }

    fn on_command(&mut self, command: Command) -> bool {
        let is_for_call = matches!(
            command,
            Command::Connect(..)
                | Command::WakeEntity(..)
                | Command::Client(Request::Wake { .. }, _)
        );
        if is_for_call {
            self.warn_if_calls_fail();
        }

        let now = self.clock.now().mono;
        if matches!(command, Command::Shutdown) {
            self.dropped_runs.on_shutdown(now);
        }

        match self
            .dispatcher
            .dispatch(command, now, &self.node, || self.sessions.reading(&self.capabilities))
        {
            Some(Action::Input(input)) => return self.handle(input),
            Some(Action::Backend(id, request)) => self.sessions.request(id, request),
            Some(Action::Sleep(after, reply)) => drop(tokio::spawn(reply_after(after, reply))),
            Some(Action::Members(members, reply)) => {
                tokio::spawn(reply_with_members(members, self.sessions.presence(), reply));
            }
            // Send errors below are ignored: the caller is no longer waiting.
            Some(Action::Connect(peer, reply)) => {
                let opening = self.sessions.presence().map(|presence| presence.open_stream(&peer));
                drop(reply.send(opening));
            }
            Some(Action::Metrics(mut metrics, reply)) => {
                metrics.backend_requests = self.sessions.times().clone();
                metrics.storage = self.sessions.presence().and_then(|presence| presence.storage());
                let hold = self.sessions.presence().and_then(|presence| presence.holds()?.status());
                metrics.hold_ages = hold.map(|status| status.ages);

                metrics.casts_dropped = self.problems.total(Topic::CastsDropped);
                metrics.dead_letters = self.problems.total(Topic::DeadLetter);
                metrics.tasks_failed = self.problems.total(Topic::TaskFailed);
                drop(reply.send(*metrics));
            }
            None => {}
        }
        false
    }

    /// Logs once that this member, which makes calls, cannot reach the children on other members.
    fn warn_if_calls_fail(&mut self) {
        if self.lacks_listener && self.node.inspect().members().len() > 1 {
            self.lacks_listener = false;
            tracing::warn!(
                target: LOG,
                "calls to children on other members will fail; on a store, set `calls=auto` instead of `calls=no` in each member's URL"
            );
        }
    }

    /// Starts a run. A strict run is fenced by the lease of the session that holds its claim.
    fn start_child(&mut self, start: StartChild) {
        let fence = match self.capabilities.lease_ttl {
            Some(ttl) if start.token.is_some() => {
                let presence = self.sessions.presence();
                let hold =
                    presence.as_deref().and_then(|presence| Hold::of(presence, &self.capabilities));
                Some(Fence::new(presence, hold, Arc::clone(&self.clock), ttl))
            }
            _ => self.quorums.fence(&start.spec),
        };

        self.runs.start(self.me.name.clone(), start, fence);
    }

    /// Drains incoming calls and then leaves. Some backends close all connections with the session, which would leave
    /// the outcome of calls in flight unknown.
    fn leave(&mut self, id: RequestId) {
        self.warn_if_children_are_lost();

        let Some(listener) = self.listener.take() else {
            return self.sessions.request(id, MembershipRequest::Leave);
        };
        self.leaving.spawn(async move {
            listener.close().await;
            id
        });
    }

    /// Logs a warning if child specs will be lost when this member leaves.
    fn warn_if_children_are_lost(&self) {
        let children = self.node.inspect().forgotten_by_leaving();
        if children > 0 {
            tracing::warn!(
                target: LOG,
                children,
                "the last member is leaving a cluster without persistent storage; its children will \
                 be lost when the last process exits. To persist them, set `data=DIR` \
                 in the gossip or libp2p URL"
            );
        }
    }

    /// Passes an input to the node and executes its outputs. Returns `true` once the member has
    /// left.
    fn handle(&mut self, input: Input) -> bool {
        let now = self.clock.now();
        self.node.handle(now, input);
        self.quorums.renew(self.node.inspect(), |at| at, || self.runs.close_past_fences());

        let mut stopped = false;
        while let Some(output) = self.node.poll_output() {
            stopped |= self.execute(now, output);
        }

        self.runs.launch();
        self.dispatcher.publish_readiness(self.node.inspect());
        stopped
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "`RunTable::execute` lists every output")]
    fn execute(&mut self, now: Now, output: Output) -> bool {
        let Some(output) = self.runs.execute(now.mono, output) else { return false };

        match output {
            Output::Membership(id, MembershipRequest::Leave) => self.leave(id),
            Output::Membership(id, request) => self.sessions.request(id, request),
            Output::ReadContact => {
                let Some(Reading { contact, hold }) = self.sessions.reading(&self.capabilities)
                else {
                    return false;
                };
                if let Some(deadline) = hold {
                    self.node.handle(now, Input::Hold(deadline));
                }
                return self.handle(Input::Contact(contact));
            }
            Output::ProbeAll(on) => self.sessions.probe_all(on),
            Output::SignalsChanged => self.dispatcher.signals.refresh(self.node.inspect()),
            Output::Rejoin => self.sessions.rejoin(),
            Output::StartChild(start) => self.start_child(start),
            Output::Reply(id, reply) => self.dispatcher.reply(id, reply, self.node.inspect()),
            Output::Event(event) => {
                self.problems.note(now.mono, &self.me.name, &event, self.node.inspect());
                self.waits.note(now.mono, &event);
                self.story.note(now.mono, &event, self.node.inspect());

                if self.lacks_listener
                    && matches!(event, pogo_core::node::Event::Member(_))
                    && !self.dispatcher.router.metrics().is_empty()
                {
                    self.warn_if_calls_fail();
                }

                self.dispatcher.observe(now.mono, event, self.node.inspect());
            }
            Output::Stopped => return true,
            _ => {}
        }
        false
    }
}

/// Fills in the members' addresses and sends the list to the caller.
async fn reply_with_members(
    mut members: Vec<MemberView>,
    presence: Option<Arc<dyn Presence>>,
    reply: oneshot::Sender<Vec<MemberView>>,
) {
    if let Some(presence) = presence {
        let addresses = timeout(ADDRESS_TIMEOUT, presence.addresses()).await.unwrap_or_default();
        let addresses: BTreeMap<_, _> = addresses.into_iter().collect();
        for member in &mut members {
            member.address = addresses.get(&member.id.boot).cloned();
        }
    }

    // The caller may have stopped waiting.
    drop(reply.send(members));
}
