//! The service that every process runs, with the calls of the manual. Its functions write to the journal.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, Mutex, MutexGuard, atomic::AtomicBool},
    time::{Duration, UNIX_EPOCH},
};

use pogo_backend::store::lock;
use pogo_core::{
    id::{FencingToken, RunId},
    spec::Exclusivity,
    time::Clock,
};
use pogo_entity::Entity;
use pogo_runtime::{
    Builder, ChildContext, Exit, MemoryOnly, Supervisor, internal::start_in_virtual_time,
};
use pogo_schedule::{BuilderExt, Run, Schedule};
use pogo_sim::promise::{Instance, UserEvent};

use super::{
    clients::List,
    journal::Journal,
    plan::{Faults, Mistake, Plan},
    process::{Machine, Thaws},
};
use crate::{
    store::{Backend, SCOPE, Server},
    virtual_time::{SECOND, pass, trace},
};

pub(super) const SINGLETON: &str = "ledger";
pub(super) const JOB: &str = "digest";
pub(super) const JOB_INTERVAL: Duration = Duration::from_secs(2);
pub(super) const WORKER: &str = "feed";

/// What the processes of a run have in common.
pub(super) struct Service {
    pub(super) plan: Plan,
    pub(super) server: Server,
    /// The result of the query of `tasks_from`.
    pub(super) rows: Mutex<BTreeSet<usize>>,
    /// Ends the calls of the clients.
    pub(super) is_healed: AtomicBool,
    journal: Mutex<Journal>,
}

impl Service {
    pub(super) fn new(plan: Plan, server: Server) -> Self {
        let rows = Mutex::new([0, 1, 2].into());
        Self { plan, server, rows, is_healed: AtomicBool::new(false), journal: Mutex::default() }
    }

    pub(super) fn journal(&self) -> MutexGuard<'_, Journal> {
        lock(&self.journal)
    }

    pub(super) fn has_lost_data(&self) -> bool {
        !self.server.state().history.losses.is_empty()
    }

    /// Adds or removes a row.
    pub(super) fn change_rows(&self) {
        let row = self.server.below(5);
        let mut rows = lock(&self.rows);
        *rows = &*rows ^ &[row].into();
        trace(format_args!("the rows are {rows:?}"));
    }

    /// Serves until SIGTERM, finishes the requests of its clients, and leaves.
    pub(super) async fn main(
        self: Arc<Self>,
        backend: Arc<Backend>,
        machine: Arc<Machine>,
        thaws: Thaws,
    ) {
        let builder = self.builder(&machine).membership(backend).name(machine.name);
        let clock = Arc::<Machine>::clone(&machine);
        let Ok((member, driver)) =
            start_in_virtual_time(builder, clock, self.server.random_u64()).await
        else {
            return self
                .journal()
                .require(self.plan.faults != Faults::None, || "P7: a join fails".into());
        };

        let driver = tokio::spawn(thaws.drive(driver));
        let member = machine.member.get_or_init(|| member);
        let client = || self.run_client(&machine, member);
        tokio::select! {
            biased;
            () = member.stopped() => panic!("a member has stopped by itself"),
            _ = async { tokio::join!(biased; client(), client(), machine.sigterm.wait()) } => {}
        }

        member.leave().await;
        driver.await.unwrap();
    }

    fn builder(self: &Arc<Self>, machine: &Arc<Machine>) -> Builder<MemoryOnly> {
        let app = App { service: Arc::clone(self), machine: Arc::clone(machine) };
        let [ledger, digest, query, feed] = [(); 4].map(|()| app.clone());
        let mut schedule = Schedule::new(&format!("@every {JOB_INTERVAL:?}")).unwrap();
        if !self.plan.repeats_runs {
            schedule = schedule.retry(false);
        }

        let mut builder = Supervisor::builder(SCOPE)
            .singleton(SINGLETON, move |cx| ledger.clone().append(cx))
            .cron(JOB, schedule.attempts(self.plan.attempts), move |run| {
                digest.clone().send_digest(run)
            })
            .tasks_from(
                WORKER,
                SECOND * 2,
                move || query.clone().load_rows(),
                move |_: usize, cx| feed.clone().consume(cx),
            )
            .kind(List::kind(()));

        if self.plan.is_strict {
            builder = builder.exclusivity(Exclusivity::Strict);
        }
        if self.plan.mistake == Some(Mistake::AvailableMode) {
            builder = builder.configure(SINGLETON, |spec| spec.exclusivity(Exclusivity::Available));
        }
        builder
    }
}

/// The functions of the service in one process.
#[derive(Clone)]
struct App {
    service: Arc<Service>,
    machine: Arc<Machine>,
}

