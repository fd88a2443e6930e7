//! Serves the real `Supervisor` handles of a process, and runs the plan's operations that use one.
//!
//! A request becomes that of a simulated client, so the oracle and the invariants know of it. It is never retried.

use std::{
    fmt,
    pin::Pin,
    sync::{Arc, LazyLock},
    task::{Context, Poll, Waker},
    time::Duration,
};

use pogo_core::{
    id::{ChildId, MemberName, RequestId},
    node::{Answer, Input, Reply, Request, RequestError, StartMode},
    spec::ChildSpec,
    time::Timestamp,
};
use pogo_runtime::{ChildKinds, ChildRunner, HandleEffect, ManualDriver, Supervisor};
use tokio::{
    runtime::{Builder, Runtime},
    sync::oneshot,
    task::coop::unconstrained,
};

use super::{
    World,
    clients::{Action, Attempt},
    events::SimEvent,
    host::SharedClock,
    snapshots::Restores,
};
use crate::plan::ChildPlan;

/// The runtime of members without real children. A supervisor needs one, but such a member spawns nothing on it.
static UNUSED_RUNTIME: LazyLock<Option<Runtime>> =
    LazyLock::new(|| Builder::new_current_thread().build().ok());

/// An operation in progress. Its output records its result.
type Task = Pin<Box<dyn Future<Output = Box<dyn FnOnce(&mut World)>>>>;

/// The supervisor of one process.
pub(super) struct Handles {
    pub(super) driver: ManualDriver,
    pub(super) clock: Arc<SharedClock>,
    pub(super) restores: Restores,
    pub(super) tasks: Vec<Task>,
    sleeps: Vec<(Timestamp, oneshot::Sender<()>)>,
}

impl Handles {
    pub(super) fn new(driver: ManualDriver, clock: Arc<SharedClock>) -> Self {
        Self { driver, clock, restores: Restores::default(), tasks: Vec::new(), sleeps: Vec::new() }
    }

    fn without_children() -> Option<Self> {
        let clock = Arc::<SharedClock>::default();
        let (_, driver) =
            ChildRunner::new(ChildKinds::default(), UNUSED_RUNTIME.as_ref()?.handle().clone())
                .with_leases(Arc::<SharedClock>::clone(&clock), Duration::ZERO)
                .with_supervisor(|_| Box::pin(std::future::pending()));
        Some(Self::new(driver, clock))
    }
}

impl fmt::Debug for Handles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.driver.fmt(f)
    }
}

impl World {
    /// Runs an operation with the supervisor of `host`. `finish` gets its result, unless the process ends first.
    pub(super) fn run_task<F: Future<Output: 'static> + 'static>(
        &mut self,
        host: &MemberName,
        operation: impl FnOnce(Supervisor<()>) -> F,
        finish: impl FnOnce(&mut Self, F::Output) + 'static,
    ) {
        let Some(up) = self.up(host) else { return };
        up.handles = up.handles.take().or_else(Handles::without_children);
        let Some(handles) = &mut up.handles else { return };
        let operation = unconstrained(operation(handles.driver.supervisor()));
        handles.tasks.push(Box::pin(async {
            let output = operation.await;
            Box::new(|world: &mut Self| finish(world, output)) as Box<dyn FnOnce(&mut Self)>
        }));
        self.wake_tasks(host);
    }

    pub(super) fn handles(&mut self, host: &MemberName) -> Option<&mut Handles> {
        self.up(host)?.handles.as_mut()
    }

    fn wake_tasks(&mut self, host: &MemberName) {
        if let Some((process, up)) = self.process(host)
            && up.has_tasks()
        {
            self.queue.add(self.now, SimEvent::Serve(process));
        }
    }

    /// Processes the commands of a member's handles until all its operations wait.
    pub(super) fn serve_handles(&mut self, host: &MemberName) {
        loop {
            while let Some(effect) = self.next_handle_effect(host) {
                self.execute_handle_effect(host, effect);
            }
            self.poll_tasks(host);
            if !self.handles(host).is_some_and(|it| it.driver.has_commands()) {
                return;
            }
        }
    }

    fn poll_tasks(&mut self, host: &MemberName) {
        let now = self.now;
        let mut finished = Vec::new();
        let Some(handles) = self.handles(host) else { return };
        for (_, sleeper) in handles.sleeps.extract_if(.., |(until, _)| *until <= now) {
            let _sent = sleeper.send(());
        }
        let mut context = Context::from_waker(Waker::noop());
        handles.tasks.retain_mut(|it| {
            it.as_mut().poll(&mut context).map(|it| finished.push(it)) == Poll::Pending
        });
        for finish in finished {
            finish(self);
        }
    }

