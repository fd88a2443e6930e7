//! The public interface of a test with random faults.

use std::{env, fmt, num::NonZeroU32, rc::Rc, sync::Arc, time::Duration};

use pogo_core::{
    id::IdError,
    node::Consistency,
    spec::{ChildSpec, Exclusivity},
};
use pogo_runtime::{ChildKinds, internal};

use super::{
    FaultReport, KitError, States, Workload,
    fatal_inputs::FatalInput,
    fault_run::{FAULT_TIME, FaultRun, QuorumChange},
};
use crate::{
    keyed_random::Draws,
    plan::{BackendKind, Mode, Op, Plan},
    runner::Cases,
    scenario::cluster::{Shape, application},
    world::{MakeKinds, Sets},
};

type Invariant = dyn Fn(&States) -> Result<(), String>;

/// Runs your children under random faults, and checks what their clients saw.
///
/// The seed chooses the backend, the mode, three or five voters, other members, the requests and the faults. The test checks that:
///
/// * An acknowledged write is in the final state. If the history may fork, it can instead be in a fork or reported as lost.
/// * No write is applied twice, and no refused write is applied.
/// * Entities are linearizable if their deployment promises that, until a store or disk loses data.
/// * Each alarm in the final state fires, and never early.
/// * No call fails in a rolling restart. After the faults, every child responds, and every declared child runs once.
/// * A request or message that crashes its member does so at most twice. Some seeds send one to an entity of the test's own.
/// * Your own [invariants](Self::invariant) hold once the cluster has settled.
///
/// The manual's page `docs/library/testing.md` has an example.
#[must_use]
pub struct FaultTest {
    pub(super) seed: u64,
    pub(super) kinds: MakeKinds,
    pub(super) workloads: Vec<Arc<dyn Workload>>,
    pub(super) declared: Sets,
    pub(super) applied: Sets,
    pub(super) invariants: Vec<(String, Box<Invariant>)>,
    /// Zero if this seed has no such fault.
    pub(super) outage: Duration,
    /// Zero if this seed has no such fault.
    pub(super) clock_error: Duration,
    pub(super) has_backup: bool,
    pub(super) cancels_messages: bool,
}

impl FaultTest {
    /// Creates a test in which each process registers the kinds that `kinds` returns.
    pub fn new(seed: u64, kinds: impl Fn() -> Result<ChildKinds, IdError> + 'static) -> Self {
        Self {
            seed,
            kinds: Rc::new(kinds),
            workloads: Vec::new(),
            declared: Sets::new(),
            applied: Sets::new(),
            invariants: Vec::new(),
            outage: Duration::ZERO,
            clock_error: Duration::ZERO,
            has_backup: false,
            cancels_messages: false,
        }
    }

    /// Adds clients for the children of one kind. By default there are two, named `a` and `b`.
    pub fn clients(mut self, workload: impl Workload) -> Self {
        self.workloads.push(Arc::new(workload));
        self
    }

    /// Makes the members declare permanent children. With some seeds, the first processes have a list without the last child.
    pub fn declare(mut self, set: &str, specs: impl IntoIterator<Item = ChildSpec>) -> Self {
        self.declared.entry(set.to_owned()).or_default().extend(specs);
        self
    }

    /// Calls `apply_set` with random parts of a list of permanent children during the faults, and with all of it afterwards.
    pub fn apply(mut self, set: &str, specs: impl IntoIterator<Item = ChildSpec>) -> Self {
        self.applied.entry(set.to_owned()).or_default().extend(specs);
        self
    }

    /// Adds a rule across entities, such as a constant total. `check` returns a message if the stored states break it.
    ///
    /// The rule must hold within five minutes after the faults, and again a minute later. No client calls an entity in that
    /// time. A run skips the rule if it loses data, or if the children of a workload may fork.
    pub fn invariant(
        mut self,
        name: &str,
        check: impl Fn(&States) -> Result<(), String> + 'static,
    ) -> Self {
        self.invariants.push((name.to_owned(), Box::new(check)));
        self
    }

