//! The invariants that the simulator checks. The API calls an invariant a [`Law`].
//!
//! Safety properties (S) hold at all times. Liveness properties (L) hold once all faults have
//! healed and the cluster has converged. B0 is the backend's contract.
//!
//! Each invariant has its own file, with tests that show it both passing and failing. [`Laws`] checks all invariants
//! after every fact, and rechecks the whole cluster when a partition ends or the cluster converges.
//!
//! An invariant passes each check to its `Ledger`, with the allowances that apply. The `allowance` module lists them all.

mod allowance;
mod b0_backend_contract;
mod l1_desired_is_running;
mod l3_agreement;
mod l4_data_loss;
mod l6_requests_get_responses;
mod l7_serves_new_requests;
mod l8_events_match_state;
mod ledger;
mod s01_at_most_one;
mod s02_fencing;
mod s03_self_fence;
mod s04_no_lost_change;
mod s05_no_resurrection;
mod s06_only_requested_children;
mod s11_versions_only_increase;
mod s12_local_consistency;
mod s13_legal_effects;
mod s15_quorum;
mod s17_time_advances;
mod s19_determinism;
mod s26_suspension;
mod s27_newest_list;

#[cfg(test)]
mod fixture;

use std::{fmt, fmt::Debug, time::Duration};

use pogo_core::{id::ChildId, time::Timestamp};

use self::ledger::Ledger;
pub use self::{
    allowance::allowances,
    l8_events_match_state::Observer,
    ledger::{AllowanceCounts, CheckCounts},
    s19_determinism::{PURITY, TraceHash, same_run},
};
pub(crate) use self::{
    allowance::{Allowance, Allowances},
    b0_backend_contract::BACKEND_CONTRACT,
    l3_agreement::AGREEMENT,
    s12_local_consistency::LOCAL_CONSISTENCY,
};
use crate::{
    observation::Observation, observed_state::Picture, oracle::Oracle, plan::Options,
    steady_state::Rest, trace_event::Fact,
};

/// The time that a process has after a pause to stop instances whose lease has expired.
const KILL_TIME: Duration = Duration::from_millis(100);

/// How often invariants check their deadlines while nodes only handle routine inputs.
const TICK: Duration = Duration::from_millis(100);

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{law}: {what}")]
pub struct Violation {
    /// The id and name of the invariant.
    pub law: &'static str,
    /// The affected child, if the violation concerns one.
    pub child: Option<ChildId>,
    /// A description of the violation.
    pub what: String,
}

/// An invariant that is checked during a simulation run.
pub trait Law: Debug {
    /// Returns the id and name of the invariant.
    fn name(&self) -> &'static str;

    /// Returns whether the invariant needs every [`Fact::Handled`]. Others get a sample, as clock
    /// ticks.
    fn counts_inputs(&self) -> bool {
        false
    }

    /// Checks a fact. `picture` is the cluster state just before it.
    ///
    /// # Errors
    /// Returns the first violation found.
    fn on_fact(
        &mut self,
        _now: Timestamp,
        _fact: &Fact,
        _picture: &Picture,
    ) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks a checkpoint, call or request outcome.
    ///
    /// # Errors
    /// Returns the violation, if there is one.
    fn on_observation(
        &mut self,
        _now: Timestamp,
        _observation: &Observation,
        _picture: &Picture,
    ) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks the whole cluster state, independently of the facts that led to it.
    ///
    /// # Errors
    /// Returns the first violation found.
    fn on_picture(&mut self, _now: Timestamp, _picture: &Picture) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks cheap preconditions of a steady state, before [`Law::at_rest`] inspects every node.
    ///
    /// # Errors
    /// Returns the first violation found.
    fn may_rest(
        &mut self,
        _now: Timestamp,
        _picture: &Picture,
        _oracle: &Oracle,
    ) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks the cluster in steady state, after all faults have healed.
    ///
    /// # Errors
    /// Returns the first violation found.
    fn at_rest(&mut self, _now: Timestamp, _rest: &Rest<'_>) -> Result<(), Violation> {
        Ok(())
    }

    /// Reports a violation of this invariant, described by `what`.
    ///
    /// # Errors
    /// Always returns the violation, so that a check can end with this call.
    fn broken(&self, child: Option<&ChildId>, what: fmt::Arguments<'_>) -> Result<(), Violation> {
        Err(Violation { law: self.name(), child: child.cloned(), what: what.to_string() })
    }
}

/// An invariant that counts its checks.
trait Counted: Law {
    fn ledger(&self) -> &Ledger;
}

/// All invariants of a simulation run.
#[derive(Debug)]
pub struct Laws {
    all: Vec<Box<dyn Counted>>,
    /// The indices of the invariants that need every node input.
    counting: Vec<usize>,
    /// Until this time, node inputs go only to the invariants in `counting`.
    idle_until: Timestamp,
}