    fn next_handle_effect(&mut self, host: &MemberName) -> Option<HandleEffect> {
        let up = self.hosts.get_mut(host)?.up.as_mut()?;
        let handles = up.handles.as_mut()?;
        handles.clock.set(self.now, up.clock);
        let contact = || up.session.map(|it| self.backend.contact(self.now, it, up.clock));
        handles.driver.next_effect(up.clock.local_time(self.now), &up.node, &contact)
    }

    fn execute_handle_effect(&mut self, host: &MemberName, effect: HandleEffect) {
        let Some((process, _)) = self.process(host) else { return };
        match effect {
            HandleEffect::Input(Input::Client(id, request)) => {
                self.forward_request(host, id, request);
            }
            HandleEffect::Input(Input::Shutdown) => self.leave(&process, None),
            HandleEffect::Input(input) => self.handle(host, "signal", input),
            HandleEffect::Backend(id, request) => {
                self.note_direct_request(host, id, &request);
                self.send(host, id, request);
            }
            HandleEffect::Sleep(delay, sleeper) => {
                let until = self.now + delay;
                self.queue.add(until, SimEvent::Serve(process));
                if let Some(handles) = self.handles(host) {
                    handles.sleeps.push((until, sleeper));
                }
            }
            _ => {}
        }
    }

    fn forward_request(&mut self, host: &MemberName, id: RequestId, request: Request) {
        if let Request::Drain { member, deadline } = &request {
            if member == host && !self.begin_leaving(host, Some(*deadline)) {
                return self.reply_to_handle(host, id, Reply::Member(Err(RequestError::Stopping)));
            } else if let Some(up) = self.up(member) {
                up.requested_drain = Some(*deadline);
            }
        }
        self.ask_of(host, Attempt { action: Action::Forwarded(id, request), tries: 0 });
    }

    pub(super) fn reply_to_handle(&mut self, host: &MemberName, id: RequestId, reply: Reply) {
        if let Some(up) = self.up(host)
            && let Some(handles) = &mut up.handles
        {
            handles.driver.reply(id, reply, up.node.inspect());
            self.wake_tasks(host);
        }
    }

    /// Delivers a backend response to the node, and to the handle that has requested it.
    pub(super) fn route_answer(&mut self, host: &MemberName, id: RequestId, answer: Answer) {
        if self.note_direct_response(host, id, &answer) {
            self.wake_tasks(host);
        }
        let input = match self.handles(host) {
            Some(handles) => handles.driver.route(id, answer),
            None => Input::Answer(id, answer),
        };
        self.handle(host, "answer", input);
    }

    /// Returns the simulated actions that change the same children as `request`, in the order of its results.
    pub(super) fn equivalent_actions(
        &mut self,
        host: &MemberName,
        request: &Request,
    ) -> Vec<Action> {
        let start = |spec: &ChildSpec, mode| Action::Start {
            children: vec![spec.id.clone()],
            plan: ChildPlan::of_spec(spec),
            mode,
        };
        match request {
            Request::Start { specs, mode, .. } => specs.iter().map(|it| start(it, *mode)).collect(),
            Request::Wake { id, spec: Some(spec) } if !self.knows_as_live(host, id) => {
                vec![start(spec, StartMode::OnDemand)]
            }
            Request::Terminate(id) => vec![Action::Terminate(id.clone())],
            Request::TerminateMany(ids) => ids.iter().cloned().map(Action::Terminate).collect(),
            // Neither a hold nor its release decides whether the child is paused in steady state.
            Request::Restart(id) | Request::Release(id, _) | Request::SwitchMode(id, _) => {
                vec![Action::Restart(id.clone())]
            }
            Request::Hold(id, _) => {
                self.observe(&crate::observation::Observation::PauseRequested);
                vec![Action::Restart(id.clone())]
            }
            Request::Pause(id) => vec![Action::Pause(id.clone())],
            Request::Resume(id) => vec![Action::Resume(id.clone())],
            Request::List(request) => self.list_actions(host, request),
            _ => Vec::new(),
        }
    }

    fn knows_as_live(&self, host: &MemberName, child: &ChildId) -> bool {
        self.record_at(host, child).is_some_and(|(_, is_live)| is_live)
            && self.seen_by(host, child).is_some()
    }
}
