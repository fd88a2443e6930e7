//! Helpers for building plans and checking their outcomes.

use std::{collections::BTreeSet, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName},
    time::Timestamp,
};

use crate::{
    keyed_random::Draws,
    observed_state::Picture,
    plan::{ChildPlan, Op, Options, Plan},
    trace_event::Fact,
    world::Outcome,
};

/// A plan builder with a current time and a random stream.
#[derive(Debug)]
pub(super) struct PlanBuilder {
    pub(super) plan: Plan,
    /// The time of the next operation, in milliseconds since the start.
    pub(super) now: u64,
    draws: Draws,
    /// The label of the current random stream.
    purpose: &'static str,
    drawn: u64,
}

impl PlanBuilder {
    /// Creates an empty plan with random cluster settings.
    pub(super) fn new(seed: u64) -> Self {
        let mut builder = Self {
            plan: Plan::new(seed, Options::default()),
            now: 0,
            draws: Draws::new(seed),
            purpose: "script",
            drawn: 0,
        };
        let options = &mut builder.plan.options;
        let draws = builder.draws;
        let pick = |what: &str, choices: &[u64]| {
            let at = draws.below("option", what, 0, choices.len() as u64);
            let at = usize::try_from(at).unwrap_or(0);
            Duration::from_millis(choices.get(at).copied().unwrap_or(0))
        };
        options.latency = pick("latency", &[0, 2, 2, 10, 40]);
        options.delay = pick("delay", &[0, 1, 5, 20]);
        options.detection = pick("detection", &[1000, 5000]);
        options.clock_skew = pick("skew", &[0, 500, 20_000]);
        if draws.chance("option", "lost replies", 0, 250) {
            options.lost_replies = 20;
        }
        builder
    }

    /// Returns the next random number below `bound`.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.drawn += 1;
        self.draws.below(self.purpose, "", self.drawn, bound)
    }

    /// Switches to an independent random stream labelled `purpose`.
    pub(super) const fn switch_random_stream(&mut self, purpose: &'static str) {
        self.purpose = purpose;
        self.drawn = 0;
    }

    pub(super) fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// Returns a random element of `choices`.
    pub(super) fn pick<T: Clone>(&mut self, choices: &[T]) -> Option<T> {
        let at = self.below(choices.len() as u64);
        choices.get(usize::try_from(at).ok()?).cloned()
    }

    /// Removes and returns `count` random elements of `from`.
    pub(super) fn take<T>(&mut self, from: &mut Vec<T>, count: usize) -> Vec<T> {
        let mut taken = Vec::new();
        while taken.len() < count && !from.is_empty() {
            let at = self.below(from.len() as u64);
            taken.push(from.swap_remove(usize::try_from(at).unwrap_or(0)));
        }
        taken
    }

    /// Returns a roughly log-uniform duration between `least` and `most` milliseconds.
    pub(super) fn duration(&mut self, least: u64, most: u64) -> Duration {
        let least = least.max(1);
        let doublings = u64::from((most / least).max(1).ilog2()) + 1;
        let from = least << self.below(doublings);
        Duration::from_millis((from + self.below(from)).min(most.max(1)))
    }

    pub(super) fn op(&mut self, op: Op) {
        self.plan.at(self.now, op);
    }

    /// Advances the plan's time by a random number of milliseconds in `least..most`.
    pub(super) fn wait(&mut self, least: u64, most: u64) {
        self.now += least + self.below(most.saturating_sub(least).max(1));
    }

    /// Boots the members within `within` milliseconds, then waits for them to discover each other.
    pub(super) fn boot(&mut self, members: &[MemberName], within: u64) {
        let from = self.now;
        for member in members {
            self.now = from + self.below(within.max(1));
            self.op(Op::Boot(member.clone()));
        }
        self.now = from + within;
        self.wait(1_000, 2_000);
    }

    /// Starts the children in batches of random size through random members.
    pub(super) fn start(&mut self, members: &[MemberName], children: &[ChildId], plan: ChildPlan) {
        let mut rest = children;
        while !rest.is_empty() {
            let size = usize::try_from(1 + self.below(20)).unwrap_or(1).min(rest.len());
            let (batch, others) = rest.split_at(size);
            rest = others;
            if let Some(via) = self.pick(members) {
                self.op(Op::Start { via, children: batch.to_vec(), plan });
            }
            self.wait(0, 50);
        }
    }

    pub(super) fn terminate(&mut self, members: &[MemberName], children: &[ChildId]) {
        for child in children {
            if let Some(via) = self.pick(members) {
                self.op(Op::Terminate { via, child: child.clone() });
            }
            self.wait(0, 20);
        }
    }

    /// Removes a member by a randomly chosen crash, drain or shutdown.
    pub(super) fn lose(&mut self, member: MemberName) {
        let op = match self.below(4) {
            0 => Op::Crash { member, silent: true },
            1 => Op::Crash { member, silent: false },
            2 => Op::Drain { member, deadline: Duration::from_secs(20) },
            _ => Op::Shutdown(member),
        };
        self.op(op);
    }

    /// Returns the maximum failover time, in milliseconds.
    pub(super) fn failover(&self) -> u64 {
        let options = &self.plan.options;
        let slack = options.latency * 20 + options.delay * 8;
        u64::try_from((options.detection + slack).as_millis()).unwrap_or(u64::MAX) + 1_000
    }

    /// Appends a `heal` operation at the current time and returns the plan.
    pub(super) fn end(mut self) -> Plan {
        self.op(Op::Heal);
        self.plan
    }
}

