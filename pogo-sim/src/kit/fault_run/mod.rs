//! The phases of one fault test: form the cluster, inject faults under load, heal, and read the final states.

mod backup;
mod old_machine;
mod quorum_change;
mod recovery;

use std::{
    collections::BTreeSet,
    env,
    fmt::Write as _,
    hash::BuildHasher,
    rc::Rc,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::join_all;
use pogo_core::{
    id::{ChildId, MemberName},
    node::{Config, Listing, Status},
    spec::Exclusivity,
};
use pogo_runtime::{
    ChildKinds, ChildRunner,
    internal::{self, sharding},
};
use rustc_hash::FxBuildHasher;
use tokio::task::JoinHandle;

pub(super) use self::quorum_change::QuorumChange;
use super::{
    Beside, FaultReport, FaultTest, KitError, SimCluster, States,
    checker::{ALARM_OVERDUE, AVAILABLE, Checker, INVARIANT, Outcome},
    clients::{Client, DELETED, Target, choice_after_loss},
    conditions::Course,
    failure_report::full_trace,
    fatal_inputs::{FatalInput, Victims, attend_to_parked_messages},
};
use crate::{
    invariant::{Laws, Violation},
    keyed_random::Draws,
    observed_state::Instance,
    plan::{BackendKind, Op, Plan},
    trace_event::Fact,
    world::World,
};

/// The time in which faults begin and clients send requests.
pub(super) const FAULT_TIME: Duration = Duration::from_secs(30);
/// The time that a cluster without faults gets for each step. It exceeds a quarantine.
const STEP_TIMEOUT: Duration = Duration::from_mins(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const MIN_LIFETIME: Duration = Duration::from_mins(20);
/// How long before its expiry a child is renewed.
const RENEWAL_MARGIN: Duration = Duration::from_secs(1);
/// How long after its first success an invariant is checked again. It exceeds the longest delay of a retry.
const RECHECK_DELAY: Duration = Duration::from_secs(65);
const MAX_SKIP: Duration = Duration::from_hours(366 * 24);
/// A revision above those of the random lists.
const FINAL_REVISION: u64 = 1 << 20;

pub(super) struct FaultRun<'a> {
    test: &'a FaultTest,
    /// The operations that follow the formation of the cluster.
    faults: Plan,
    /// The time from which they count.
    faults_began: Duration,
    targets: Vec<Arc<Target>>,
    clients: u64,
    quorum_change: Option<QuorumChange>,
    victims: Victims,
    pub(super) cluster: SimCluster,
}

impl<'a> FaultRun<'a> {
    pub(super) fn new(test: &'a FaultTest, plan: &Plan) -> Result<Self, KitError> {
        if test.workloads.is_empty() && test.listed().next().is_none() {
            return Err(KitError::Refused(
                "the test has no children: call `clients` or `declare`".to_owned(),
            ));
        }
        if test.has_backup && test.invariants.is_empty() {
            return Err(KitError::Refused(
                "`backup` has nothing to check: call `invariant`".to_owned(),
            ));
        }
        if test.outage.max(test.clock_error) > MAX_SKIP {
            return Err(KitError::Refused(
                "`outage` and `clock_error` must be at most a year".to_owned(),
            ));
        }
        Self::create(test, plan, test.quorum_change(plan)?)
    }

    fn create(
        test: &'a FaultTest,
        plan: &Plan,
        quorum_change: Option<QuorumChange>,
    ) -> Result<Self, KitError> {
        let initial = quorum_change.map_or_else(|| plan.clone(), |it| it.initial_plan(plan));
        let victims = Victims::default();
        let mut all_kinds = Rc::clone(&test.kinds);
        if test.fatal_input().is_some() {
            let victims = victims.clone();
            all_kinds = Rc::new(move || victims.register(all_kinds()?));
        }
        let mut cluster = SimCluster::create(&initial, all_kinds, Laws::basic())?;
        cluster.world.allow_aborts(false);
        let kinds = (test.kinds)()?;
        let targets = targets(test, &kinds)?;
        let mut runner = ChildRunner::new(kinds, cluster.runtime.handle().clone());
        let mut config = Config::default();
        config.exclusivity = plan.options.mode;
        for (set, specs) in test.declared.iter().chain(&test.applied) {
            runner
                .declare(set, specs.clone(), &mut config, 0)
                .map_err(|it| KitError::List(Box::new(it)))?;
        }
        let mut faults = plan.clone();
        faults.ops.retain(|(at, _)| !at.is_zero());
        Ok(Self {
            test,
            faults,
            faults_began: Duration::ZERO,
            targets,
            clients: 0,
            quorum_change,
            victims,
            cluster,
        })
    }

    pub(super) fn execute(&mut self) -> Result<FaultReport, Violation> {
        let is_update = Draws::new(self.test.seed).chance("update", "", 0, 200)
            && !self.test.declared.is_empty();
        let mut first_lists = self.test.declared.clone();
        first_lists.values_mut().filter(|_| is_update).for_each(|it| drop(it.pop()));
        self.cluster.world.declare(first_lists);
        self.converge()?;
        self.cluster.world.declare(self.test.declared.clone());
        if let Some(change) = self.quorum_change {
            self.change_quorum(change)?;
        }
        self.write_first()?;
        let backup = self.test.has_backup.then(|| self.begin_backup());
        let crashed_by_input = self.inject_faults()?;
        self.check_fatal_input(crashed_by_input)?;
        if is_update {
            self.finish_update()?;
        }
        self.repair()?;
        if self.course().last_data_loss().is_some() {
            self.continue_other_children()?;
        }
        let has_checked_invariants = self.check_invariants()?;
        self.read_final_states()?;
        let report = FaultReport { has_checked_invariants, ..self.judge()? };
        self.check_progress()?;
        let has_checked_backup = match backup.filter(|_| has_checked_invariants) {
            Some(backup) => self.check_backup(backup)?,
            None => false,
        };
        Ok(FaultReport { has_checked_backup, crashed_by_input, ..report })
    }

    /// Creates some children before the faults. Then lets most of the longest lifetime pass.
    fn write_first(&mut self) -> Result<(), Violation> {
        let lifetime =
            self.targets.iter().filter_map(|it| it.model.lifetime).max().unwrap_or_default();
        let skipped = lifetime.saturating_sub(self.part_of_fault_time("expiry"));
        let mut writes = Vec::new();
        for target in self
            .targets
            .clone()
            .into_iter()
            .filter(|it| it.name == "a" || it.model.lifetime.is_some())
        {
            target.history().skipped = skipped;
            let mut client = self.client();
            writes.push(async move { client.write(&target).await });
        }
        self.complete(join_all(writes))?;
        self.cluster.change(|world| world.skip(skipped));
        Ok(())
    }

    /// Returns the number of members that the fatal input has crashed.
    fn inject_faults(&mut self) -> Result<usize, Violation> {
        self.faults_began = self.cluster.now();
        self.cluster.world.take_plan(&self.faults);
        self.cluster.world.allow_aborts(self.test.has_faults());
        let mut tasks = Vec::new();
        let may_diverge =
            self.test.has_faults() && self.faults.options.mode == Exclusivity::Available;
        for target in self.targets.clone() {
            // A single late renewal leaves an outdated instance with the old alarm. More writes would hide a deletion.
            if may_diverge && target.model.lifetime.is_some() && target.name == "a" {
                let delay = self.part_of_fault_time("expiry").saturating_sub(RENEWAL_MARGIN);
                let mut client = self.client();
                let renewal = async move {
                    tokio::time::sleep(delay).await;
                    client.write(&target).await;
                };
                tasks.push(self.cluster.spawn(renewal).handle);
                continue;
            }
            let mut time = FAULT_TIME / 3 + self.part_of_fault_time(target.id.as_str());
            // A stale read needs a write after a failover. The clients of `b` may stop early, so that only alarms wake it.
            if target.model.is_entity() && target.name != "b" {
                time = time.max(FAULT_TIME);
            }
            for client in [self.client(), self.client()] {
                tasks.push(self.cluster.spawn(client.run(Arc::clone(&target), time)).handle);
            }
            for member in self.all_members().into_iter().filter(|_| target.model.is_entity()) {
                let client = self.client().run_on(member, Arc::clone(&target), time);
                tasks.push(self.cluster.spawn(client).handle);
            }
        }
        let operator = self.client().operate(
            self.children(),
            self.test.applied.clone(),
            FAULT_TIME,
            self.test.has_faults(),
        );
        tasks.push(self.cluster.spawn(operator).handle);
        for target in self.targets.clone().into_iter().filter(|_| self.test.cancels_messages) {
            let operator = self.client().cancel_messages(target, FAULT_TIME);
            tasks.push(self.cluster.spawn(operator).handle);
        }
        if let Some(input) = self.test.fatal_input() {
            let call = input.send(self.client(), self.fatal_input_delay(), self.test.seed);
            tasks.push(self.cluster.spawn(call).handle);
        }
        if !self.test.outage.is_zero() {
            self.inject_outage();
        }
        let length = self.faults.ops.last().map_or(FAULT_TIME, |(at, _)| FAULT_TIME.max(*at));
        self.cluster.advance((self.faults_began + length).saturating_sub(self.cluster.now()));
        let crashed_by_input = self.victims.count();
        self.cluster.change(World::heal_all);
        if self.test.has_fast_clock() {
            // Otherwise the alarms that the fast member has set would be due only after the test.
            self.cluster.change(|world| world.skip(self.test.clock_error));
        }
        self.converge()?;
        self.join_clients(tasks)?;
        Ok(crashed_by_input)
    }

    /// The input comes early enough for several failovers.
    fn fatal_input_delay(&self) -> Duration {
        self.part_of_fault_time("fatal input") / 3
    }

    fn check_fatal_input(&self, crashes: usize) -> Result<(), Violation> {
        let options = &self.faults.options;
        let may_fork = options.backend == BackendKind::Gossip
            && options.quorum.is_none()
            && options.mode == Exclusivity::Available;
        // The limit for a message rests on a marker in its receiver's checkpoint.
        let may_lose_marker = self.test.fatal_input() == Some(FatalInput::Message)
            && (may_fork || self.course().last_data_loss().is_some());
        if crashes <= 2 || may_lose_marker {
            return Ok(());
        }
        Err(unavailable(None, format!("one input has crashed {crashes} members")))
    }

    fn join_clients(&mut self, tasks: Vec<JoinHandle<()>>) -> Result<(), Violation> {
        for ended in self.complete(join_all(tasks))? {
            ended.map_err(|error| unavailable(None, format!("a client has failed: {error}")))?;
        }
        Ok(())
    }

    fn inject_outage(&mut self) {
        self.cluster.advance(self.part_of_fault_time("outage"));
        let members = self.cluster.members();
        for member in members.iter().cloned() {
            self.cluster.change(|world| world.operate(Op::Crash { member, silent: true }));
        }
        // Only the start of the outage is simulated, in which the leases expire.
        let simulated = self.test.outage.min(self.faults.options.noticed_within());
        self.cluster.change(|world| world.skip(self.test.outage.saturating_sub(simulated)));
        self.cluster.advance(simulated);
        for member in members {
            self.cluster.change(|world| world.operate(Op::Boot(member)));
        }
    }

    /// Restarts the members that still declare the old lists.
    fn finish_update(&mut self) -> Result<(), Violation> {
        for member in self.cluster.members() {
            let boots = self
                .cluster
                .trace()
                .iter()
                .filter(|(_, it)| matches!(it, Fact::Booted { host, .. } if *host == member));
            if boots.count() == 1 {
                self.cluster.change(|world| world.operate(Op::Shutdown(member)));
                self.converge()?;
            }
        }
        Ok(())
    }

    /// Undoes the operator's changes, and waits until every listed child runs once.
    fn repair(&mut self) -> Result<(), Violation> {
        self.eventually(|run| {
            let mut client = run.client();
            let children = run.children();
            let lists = run.test.applied.clone();
            let listed: Vec<_> = run.test.listed().map(|it| it.id.clone()).collect();
            let repairs = async move {
                let member = client.member().await;
                for cordoned in member.members().await?.iter().filter(|it| it.cordoned) {
                    member.uncordon(&cordoned.id.name).await?;
                }
                for (set, specs) in lists {
                    member.apply_set(&set, FINAL_REVISION, specs).await?;
                }
                for id in &children {
                    let child = if sharding::is_row(&member, id) {
                        member.lookup(id).await?
                    } else {
                        internal::lookup_child(&member, id).await?
                    };
                    let Some(child) = child else { continue };
                    if child.status == Status::Paused {
                        member.resume_child(id).await?;
                    } else if matches!(child.status, Status::Quarantined { .. }) {
                        return Err(format!("{id} is still quarantined").into());
                    } else if child.waits_for.is_some() && listed.contains(id) {
                        let state = member.child_state(id).await?;
                        if let Some(choice) = choice_after_loss(Some(&child), &state) {
                            member.choose_state(id, choice).await?;
                        }
                    }
                }
                Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
            };
            run.complete(repairs)?.map_err(|error| unavailable(None, error.to_string()))?;
            run.converge()?;
            let picture = run.cluster.world.picture();
            let missing = run
                .test
                .listed()
                .map(|it| &it.id)
                .find(|id| !picture.of(id).iter().any(Instance::is_running));
            match missing.or_else(|| Some(picture.doubled().next()?.0)) {
                Some(id) => Err(unavailable(
                    Some(id),
                    format!("{id} does not run exactly once after the faults"),
                )),
                None => Ok(()),
            }
        })
    }

    /// Lets the children that handlers have created continue if their checkpoint is lost, as an operator would.
    fn continue_other_children(&mut self) -> Result<(), Violation> {
        self.eventually(|run| {
            let mut client = run.client();
            let known = run.children();
            let choices = async move {
                let member = client.member().await;
                let children = member.which_children(Listing::Global).await?;
                for child in children.iter().filter(|it| !known.contains(&it.id)) {
                    let state = member.child_state(&child.id).await?;
                    if let Some(choice) = choice_after_loss(Some(child), &state) {
                        member.choose_state(&child.id, choice).await?;
                    }
                }
                Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
            };
            run.complete(choices)?.map_err(|error| unavailable(None, error.to_string()))
        })
    }

    /// Waits until the user's invariants hold. Returns `false` if none applies to this run.
    fn check_invariants(&mut self) -> Result<bool, Violation> {
        let course = self.course();
        let may_fork = (course.last_data_loss().is_some() && !course.has_lost_only_one_disk())
            || self.targets.iter().any(|it| course.conditions(&it.model).may_diverge);
        if may_fork || self.test.invariants.is_empty() {
            return Ok(false);
        }
        self.await_invariants().map(|()| true)
    }

    fn await_invariants(&mut self) -> Result<(), Violation> {
        self.eventually(|run| {
            run.evaluate_invariants()?;
            // A pending transfer can hide a duplicate one.
            run.cluster.advance(RECHECK_DELAY);
            run.evaluate_invariants()
        })
    }

    fn evaluate_invariants(&mut self) -> Result<(), Violation> {
        let mut client = self.client();
        let states = self
            .complete(async move { States::read(&client.member().await).await })?
            .map_err(|error| unavailable(None, format!("the states cannot be read: {error}")))?;
        if let Some(id) = states.pending_sender() {
            let mut client = self.client();
            let sender = id.clone();
            let parked = self.complete(async move {
                attend_to_parked_messages(&client.member().await, &sender).await
            })?;
            let problem = parked.map_or_else(
                || format!("{id} has not delivered its outbox"),
                |error| format!("{id} has parked a message, which needs a result handler: {error}"),
            );
            return Err(unavailable(Some(id), problem));
        }
        self.test.invariants.iter().try_for_each(|(name, check)| {
            check(&states).map_err(|error| Violation {
                law: INVARIANT,
                child: None,
                what: format!("{name}: {error}"),
            })
        })
    }

    /// Waits for the alarms that are due, without waking a child. Then reads each child.
    fn read_final_states(&mut self) -> Result<(), Violation> {
        let began = self.cluster.now();
        let horizon = self.cluster.world.wall_time() + FAULT_TIME;
        self.eventually(|run| {
            let now = run.cluster.world.wall_time();
            let waited = run.cluster.now().saturating_sub(began);
            let mut reads = Vec::new();
            for target in run.targets.clone() {
                let mut client = run.client();
                reads.push(async move {
                    let failed = |error| {
                        unavailable(Some(&target.id), format!("the final read failed: {error}"))
                    };
                    client.inspect(&target).await.map_err(failed)?;
                    let alarms = target.history().last.alarms.clone();
                    let pending =
                        alarms.iter().filter(|(due, handled)| handled.is_none() && *due < horizon);
                    let overdue = pending
                        .map(|(due, _)| now.duration_since(*due).unwrap_or_default().min(waited))
                        .max();
                    if overdue.is_some_and(|it| it < ALARM_OVERDUE) {
                        return Err(failed("an alarm is pending".to_owned()));
                    }
                    target.history().overdue.extend(overdue);
                    if let Some(contents) = client.read(&target).await {
                        target.history().last.writes = contents.map_err(failed)?.writes;
                    }
                    Ok(())
                });
            }
            let result: Result<(), _> = run.complete(join_all(reads))?.into_iter().collect();

            // An alarm can wait for another child, which reports its loss only once a call has woken it.
            if result.is_err() && run.course().last_data_loss().is_some() {
                run.continue_other_children()?;
            }
            result
        })
    }

    fn course(&self) -> Course<'_> {
        Course {
            has_faults: self.test.has_faults(),
            faults: &self.faults,
            faults_began: self.faults_began,
            trace: self.cluster.trace(),
            end: self.cluster.now() + self.test.outage + self.test.clock_error,
        }
    }

    fn judge(&self) -> Result<FaultReport, Violation> {
        let course = self.course();
        let mut report = FaultReport {
            trace_hash: self.cluster.world.trace_hash(),
            has_lost_data: course.last_data_loss().is_some(),
            ..FaultReport::default()
        };
        for target in &self.targets {
            let conditions = course.conditions(&target.model);
            let mut history = target.history();
            let reported = course
                .last(|it| matches!(it, Fact::HandoverLost { child, .. } if *child == target.id));
            history.last_report = history.last_report.max(reported);
            Checker {
                child: &target.id,
                model: &target.model,
                history: &history,
                conditions: &conditions,
            }
            .check(&mut report)?;
            report.cancellations += history.cancellations;
            report.trace_hash = FxBuildHasher.hash_one((report.trace_hash, &*history));
        }
        Ok(report)
    }

    /// Fails if a run without faults has acknowledged no write.
    fn check_progress(&self) -> Result<(), Violation> {
        let has_written = |target: &Arc<Target>| {
            target
                .history()
                .writes
                .values()
                .any(|it| matches!(it.outcome, Outcome::Acknowledged(_)))
        };
        if self.test.has_faults() || self.targets.is_empty() || self.targets.iter().any(has_written)
        {
            return Ok(());
        }
        Err(unavailable(None, "every write was rejected, so nothing was tested".to_owned()))
    }

    /// Returns the faults, and the last failed call to the affected child.
    pub(super) fn describe(&self, violation: &Violation) -> String {
        let Plan { seed, options, ops, .. } = &self.faults;
        let quorum = options.quorum.map_or_default(|it| format!(" with quorum={it}"));
        let mut text = format!(
            "seed {seed} fails on {}{quorum} in {} mode, with {} faults or restarts:",
            options.backend,
            options.mode,
            ops.len()
        );
        if let Some(change) = self.quorum_change {
            let _written = write!(text, "\n  first, a change of the quorum: {change:?}");
        }
        for (at, op) in ops {
            let _written =
                write!(text, "\n  {:>9.3} s  {op}", (self.faults_began + *at).as_secs_f64());
        }
        if !self.test.outage.is_zero() {
            let at = (self.faults_began + self.part_of_fault_time("outage")).as_secs_f64();
            let _written =
                write!(text, "\n  {at:>9.3} s  all members are down for {:?}", self.test.outage);
        }
        if let Some(input) = self.test.fatal_input() {
            let at = (self.faults_began + self.fatal_input_delay()).as_secs_f64();
            let _written =
                write!(text, "\n  {at:>9.3} s  an input that crashes members: {input:?}");
        }
        let target = self.targets.iter().find(|it| Some(&it.id) == violation.child.as_ref());
        text.extend(target.and_then(|it| {
            Some(format!("\nthe last failed call, {}", it.history().failures.last()?))
        }));
        if env::var_os("POGO_TRACE").is_some() {
            let calls = target.map_or_default(|it| it.history().calls.clone());
            let events = full_trace(violation.child.as_ref(), self.cluster.trace(), calls);
            let _written = write!(text, "\n{options}{events}");
        }
        text
    }

    fn converge(&mut self) -> Result<(), Violation> {
        self.eventually(|run| {
            let has_recovered = run.cluster.change(World::recover);
            has_recovered
                .then_some(())
                .ok_or_else(|| unavailable(None, "the members do not converge".to_owned()))
        })
    }

    /// Advances time until `task` has finished.
    fn complete<T: Send + 'static>(
        &mut self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Violation> {
        let task = self.cluster.spawn(task);
        self.join(task)
    }

    /// Advances time until a spawned `task` has finished.
    fn join<T>(&mut self, task: Beside<T>) -> Result<T, Violation> {
        let failed = || unavailable(None, "a request hangs or panics".to_owned());
        self.eventually(|_| task.handle.is_finished().then_some(()).ok_or_else(failed))?;
        self.cluster.finished(task).ok_or_else(failed)
    }

    /// Repeats a step until it succeeds, or returns its last error.
    fn eventually(
        &mut self,
        mut step: impl FnMut(&mut Self) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        let began = self.cluster.now();
        loop {
            let waited = self.cluster.now().saturating_sub(began);
            self.cluster.advance(POLL_INTERVAL.max(waited / 4));
            if let Some((_, violation)) = self.cluster.world.broken() {
                return Err(violation.clone());
            }
            match step(self) {
                Err(_) if waited < STEP_TIMEOUT => {}
                result => return result,
            }
        }
    }

    /// Returns the members that run now, or that the plan starts.
    fn all_members(&self) -> BTreeSet<MemberName> {
        let started = self.faults.ops.iter().filter_map(|(_, op)| match op {
            Op::Boot(member) => Some(member.clone()),
            _ => None,
        });
        started.chain(self.cluster.members()).collect()
    }

    fn children(&self) -> Vec<ChildId> {
        self.targets
            .iter()
            .map(|it| &it.id)
            .chain(self.test.listed().map(|it| &it.id))
            .cloned()
            .collect()
    }

    fn client(&mut self) -> Client {
        self.clients += 1;
        let random = Draws::new(self.test.seed).bits("client", "", self.clients);
        Client {
            net: self.cluster.net.clone(),
            began: self.cluster.began,
            random,
            may_outlive_keys: !(self.test.outage + self.test.clock_error).is_zero(),
            next_member: None,
        }
    }

    fn part_of_fault_time(&self, purpose: &str) -> Duration {
        Duration::from_millis(Draws::new(self.test.seed).below(
            "part",
            purpose,
            0,
            FAULT_TIME.as_secs() * 1_000,
        ))
    }
}

