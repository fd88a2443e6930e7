//! The load bound with declared costs (R21).

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    node::Listing,
    random::Rng,
    spec::{Args, ChildSpec},
};
use pogo_runtime::{
    ChildContext, ChildKinds,
    internal::{self, TrialStage},
};
use pogo_sim::{kit::SimCluster, trace_event::Fact};
use pogo_test_support::{by_tier, seeds};

const MEMBERS: usize = 6;
const TENANTS: usize = 60;
const SECOND: Duration = Duration::from_secs(1);

/// Draws a log-normal cost from 1 to 100, with a median of 10.
fn random_cost(random: &mut Rng) -> u16 {
    let mut uniform = || f64::from(u32::try_from(random.below(1_000)).unwrap()) / 1_000.0;
    let normal = (0..12).map(|_| uniform()).sum::<f64>() - 6.0;

    let cost = 10.0 * normal.exp();
    (1..100).find(|whole| f64::from(*whole) >= cost).unwrap_or(100)
}

struct Service {
    cluster: SimCluster,
    seed: u64,
}

impl Service {
    fn start(seed: u64) -> Self {
        let backend = ["store", "gossip", "hub"][usize::try_from(seed % 3).unwrap()];
        let mut plan = vec![format!("seed {seed}\nset backend={backend}\nset max-load=1.1")];
        plan.extend((0..MEMBERS).map(|number| format!("0 boot m{number}")));

        let kinds = || {
            ChildKinds::default().kind_fn("tenant", async |(): (), cx: ChildContext| {
                cx.stopping().await;
                Ok(())
            })
        };
        let cluster = SimCluster::of_plan(&plan.join("\n").parse().unwrap(), kinds).unwrap();
        Self { cluster, seed }
    }

    fn apply(&mut self, revision: u64, costs: &[u16]) {
        let spec_of = |(number, cost): (usize, &u16)| {
            let id = format!("tenant/{}-{number}", self.seed).parse().unwrap();
            ChildSpec::of_kind(id, "tenant".parse().unwrap(), Args::new(&()).unwrap()).cost(*cost)
        };
        let specs: Vec<_> = costs.iter().enumerate().map(spec_of).collect();

        let member = self.cluster.supervisor("m0").unwrap();
        let applied = async move { member.apply_set("tenants", revision, specs).await };
        self.cluster.block_on(applied).unwrap().unwrap();
    }

    fn starts(&self) -> usize {
        self.cluster.trace().iter().filter(|(_, fact)| matches!(fact, Fact::Started(_))).count()
    }

    /// Lets the cluster settle, and checks that nothing moves afterwards. Returns the costs on each member.
    fn settled_costs(&mut self) -> Vec<Vec<u32>> {
        self.cluster.run_for(30 * SECOND).unwrap();
        let starts = self.starts();
        self.cluster.run_for(30 * SECOND).unwrap();
        assert_eq!(self.starts(), starts, "seed {}: children keep moving", self.seed);

        let member = self.cluster.supervisor("m0").unwrap();
        let listing = async move { member.which_children(Listing::Global).await };
        let mut costs = BTreeMap::<_, Vec<_>>::new();
        for child in self.cluster.block_on(listing).unwrap().unwrap() {
            costs.entry(child.member.clone().unwrap()).or_default().push(child.cost().into());
        }
        costs.into_values().collect()
    }

    /// Returns the load of the fullest member, divided by the mean.
    fn settled_imbalance(&mut self) -> f64 {
        let loads: Vec<u32> = self.settled_costs().iter().map(|costs| costs.iter().sum()).collect();
        let members = u32::try_from(self.cluster.members().len()).unwrap();

        f64::from(loads.iter().max().unwrap() * members) / f64::from(loads.iter().sum::<u32>())
    }
}

#[test]
fn fullest_member_stays_near_the_mean_cost_also_after_a_failover() {
    for seed in seeds(by_tier(2, 15)) {
        let mut random = Rng::new(seed);
        let costs: Vec<_> = (0..TENANTS).map(|_| random_cost(&mut random)).collect();
        let mut service = Service::start(seed);

        service.apply(1, &costs);
        let at_first = service.settled_imbalance();
        service.cluster.crash("m5").unwrap();
        let after_failover = service.settled_imbalance();

        let moves = service.starts() - TENANTS;
        println!(
            "seed {seed}: {at_first:.3}, and {after_failover:.3} after a failover; {moves} moves"
        );
        assert!(at_first <= 1.15 && after_failover <= 1.15, "seed {seed}");
    }
}

#[test]
fn new_costs_restart_nothing_and_an_oversized_child_gets_a_member_of_its_own() {
    let mut service = Service::start(0);
    service.apply(1, &[10; 12]);
    service.settled_costs();

    let starts = service.starts();
    let mut costs = [20; 12];
    service.apply(2, &costs);
    service.settled_costs();
    assert_eq!(service.starts(), starts);

    costs[0] = 1_000;
    service.apply(3, &costs);
    assert!(service.settled_costs().contains(&vec![1_000]));

    let member = service.cluster.supervisor("m0").unwrap();
    let explanation = async move { member.explain(&"tenant/0-0".parse().unwrap()).await };
    let reasons = service.cluster.block_on(explanation).unwrap().unwrap().unwrap().placement;
    assert!(reasons.concat().contains("cost 1000: this exceeds the limit"), "{reasons:?}");
}

#[test]
fn restarted_member_is_not_ready_before_it_has_been_offered_children() {
    let mut service = Service::start(0);
    service.apply(1, &[1; TENANTS]);
    service.settled_costs();
    service.cluster.drain("m5", 10 * SECOND).unwrap();
    service.cluster.run_for(10 * SECOND).unwrap();

    let starts = service.starts();
    service.cluster.boot("m5").unwrap();
    let has_passed = (0..500).any(|_| {
        service.cluster.run_for(SECOND / 50).unwrap();
        let Ok(member) = service.cluster.supervisor("m5") else { return false };
        let stage = service
            .cluster
            .block_on(async move { internal::inspect(&member, |node| node.probe_stage()).await })
            .unwrap();
        stage.is_ok_and(|stage| stage != TrialStage::Waiting)
    });

    assert!(has_passed);
    assert!(service.starts() > starts, "the member has tried no child");
}