    /// Also checks the [invariants](Self::invariant) on a backup.
    ///
    /// An operator saves a snapshot at a random moment of the faults, and repeats that until it is exact. After the other
    /// checks, it is restored into the running members of a new cluster, on a backend that the seed chooses. The rules must
    /// hold there once the outboxes are empty. Faults interrupt most restores, and the operator repeats one only if the
    /// cluster reports it as unfinished or is still empty. On gossip, that cluster may be lost and restored once more, and one
    /// of its old machines then returns.
    ///
    /// That cluster registers the same kinds, and runs the saved effects again. A rule that compares the states with a
    /// fake outside the cluster must allow for that.
    pub const fn backup(mut self) -> Self {
        self.has_backup = true;
        self
    }

    /// Lets an operator [cancel](pogo_entity::pending::drop_item) random messages of the clients' entities during the faults.
    ///
    /// Their result handlers then receive failures, so this tests your refunds. The operator looks about once a second, and
    /// therefore finds mainly the messages that a fault or a slow handler delays.
    pub const fn cancel_messages(mut self) -> Self {
        self.cancels_messages = true;
        self
    }

    /// Adds a fault to half of the seeds: all members are killed, and start again after `length`, at most a year.
    ///
    /// The wall clocks skip that time, so a day takes no longer than a minute. Keys can expire, so the clients of such a run
    /// do not repeat a write that may have been applied.
    pub fn outage(mut self, length: Duration) -> Self {
        if self.has_faults() && Draws::new(self.seed).chance("outage", "", 0, 500) {
            self.outage = length;
        }
        self
    }

    /// Adds a fault to half of the seeds: one member's wall clock is set forward or back by `error`, at most a year.
    ///
    /// After the faults, all clocks are set to the fastest one. Clients behave as with an [`outage`](Self::outage).
    pub fn clock_error(mut self, error: Duration) -> Self {
        if self.has_faults() && Draws::new(self.seed).chance("clock error", "", 0, 500) {
            self.clock_error = error;
        }
        self
    }

    /// Returns the mode of the children whose spec sets none. The seed chooses it, unless another spec sets one.
    ///
    /// On gossip, the seed may also configure a quorum. Entities then use that instead of available mode.
    pub fn exclusivity(&self) -> Exclusivity {
        self.shape().mode
    }

    /// Runs the test. Call this outside an async runtime.
    ///
    /// # Errors
    /// Returns [`KitError::Broken`] if a check fails. The test is then repeated with fewer faults, and the seed, the remaining
    /// faults and the child's events are printed to stderr. Other errors mean that a kind, workload or list is invalid.
    #[expect(clippy::print_stderr, reason = "the test harness shows stderr on failure")]
    pub fn run(&self) -> Result<FaultReport, KitError> {
        let mut plan = self.plan()?;
        let mut run = FaultRun::new(self, &plan)?;
        let mut violation = match run.execute() {
            Ok(report) => return Ok(report),
            Err(violation) => violation,
        };
        // A rolling restart with a missing step would be a fault.
        let shrinks = self.has_faults() && env::var_os("POGO_NO_SHRINK").is_none();
        let removable = if shrinks { self.shape().nodes..plan.ops.len() } else { 0..0 };
        for index in removable.rev() {
            let mut smaller: Plan = plan.clone();
            smaller.ops.remove(index);
            let mut next = FaultRun::new(self, &smaller)?;
            if let Some(same) = next.execute().err().filter(|it| it.law == violation.law) {
                plan = smaller;
                run = next;
                violation = same;
            }
        }
        eprintln!("{}", run.describe(&violation));
        Err(run.cluster.print_failure(KitError::broken(run.cluster.world.time(), violation)))
    }

    pub(super) fn plan(&self) -> Result<Plan, KitError> {
        let shape = self.shape();
        let draws = Draws::new(self.seed);
        let mut plan = application::plan(shape, self.seed, self.has_faults());
        if shape.backend == BackendKind::Gossip
            && (self.needs_quorum()? || draws.chance("configured quorum", "", 0, 700))
            && let Exclusivity::Quorum { size } = Mode::Quorum.exclusivity(shape.nodes as u64)
        {
            plan.options.quorum = Some(size);
        }
        let member = draws.below("wrong clock", "member", 0, shape.nodes as u64);
        if let Ok(millis @ 1..) = i64::try_from(self.clock_error.as_millis())
            && let Ok(member) = format!("m{member}").parse()
        {
            let millis = if self.has_fast_clock() { millis } else { -millis };
            let at = 1 + draws.below("wrong clock", "time", 0, shape.seconds * 1_000);
            plan.at(at, Op::Step { members: [member].into(), millis });
            plan.ops.sort_by_key(|(at, _)| *at);
        }
        Ok(plan)
    }

