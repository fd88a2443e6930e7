//! Connects the [host](crate::host) to the table of runs, which both drivers share.
//!
//! Every input of the host arrives as a notice, and its store requests leave as commands. A driver therefore needs no further
//! source of events.

use std::{collections::BTreeMap, fmt, mem, sync::Arc};

use pogo_core::{
    id::{ChildId, MemberName, RunId},
    node::{Event, Input, Output, StartChild},
    shard,
    spec::limits,
    time::{Clock, Now, Timestamp},
};
use tokio::sync::{mpsc::UnboundedSender, oneshot};

use super::run_table::RunTable;
use crate::{
    child::reason::shorten,
    handle::supervisor::Supervisor,
    host::{Cause, Effect, Host, HostInput, Refusal, Wake},
    messages::{
        command::Command,
        notice::{HostNotice, Notice},
        problem::{Problem, Topic},
        response::{Delay, Unread},
    },
};

type Waiter = oneshot::Sender<Result<(), Unread>>;

/// The host of a member that has a sharded kind.
pub(super) struct Hosting {
    host: Host,
    supervisor: Supervisor<()>,
    member: MemberName,
    clock: Arc<dyn Clock>,
    notices: UnboundedSender<Notice>,
    /// The requests that wait for each entity's run.
    waiters: BTreeMap<ChildId, Vec<Waiter>>,
    /// Whether a flush is queued behind the other notices, which thus share their store requests.
    awaits_flush: bool,
}

impl Hosting {
    /// Returns `None` if the member has no sharded kind.
    pub(super) fn new(
        supervisor: Supervisor<()>,
        member: MemberName,
        notices: UnboundedSender<Notice>,
        seed: u64,
    ) -> Option<Self> {
        let kinds = &supervisor.inner.kinds;
        kinds.sharded().next()?;

        let clock = supervisor.clock();
        let sharded = kinds.sharded().map(|(kind, settings)| (kind.clone(), settings.is_gated()));
        let host = Host::new(kinds.host, sharded, seed, clock.now());
        let waiters = BTreeMap::new();
        Some(Self { host, supervisor, member, clock, notices, waiters, awaits_flush: false })
    }

    pub(super) fn next_timer(&self) -> Option<Timestamp> {
        self.host.poll_timeout()
    }

    /// Takes the node's output if it concerns a shard. Returns any other.
    pub(super) fn intercept(&self, output: Output) -> Option<Output> {
        if let Some(input) = membership_change(&output) {
            self.send(HostNotice::Input(input));
        }

        if let Output::StartChild(StartChild { child, .. })
        | Output::StopChild { child, .. }
        | Output::ShardSuspected { child, .. }
        | Output::BusyGranted { child, .. }
        | Output::AwaitRequests { child, .. } = &output
            && let Some(kind) = shard::served_by(child)
            && self.supervisor.inner.kinds.sharded().any(|(sharded, _)| sharded.as_str() == kind)
        {
            self.send(HostNotice::Input(HostInput::Shard(output)));
            return None;
        }
        Some(output)
    }

    /// Handles a notice, and returns the node's input if it has one.
    pub(super) fn handle(
        &mut self,
        mono: Timestamp,
        notice: HostNotice,
        runs: &mut RunTable,
    ) -> Option<Input> {
        let now = Now { mono, wall: self.clock.now().wall };
        let is_flush = matches!(notice, HostNotice::Flush);
        match notice {
            HostNotice::Node(input) => return Some(input),
            HostNotice::Input(input) => self.pass(now, input),
            HostNotice::Wake(wake, waiter) => self.on_wake(now, wake, waiter),
            HostNotice::Flush => {
                self.awaits_flush = false;
                self.host.flush(now);
            }
        }

        while let Some(effect) = self.host.poll_effect() {
            self.execute(now, effect, runs);
        }
        if is_flush {
            runs.launch();
        }
        None
    }

    fn pass(&mut self, now: Now, input: HostInput) {
        self.host.handle(now, input);
        if !mem::replace(&mut self.awaits_flush, true) {
            self.send(HostNotice::Flush);
        }
    }