impl Laws {
    /// Creates the invariants, with time bounds derived from `options`.
    pub fn new(options: &Options) -> Self {
        let slack = options.slack();
        let detection = options.noticed_within() + options.failover_delay + slack;

        Self::of(vec![
            Box::new(b0_backend_contract::BackendContract::default()),
            Box::new(s12_local_consistency::LocalConsistency::default()),
            Box::new(s13_legal_effects::LegalEffects::default()),
            Box::new(s01_at_most_one::AtMostOne::new(KILL_TIME, options.lease_ttl)),
            Box::new(s02_fencing::Fencing::new(KILL_TIME)),
            Box::new(s03_self_fence::SelfFence::new(options)),
            Box::new(s04_no_lost_change::NoLostChange::default()),
            Box::new(s05_no_resurrection::NoResurrection::new(detection)),
            Box::new(s06_only_requested_children::NoPhantom::default()),
            Box::new(s11_versions_only_increase::Monotone::default()),
            Box::new(s15_quorum::Quorum::new(options.noticed_within(), slack)),
            Box::new(s17_time_advances::TimeAdvances::default()),
            Box::new(s26_suspension::Suspension::default()),
            Box::new(s27_newest_list::NewestList::default()),
            Box::new(answers(options)),
            Box::new(l7_serves_new_requests::Service::default()),
            Box::new(l1_desired_is_running::DesiredIsRunning::default()),
            Box::new(l3_agreement::Agreement::default()),
            Box::new(l4_data_loss::DataLoss::default()),
            Box::new(l8_events_match_state::Events::default()),
        ])
    }

    /// Creates the invariants that also apply to the plans of a profile.
    pub(crate) fn assertions(options: &Options) -> Self {
        Self::of(vec![
            Box::new(b0_backend_contract::BackendContract::default()),
            Box::new(s11_versions_only_increase::Monotone::default()),
            Box::new(s12_local_consistency::LocalConsistency::default()),
            Box::new(s13_legal_effects::LegalEffects::default()),
            Box::new(s17_time_advances::TimeAdvances::default()),
            Box::new(answers(options)),
        ])
    }

    /// Creates the invariants that need no knowledge of the workload.
    #[cfg(feature = "kit")]
    pub(crate) fn basic() -> Self {
        Self::of(vec![
            Box::new(b0_backend_contract::BackendContract::default()),
            Box::new(s12_local_consistency::LocalConsistency::default()),
            Box::new(s17_time_advances::TimeAdvances::default()),
        ])
    }

    fn of(laws: Vec<Box<dyn Counted>>) -> Self {
        let counting = laws.iter().enumerate().filter(|(_, law)| law.counts_inputs());
        let counting = counting.map(|(at, _)| at).collect();
        Self { all: laws, counting, idle_until: Timestamp::ZERO }
    }

    /// Makes the invariants reject what only `allowance` would excuse.
    pub(crate) fn disable(&self, allowance: Allowance) {
        self.all.iter().for_each(|law| law.ledger().disable(allowance));
    }

    /// Counts a check that the harness makes for the invariant `name`. Returns whether its rule `holds` or an allowance applies.
    pub(crate) fn accepts(&self, name: &str, holds: bool, allowances: Allowances) -> bool {
        match self.all.iter().find(|law| law.name() == name) {
            Some(law) => law.ledger().accepts(holds, allowances),
            None => holds || !allowances.is_empty(),
        }
    }

    /// Returns the counts of each invariant with its name, and resets them.
    pub(crate) fn take_counts(&self) -> Vec<(&'static str, CheckCounts)> {
        self.all.iter().map(|law| (law.name(), law.ledger().take())).collect()
    }

    /// Checks a fact against every invariant. `picture` is the cluster state just before it.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn on_fact(
        &mut self,
        now: Timestamp,
        fact: &Fact,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let is_input = matches!(fact, Fact::Handled { .. });
        if is_input && now < self.idle_until {
            return self.counting.iter().try_for_each(|at| {
                self.all.get_mut(*at).map_or(Ok(()), |law| law.on_fact(now, fact, picture))
            });
        }
        self.idle_until = if is_input { now + TICK } else { now };
        self.all.iter_mut().try_for_each(|law| law.on_fact(now, fact, picture))
    }

    /// Checks an observation against every invariant and returns the first violation.
    pub(crate) fn on_observation(
        &mut self,
        now: Timestamp,
        observation: &Observation,
        picture: &Picture,
    ) -> Result<(), Violation> {
        self.all.iter_mut().try_for_each(|law| law.on_observation(now, observation, picture))
    }

    /// Checks the whole cluster state against every invariant.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn on_picture(&mut self, now: Timestamp, picture: &Picture) -> Result<(), Violation> {
        self.all.iter_mut().try_for_each(|law| law.on_picture(now, picture))
    }

    /// Checks the preconditions of a steady state, without inspecting any node.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn may_rest(
        &mut self,
        now: Timestamp,
        picture: &Picture,
        oracle: &Oracle,
    ) -> Result<(), Violation> {
        self.all.iter_mut().try_for_each(|law| law.may_rest(now, picture, oracle))
    }

    /// Checks the cluster in steady state against every invariant.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn at_rest(&mut self, now: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        let earlier = self.take_counts();
        let result = self.all.iter_mut().try_for_each(|law| law.at_rest(now, rest));
        for (law, (_, counts)) in self.all.iter().zip(&earlier) {
            // The harness repeats this call until the cluster has converged, so only the last attempt counts.
            if result.is_err() {
                law.ledger().take();
            }
            law.ledger().add(counts);
        }
        result
    }
}

fn answers(options: &Options) -> l6_requests_get_responses::Answers {
    let timely = options.request_timeout + options.slack() + Duration::from_secs(1);
    l6_requests_get_responses::Answers::new(timely)
}