impl App {
    /// Appends unique numbers to its checkpoint.
    async fn append(self, cx: ChildContext<Vec<u32>>) -> Exit {
        let service = &self.service;
        let running = self.start(SINGLETON, cx.token());
        let mut writes = cx.inherited()?.unwrap_or_default();

        loop {
            if !service.has_lost_data() {
                service.journal().check_state(&writes);
            }
            if running.pause(SECOND, cx.stopping()).await {
                return Ok(());
            }

            let write = service.journal().tick();
            writes.push(write);
            service.journal().last_active = Some(self.machine.name);
            let result = if service.plan.mistake == Some(Mistake::HandoverAsCheckpoint) {
                Ok(cx.hand_over(&writes)?)
            } else {
                cx.checkpoint(&writes).await
            };

            trace(format_args!("checkpoint {write} on {}: {result:?}", self.machine.name));
            running.step();
            let mut journal = service.journal();
            match &result {
                Ok(()) => _ = journal.acknowledged.insert(write),
                Err(error) if error.may_have_applied() => {}
                Err(_) => _ = journal.refused.insert(write),
            }

            let may_fail = service.plan.faults != Faults::None;
            journal.require(result.is_ok() || may_fail, || format!("P7: {result:?}"));
            result?;
        }
    }

    /// "`cron` calls a function once for each due time, on one member of the cluster." An interrupted attempt is repeated at most
    /// three times, and never with `retry(false)`. The first one "is never early, by the wall clock of the job's member".
    async fn send_digest(self, run: Run) {
        let running = self.start(JOB, run.token());
        let due = run.due();
        let clock = UNIX_EPOCH + Duration::from_millis(self.machine.now().wall.as_millis());
        trace(format_args!("attempt {} of {due:?} at {clock:?}", run.attempt()));

        if run.attempt() == 1 {
            let may_repeat = self.service.has_lost_data();
            let mut journal = self.service.journal();
            let count = *journal.attempted.entry(due).and_modify(|count| *count += 1).or_insert(1);
            let limit = if self.service.plan.repeats_runs { 4 } else { 1 };
            journal.require(count <= limit || may_repeat, || {
                format!("P5: {due:?} runs {count} times")
            });
            journal.require(due <= clock, || format!("P5: {due:?} runs at {clock:?}"));
        }

        if !running.pause(SECOND, run.stopping()).await {
            self.service.journal().completed.insert(due);
        }
    }

    /// Returns a result that may be outdated when it arrives.
    async fn load_rows(self) -> io::Result<Vec<usize>> {
        let rows = lock(&self.service.rows).iter().copied().collect();
        pass(self.service.server.up_to(SECOND / 2)).await;
        Ok(rows)
    }

    async fn consume(self, cx: ChildContext) {
        let running = self.start(cx.id().as_str(), cx.token());
        while !running.pause(SECOND * 4, cx.stopping()).await {}
    }

    fn start(&self, name: &str, token: Option<FencingToken>) -> Running<'_> {
        trace(format_args!("{name} starts on {} with the token {token:?}", self.machine.name));
        self.service.journal().last_active = Some(self.machine.name);

        let running = Running::new(&self.service, &self.machine, name);
        running.observe(&UserEvent::Started { instance: running.instance, token, inherited: None });
        running
    }
}

/// A function or a call in progress. The journal lists it until it is dropped.
pub(super) struct Running<'a> {
    service: &'a Service,
    name: String,
    instance: Instance,
}

impl<'a> Running<'a> {
    pub(super) fn new(service: &'a Service, machine: &Machine, name: &str) -> Self {
        let mut journal = service.journal();
        let instance = Instance { process: machine.id, run: RunId::new(journal.tick().into()) };
        journal.running.insert(instance, (name.to_owned(), machine.name.to_owned()));
        Self { service, name: name.to_owned(), instance }
    }

    /// Waits for a random time, and takes a step. Returns whether the function was asked to stop.
    async fn pause(&self, longest: Duration, stopping: impl Future) -> bool {
        let is_stopping = tokio::select! {
            biased;
            _ = stopping => true,
            () = pass(self.service.server.up_to(longest)) => false,
        };

        self.step();
        is_stopping
    }

    fn step(&self) {
        self.observe(&UserEvent::Stepped(self.instance));
    }

    fn observe(&self, event: &UserEvent) {
        // "By default, a worker can run twice during a partition."
        let plan = self.service.plan;
        let is_exclusive =
            !self.name.starts_with(WORKER) || plan.is_strict || plan.faults == Faults::None;

        if is_exclusive && !self.service.has_lost_data() {
            self.service.journal().check_succession(&self.name, event);
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.service.journal().running.remove(&self.instance);
    }
}