    fn send(&self, notice: impl Into<Notice>) {
        // Sending fails only while the driver is being dropped.
        drop(self.notices.send(notice.into()));
    }

    fn on_wake(&mut self, now: Now, wake: Wake, waiter: Waiter) {
        let waiters = self.waiters.entry(wake.id.clone()).or_default();
        if waiters.len() >= limits::CALLS_WAITING {
            return drop(waiter.send(Err(Unread::Busy)));
        }

        waiters.push(waiter);
        // A message may get a place for which an earlier call is waiting in vain.
        if waiters.len() == 1 || wake.cause == Cause::Message {
            self.pass(now, HostInput::Wake(wake));
        }
    }

    fn execute(&mut self, now: Now, effect: Effect, runs: &mut RunTable) {
        match effect {
            Effect::Node(Input::ChildHealth { child, run, unhealthy }) => {
                let unhealthy = unhealthy.map(shorten);
                self.send(HostNotice::Node(Input::ChildHealth { child, run, unhealthy }));
            }
            Effect::Node(input) => self.send(HostNotice::Node(input)),
            Effect::Start(mut start, alarm, outbox) => {
                let checkpoint = start.inherited.take();
                let run = runs.add(self.member.clone(), start, None);
                run.inherit_alarm(alarm);
                run.inherit_row(checkpoint, outbox);
            }
            Effect::Run(output) => {
                if let Output::StopChild { run, .. } = &output
                    && let Some(run) = runs.run(*run)
                {
                    run.mailbox.close(run);
                }
                runs.execute(now.mono, output);
            }
            Effect::Evict { id, run, awaits_request } => {
                self.pass(now, evict(id, run, awaits_request, runs));
            }
            Effect::Woken(id, result) => {
                let result = result.map_err(unread);
                for waiter in self.waiters.remove(&id).unwrap_or_default() {
                    // The caller may have stopped waiting.
                    drop(waiter.send(result.clone()));
                }
            }
            Effect::Store(lane, request) => {
                let command = Command::Rows(lane, request, self.notices.clone());
                drop(self.supervisor.inner.commands.send(command));
            }
            Effect::Serve(spec, is_local) => runs.local_runs().homes.set_local(&spec, is_local),
            Effect::Failed(child, reason) => self.report(Topic::RunFailed, child, reason),
            Effect::ScanFailed(shard, reason) => self.report(Topic::ScanFailed, shard, reason),
        }
    }

    fn report(&self, topic: Topic, child: ChildId, reason: String) {
        let member = self.member.clone();
        let problem = Problem { topic, child, member, reason, count: 1 };
        self.send(Notice::Problem(Box::new(problem)));
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other outputs do not change the members")]
const fn membership_change(output: &Output) -> Option<HostInput> {
    match output {
        Output::Event(Event::Member(member)) => {
            Some(HostInput::MemberUp { boot: member.id.boot, is_me: member.is_me })
        }
        Output::Event(Event::MemberGone { member, .. }) => Some(HostInput::MemberGone(member.boot)),
        Output::Rejoin => Some(HostInput::SessionEnded),
        _ => None,
    }
}

fn evict(id: ChildId, run: RunId, awaits_request: bool, runs: &RunTable) -> HostInput {
    if runs.run(run).is_some_and(|running| running.close_for_eviction(awaits_request)) {
        HostInput::Run(Input::ChildSuspends { child: id, run })
    } else {
        HostInput::InUse(id)
    }
}

fn unread(refusal: Refusal) -> Unread {
    match refusal {
        Refusal::NotHere => Unread::NotHere,
        Refusal::Busy => Unread::Busy,
        Refusal::Waiting(reason) => Unread::Delayed(Delay::Waiting(shorten(reason))),
        Refusal::Failing(reason) => Unread::Delayed(Delay::Failing(shorten(reason))),
        Refusal::Quarantined => Unread::Delayed(Delay::Quarantined),
        Refusal::Paused => Unread::Paused,
    }
}

impl fmt::Debug for Hosting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hosting").finish_non_exhaustive()
    }
}