/// Validates the workloads, and returns their children.
fn targets(test: &FaultTest, kinds: &ChildKinds) -> Result<Vec<Arc<Target>>, KitError> {
    let mut targets = Vec::<Arc<Target>>::new();
    for workload in &test.workloads {
        let model = workload.model();
        let refuse =
            |problem| Err(KitError::Refused(format!("the kind {:?} {problem}", model.kind)));
        if !kinds.names().any(|it| it.as_str() == model.kind) {
            return refuse("is not registered: add it to the kinds of `FaultTest::new`");
        } else if targets.iter().any(|it| it.model.kind == model.kind) {
            return refuse("has two workloads: use one test for each");
        } else if model.max_writes == 0 {
            return refuse("needs `max_writes` of at least 1");
        } else if !(1..=24).contains(&model.children) {
            return refuse("needs 1 to 24 `children`");
        } else if model.lifetime.is_some_and(|it| it < MIN_LIFETIME) {
            return refuse("needs a `lifetime` of at least 20 minutes");
        }
        let deleted = DELETED.into_iter().filter(|_| model.deletes);
        for name in ('a'..).take(model.children).chain(deleted) {
            targets.push(Arc::new(Target {
                id: ChildId::new(format!("{}/{name}", model.kind))?,
                name: name.to_string(),
                workload: Arc::clone(workload),
                model: model.clone(),
                history: Mutex::default(),
            }));
        }
    }
    Ok(targets)
}

fn unavailable(child: Option<&ChildId>, what: String) -> Violation {
    Violation { law: AVAILABLE, child: child.cloned(), what }
}
