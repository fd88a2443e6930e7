//! A simulated service, and the orchestrator that probes and replaces its members.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use pogo_core::{
    id::{BootId, MemberName},
    node::{Listing, Status},
    placement::{Candidate, ChildKey, owner},
    spec::ChildSpec,
};
use pogo_runtime::{
    ChildKinds,
    internal::{self, RolloutProblem, TrialStage},
};
use pogo_sim::{kit::SimCluster, trace_event::Fact};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    outages::{Hazard, Outages},
    worker::{Environment, Release, Worker},
};

pub(super) const TENANTS: u64 = 24;
/// The members `m0` to `m19` may start.
pub(super) const NAMES: usize = 20;
/// The `minReadySeconds` of the Kubernetes manifests.
const MIN_READY: Duration = Duration::from_secs(30);
/// A probe that has succeeded for this long must never fail again.
const FINAL_AFTER: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);

pub(super) const STORE: &str = "store";
pub(super) const STRICT_STORE: &str = "store\nset mode=strict";

/// A process whose probe has succeeded without interruption.
pub(super) struct Ready {
    boot: BootId,
    since: Duration,
}

pub(super) struct Service {
    pub(super) sim: SimCluster,
    /// The members that should run, oldest first.
    pub(super) members: Vec<String>,
    /// The members whose latest probe has succeeded.
    pub(super) ready: BTreeMap<String, Ready>,
    pub(super) hazard: Hazard,
    pub(super) outages: Outages,
    environment: Arc<Mutex<Environment>>,
    /// The processes whose probe must not fail any more.
    final_probes: BTreeSet<BootId>,
    /// The successive owners that the placement hash gives each child.
    owners: BTreeMap<String, Vec<MemberName>>,
    seed: u64,
    draws: u64,
}

impl Service {
    /// Starts three members with the default restart policy. The seed selects the backend and the placement.
    pub(super) fn start(seed: u64) -> Self {
        let backend = match seed % 8 {
            7 => "gossip",
            1 | 3 | 5 => STRICT_STORE,
            4 | 6 => STORE,
            _ => "hub",
        };
        Self::on(backend, seed)
    }

    pub(super) fn on(backend: &str, seed: u64) -> Self {
        let mut plan = vec![format!(
            "seed {seed}\nset backend={backend}\nset default-restarts=true\nset start-timeout=30000ms"
        )];
        // A boot in the distant future only reserves a name.
        plan.extend((0..NAMES).map(|n| format!("{} boot m{n}", if n < 3 { 0 } else { u32::MAX })));

        let members = ["m0", "m1", "m2"].map(str::to_owned).to_vec();
        let releases = members.iter().map(|it| (it.clone(), Release::Good)).collect();
        let environment = Arc::new(Mutex::new(Environment { releases, ..Environment::default() }));
        let shared = Arc::clone(&environment);
        let kinds = move || ChildKinds::default().kind(Worker(Arc::clone(&shared)));

        let mut service = Self {
            sim: SimCluster::of_plan(&plan.join("\n").parse().unwrap(), kinds).unwrap(),
            members,
            ready: BTreeMap::new(),
            hazard: Hazard::Nothing,
            outages: Outages::default(),
            environment,
            final_probes: BTreeSet::new(),
            owners: BTreeMap::new(),
            seed,
            draws: 0,
        };
        service.apply("m0", 1, true);
        service.note_owners();
        service.pass(3);
        service
    }

    pub(super) fn draw(&mut self, range: Range<u64>) -> u64 {
        self.draws += 1;
        range.start
            + xxh3_64_with_seed(&self.draws.to_le_bytes(), self.seed) % (range.end - range.start)
    }

    pub(super) fn any_member(&mut self) -> String {
        let index = self.draw(0..self.members.len() as u64);
        self.members[usize::try_from(index).unwrap()].clone()
    }