/// Returns `count` member names, starting at `m{first}`.
pub(super) fn members(first: usize, count: usize) -> Vec<MemberName> {
    (first..first + count).filter_map(|n| MemberName::new(format!("m{n}")).ok()).collect()
}

/// Returns `count` child IDs, starting at `c{first}`.
pub(super) fn children(first: usize, count: usize) -> Vec<ChildId> {
    (first..first + count).filter_map(|n| ChildId::new(format!("c{n}")).ok()).collect()
}

/// Returns the children that should run after the plan, assuming no concurrent changes to a child.
pub(super) fn wanted(plan: &Plan) -> BTreeSet<ChildId> {
    let mut ops: Vec<_> = plan.ops.iter().collect();
    ops.sort_by_key(|(at, _)| *at);
    let mut wanted = BTreeSet::new();
    for (_, op) in ops {
        match op {
            Op::Start { children, .. } => wanted.extend(children.iter().cloned()),
            Op::Terminate { child, .. } => {
                wanted.remove(child);
            }
            _ => {}
        }
    }
    wanted
}

/// Checks that exactly the desired children run, and that there are `count` of them.
pub(super) fn runs_exactly(plan: &Plan, outcome: &Outcome, count: usize) -> Result<(), String> {
    let running: BTreeSet<ChildId> = outcome.running.keys().cloned().collect();
    let wanted = wanted(plan);
    if running == wanted && running.len() == count {
        return Ok(());
    }
    Err(format!("{} run, {} are wanted, {count} expected", running.len(), wanted.len()))
}

/// Returns the cluster state just before the first event that matches the predicate.
pub(super) fn picture_before(outcome: &Outcome, predicate: impl Fn(&Fact) -> bool) -> Picture {
    let mut picture = Picture::default();
    for (at, fact) in outcome.trace.iter().take_while(|(_, fact)| !predicate(fact)) {
        picture.apply(*at, fact);
    }
    picture
}

/// Returns the cluster state at `moment`.
pub(super) fn picture_at(outcome: &Outcome, moment: Timestamp) -> Picture {
    let mut picture = Picture::default();
    for (at, fact) in outcome.trace.iter().take_while(|(at, _)| *at <= moment) {
        picture.apply(*at, fact);
    }
    picture
}