    /// Returns the plan of the cluster that receives the backup. Its members only start, and its entities cannot fork.
    pub(super) fn restore_plan(&self) -> Plan {
        let shape = self.shape();
        let mut kinds = Cases::kinds(Some(Mode::of(shape.mode)), None);
        // The simulated store cannot raise its fencing epoch to that of the in-memory backend.
        kinds.retain(|(_, it)| (shape.backend, *it) != (BackendKind::Hub, BackendKind::Store));
        let turn = Draws::new(self.seed).below("restore", "backend", 0, kinds.len() as u64);
        let backend = usize::try_from(turn).ok().and_then(|it| kinds.get(it));
        let backend = backend.map_or(shape.backend, |(_, backend)| *backend);
        let mut plan = application::plan(Shape { backend, ..shape }, self.seed, false);
        plan.ops.retain(|(at, _)| at.is_zero());
        if backend == BackendKind::Gossip
            && let Exclusivity::Quorum { size } = Mode::Quorum.exclusivity(shape.nodes as u64)
        {
            plan.options.quorum = Some(size);
        }
        plan
    }

    fn needs_quorum(&self) -> Result<bool, KitError> {
        let of_workloads = self.workloads.iter().map(|it| it.model().exclusivity);
        let mut modes = self.listed().map(|it| it.exclusivity).chain(of_workloads);
        // Without a quorum, no save of entities is exact.
        if self.has_backup || modes.any(|it| it == Some(Exclusivity::Singleton)) {
            return Ok(true);
        }
        Ok(internal::entity_modes(&(self.kinds)()?)
            .values()
            .any(|it| it.consistency == Consistency::Linearizable))
    }

    /// Returns how the cluster reaches the quorum of `plan`, unless it starts with that.
    pub(super) fn quorum_change(&self, plan: &Plan) -> Result<Option<QuorumChange>, KitError> {
        // A mode in the code does not follow the URL.
        let size = plan.options.quorum.filter(|_| plan.options.mode == Exclusivity::Available);
        Ok(
            match (
                size.map(NonZeroU32::get),
                Draws::new(self.seed).below("quorum change", "", 0, 5),
            ) {
                (Some(_), 0) if !self.needs_quorum()? => Some(QuorumChange::Introduce),
                (Some(2), 1) => Some(QuorumChange::Shrink),
                (Some(3), 1..=3) => Some(QuorumChange::Grow),
                _ => None,
            },
        )
    }

    pub(super) fn has_fast_clock(&self) -> bool {
        !self.clock_error.is_zero() && Draws::new(self.seed).chance("wrong clock", "fast", 0, 500)
    }

    pub(super) fn has_faults(&self) -> bool {
        Draws::new(self.seed).chance("has faults", "", 0, 880)
    }

    pub(super) fn fatal_input(&self) -> Option<FatalInput> {
        FatalInput::of_seed(self.seed).filter(|_| self.has_faults())
    }

    pub(super) fn listed(&self) -> impl Iterator<Item = &ChildSpec> {
        self.declared.values().chain(self.applied.values()).flatten()
    }

    fn shape(&self) -> Shape {
        let of_workloads = self.workloads.iter().filter_map(|it| it.model().exclusivity);
        let modes: Vec<_> =
            of_workloads.chain(self.listed().filter_map(|it| it.exclusivity)).collect();
        let quorum = modes.iter().find_map(|it| {
            if let Exclusivity::Quorum { size } = it { Some(u64::from(size.get())) } else { None }
        });
        let drawn = if Draws::new(self.seed).chance("five members", "", 0, 250) { 5 } else { 3 };
        let nodes = quorum.map_or(drawn, |size| 2 * size - 1);
        let kinds = Cases::kinds(modes.into_iter().map(Mode::of).max(), None);
        let turn = usize::try_from(self.seed % kinds.len() as u64).unwrap_or_default();
        let (mode, backend) =
            kinds.get(turn).copied().unwrap_or((Mode::Available, BackendKind::Hub));
        let mode = mode.exclusivity(nodes);
        let nodes = usize::try_from(nodes).unwrap_or_default();
        Shape { nodes, children: 0, mode, backend, seconds: FAULT_TIME.as_secs() }
    }
}

impl fmt::Debug for FaultTest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultTest").field("seed", &self.seed).finish_non_exhaustive()
    }
}