    pub(super) fn environment(&self) -> MutexGuard<'_, Environment> {
        self.environment.lock().unwrap()
    }

    fn specs(&self, is_valid: bool) -> Vec<ChildSpec> {
        let spec = |tenant| {
            ChildSpec::new::<Worker>(format!("{}-{tenant}", self.seed), &(tenant, is_valid))
        };
        (0..TENANTS).map(|it| spec(it).unwrap()).collect()
    }

    /// Begins to apply the list of workers.
    pub(super) fn apply(&self, member: &str, revision: u64, is_valid: bool) {
        let supervisor = self.sim.supervisor(member).unwrap();
        let specs = self.specs(is_valid);
        self.sim.spawn(async move { supervisor.apply_set("workers", revision, specs).await });
    }

    /// Advances time, and probes every member once per second.
    pub(super) fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            // Members start and stop at whole seconds, but an outage may begin at any moment.
            let offset = Duration::from_millis(self.draw(0..1_000));
            self.sim.run_for(offset).unwrap();
            self.change_outages();

            self.sim.run_for(SECOND.saturating_sub(offset)).unwrap();
            self.probe();
        }
    }

    fn probe(&mut self) {
        let was_ready = std::mem::take(&mut self.ready);

        for member in self.members.clone() {
            let Some((boot, stage)) = self.probe_member(&member) else { continue };
            let now = self.sim.now();
            let since = was_ready.get(&member).filter(|it| it.boot == boot).map(|it| it.since);

            if stage == TrialStage::Proven || since.is_some_and(|since| now >= since + FINAL_AFTER)
            {
                self.final_probes.insert(boot);
            }
            if matches!(stage, TrialStage::Waiting | TrialStage::Failing) {
                assert!(
                    !self.final_probes.contains(&boot),
                    "{member} had passed, but not at {now:?}"
                );
            } else {
                self.ready.insert(member, Ready { boot, since: since.unwrap_or(now) });
            }
        }

        assert!(!self.ready.is_empty(), "no member is ready at {:?}", self.sim.now());
    }

    /// Returns `None` if the member is not running, or has yet to join.
    fn probe_member(&mut self, member: &str) -> Option<(BootId, TrialStage)> {
        let supervisor = self.sim.supervisor(member).ok()?;
        let boot = internal::boot(&supervisor)?;
        let queries = async move {
            let stage = internal::inspect(&supervisor, |node| node.probe_stage()).await.ok()?;
            Some((
                stage,
                internal::inspect(&supervisor, |node| node.rollout_problems()).await.ok()?,
            ))
        };
        let (stage, problems) = self.sim.block_on(queries).unwrap()?;

        if self.hazard == Hazard::CommonOutages {
            let now = self.sim.now();
            assert_ne!(stage, TrialStage::Failing, "{member} at {now:?}: {problems:?}");
            assert_eq!(problems, [], "the status of {member} advises a rollback at {now:?}");
        }
        Some((boot, stage))
    }

    /// Returns the problems that fail `pogo wait` against a member.
    pub(super) fn problems(&mut self, member: &str) -> Vec<RolloutProblem> {
        let supervisor = self.sim.supervisor(member).unwrap();
        let found = self.sim.block_on(async move {
            internal::inspect(&supervisor, |node| node.rollout_problems()).await
        });

        found.unwrap().unwrap().into_iter().filter(|it| it.halts).collect()
    }

    pub(super) fn all_work(&mut self) -> bool {
        let Ok(supervisor) = self.sim.supervisor(&self.members[0]) else { return false };
        let children =
            self.sim.block_on(async move { supervisor.which_children(Listing::Global).await });
        let children = children.unwrap().unwrap();

        let working =
            children.iter().filter(|it| it.status == Status::Running && it.unhealthy.is_none());
        working.count() as u64 == TENANTS
    }

    /// Returns whether the condition comes true within this many seconds.
    pub(super) fn within(
        &mut self,
        seconds: u64,
        mut condition: impl FnMut(&mut Self) -> bool,
    ) -> bool {
        (0..seconds).any(|_| {
            self.pass(1);
            condition(self)
        })
    }

    /// Returns whether Kubernetes would continue a rollout after this member, within this many seconds.
    pub(super) fn becomes_available(&mut self, member: &str, seconds: u64) -> bool {
        self.within(seconds, |service| {
            let ready = service.ready.get(member);
            ready.is_some_and(|ready| service.sim.now() >= ready.since + MIN_READY)
        })
    }

    /// Starts a member under a new name.
    pub(super) fn add(&mut self, release: Release) -> String {
        let member = format!("m{}", self.environment().releases.len());
        self.boot(&member, release);
        member
    }

    pub(super) fn restart(&mut self, member: &str, release: Release) {
        self.remove(member);
        self.boot(member, release);
    }

    fn boot(&mut self, member: &str, release: Release) {
        self.environment().releases.insert(member.to_owned(), release);
        self.members.push(member.to_owned());
        self.note_owners();
        self.sim.boot(member).unwrap();
    }

    pub(super) fn remove(&mut self, member: &str) {
        self.members.retain(|it| it != member);
        self.note_owners();
        self.sim.drain(member, SECOND * 20).unwrap();

        // The simulator restarts a member that a child has crashed, within two seconds.
        let mut down_for = 0;
        let has_left = self.within(60, |service| {
            down_for += 1;
            if service.sim.members().iter().any(|it| it.as_str() == member) {
                service.sim.drain(member, SECOND * 20).unwrap();
                down_for = 0;
            }
            down_for >= 3
        });
        assert!(has_left, "{member} does not leave");
    }

    fn note_owners(&mut self) {
        let names: Vec<MemberName> = self.members.iter().map(|it| it.parse().unwrap()).collect();
        let candidates: Vec<_> = names.iter().map(|it| Candidate::new(it, 1)).collect();

        for spec in self.specs(true) {
            let owner = owner(ChildKey::new(spec.id.as_str()), &candidates).unwrap();
            let owners = self.owners.entry(spec.id.to_string()).or_default();
            owners.push(owner.name().clone());
            owners.dedup();
        }
    }

    /// Returns how many children the placement hash gives the member.
    pub(super) fn share(&self, member: &str) -> usize {
        self.owners.values().filter(|it| it.last().unwrap().as_str() == member).count()
    }

    /// Returns the most moves that one child has made beyond those that joins and leaves require.
    pub(super) fn most_extra_moves(&self) -> usize {
        let mut holders = BTreeMap::<&str, Vec<&MemberName>>::new();
        for (_, fact) in self.sim.trace() {
            if let Fact::Started(started) = fact {
                let holders = holders.entry(started.child.as_str()).or_default();
                holders.push(&started.host);
                holders.dedup();
            }
        }

        holders
            .iter()
            .map(|(id, it)| it.len().saturating_sub(self.owners[*id].len()))
            .max()
            .unwrap()
    }
}
