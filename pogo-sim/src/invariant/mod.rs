//! The laws: what must hold at every moment (S..) and once a healed cluster is at rest (L..), and
//! what the backend must keep for that (B0).
//!
//! One file each, with tests on hand-made worlds in which it holds and in which it fires: a law
//! that cannot fail is no law. [`Laws`] runs them all, after every fact and again in full whenever
//! a division ends or the cluster is at rest.

mod b0_backend_contract;
mod knowledge;
mod l1_desired_is_running;
mod l2_duplicates_end;
mod l3_agreement;
mod l4_data_loss;
mod l5_quiet;
mod l6_answers;
mod l7_service;
mod l8_events;
mod s01_at_most_one;
mod s02_fencing;
mod s03_self_fence;
mod s04_no_lost_change;
mod s05_no_resurrection;
mod s06_no_phantom;
mod s07_overlap;
mod s08_bounded_movement;
mod s09_restart_intensity;
mod s10_bounded_work;
mod s11_monotone;
mod s12_local_consistency;
mod s13_legal_effects;
mod s14_drain;
mod s15_quorum;
mod s16_handover;
mod s17_time_advances;
mod s18_no_harm;
mod s19_purity;
mod s20_absorbed;
mod s21_mass_loss;
mod s22_checkpoints;
mod s23_call_routing;

#[cfg(test)]
mod handmade;

use std::{fmt, fmt::Debug, time::Duration};

use pogo_core::{id::ChildId, time::Timestamp};

use self::knowledge::Knowledge;
pub use self::{
    l8_events::Observer,
    s19_purity::{PURITY, TraceHash, same_run},
};
use crate::{
    fact::Fact,
    observation::Observation,
    oracle::Oracle,
    picture::Picture,
    plan::{BackendKind, Options},
    rest::Rest,
};

/// How long a node takes to repeat what had no answer, three times in a row: its requests share one
/// back-off, so a single one may wait for so long.
const REPEATED: Duration = Duration::from_millis(350);

/// What members do takes time of its own, over the fastest ways too.
const HANDLED: Duration = Duration::from_millis(1);

/// How long a process that went on after a pause may take to end what it may not run any more.
const KILL: Duration = Duration::from_millis(100);

/// How often inputs of nodes tell the laws the time, while nothing else happens.
const TICK: Duration = Duration::from_millis(100);

/// A law that was broken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{law}: {what}")]
pub struct Violation {
    /// The law's id.
    pub law: &'static str,
    /// The child that it was broken for, if it was one.
    pub child: Option<ChildId>,
    /// What was found.
    pub what: String,
}

/// One law.
pub trait Law: Debug {
    /// Its id and name.
    fn name(&self) -> &'static str;

    /// Whether it has to see each [`Fact::Handled`]. To other laws some of them tell the time.
    fn counts_inputs(&self) -> bool {
        false
    }

    /// Judges a fact; `picture` is the cluster just before it.
    ///
    /// # Errors
    /// What is broken.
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

    /// Judges the whole picture, whatever was seen on the way to it.
    ///
    /// # Errors
    /// What is broken.
    fn on_picture(&mut self, _now: Timestamp, _picture: &Picture) -> Result<(), Violation> {
        Ok(())
    }

    /// Judges whether the cluster can be at rest, without asking any node: a look that costs
    /// little, ahead of [`Law::at_rest`].
    ///
    /// # Errors
    /// What is not at rest.
    fn may_rest(
        &mut self,
        _now: Timestamp,
        _picture: &Picture,
        _oracle: &Oracle,
    ) -> Result<(), Violation> {
        Ok(())
    }

    /// Judges the cluster at rest, everything healed.
    ///
    /// # Errors
    /// What is broken.
    fn at_rest(&mut self, _now: Timestamp, _rest: &Rest<'_>) -> Result<(), Violation> {
        Ok(())
    }

    /// The violation of this law that `what` is.
    ///
    /// # Errors
    /// Always; so that a law can end with it.
    fn broken(&self, child: Option<&ChildId>, what: fmt::Arguments<'_>) -> Result<(), Violation> {
        Err(Violation { law: self.name(), child: child.cloned(), what: what.to_string() })
    }
}

/// All laws of a run.
#[derive(Debug)]
pub struct Laws {
    all: Vec<Box<dyn Law>>,
    /// Where among them those are that count the inputs of nodes.
    counting: Vec<usize>,
    /// Until when an input tells the others nothing: they know the picture, and the time well enough.
    idle_until: Timestamp,
}

impl Laws {
    /// The laws of a cluster that is set up like this.
    pub fn new(options: &Options) -> Self {
        let slack = options.slack();
        let alarm = options.noticed_within() + options.failover_delay + slack;
        let knowledge = Knowledge::new(slack, alarm);
        let with_retries = knowledge.allowing(Duration::from_secs(2));
        let timely = options.request_timeout + slack + Duration::from_secs(1);
        let start = options.start_timeout;

        let mut laws: Vec<Box<dyn Law>> = vec![
            Box::new(b0_backend_contract::BackendContract),
            Box::new(s12_local_consistency::LocalConsistency),
            Box::new(s13_legal_effects::LegalEffects::default()),
            Box::new(s01_at_most_one::AtMostOne::new(KILL, options.lease_ttl)),
            Box::new(s02_fencing::Fencing::new(KILL)),
            Box::new(s03_self_fence::SelfFence::new(options.lease_ttl)),
            Box::new(s04_no_lost_change::NoLostChange),
            Box::new(s05_no_resurrection::NoResurrection::new(knowledge.clone())),
            Box::new(s06_no_phantom::NoPhantom::default()),
            Box::new(overlap(options, &knowledge)),
            Box::new(bounded_movement(options, with_retries.clone())),
            Box::new(s09_restart_intensity::RestartIntensity::new(
                options.restarts(),
                start + slack,
                knowledge.clone(),
            )),
            Box::new(s10_bounded_work::BoundedWork::new(options.sync_interval, options.detection)),
            Box::new(s11_monotone::Monotone::default()),
            Box::new(s15_quorum::Quorum::new(options.noticed_within(), slack)),
            Box::new(s14_drain::Drain::new(options.handover_timeout, slack)),
            Box::new(
                s16_handover::HandedOver::new(knowledge.clone()).settling_in(options.view_settle),
            ),
            Box::new(s21_mass_loss::MassLoss::new(mass_loss_window(options), slack)),
            Box::new(s17_time_advances::TimeAdvances::default()),
            Box::new(s18_no_harm::NoHarm::new(start, with_retries, options.noticed_within())),
            Box::new(s22_checkpoints::Checkpoints::new(knowledge.clone(), options.backend)),
            Box::new(s23_call_routing::CallRouting::new(knowledge.clone())),
            Box::new(l6_answers::Answers::new(timely)),
            Box::new(l7_service::Service::default()),
            Box::new(l1_desired_is_running::DesiredIsRunning),
            Box::new(duplicates_end(options, knowledge.clone())),
            Box::new(l3_agreement::Agreement),
            Box::new(l4_data_loss::DataLoss::default()),
            Box::new(l8_events::Events),
            Box::new(l5_quiet::Quiet::new(
                options.spread() + Duration::from_millis(250),
                knowledge.clone(),
            )),
        ];
        // After a division what the other side wrote may stand above it, and over gossip nobody is told.
        if options.backend != BackendKind::Gossip {
            laws.push(Box::new(s20_absorbed::Absorbed::new(knowledge)));
        }
        Self::of(laws)
    }

    fn of(laws: Vec<Box<dyn Law>>) -> Self {
        let counting = laws.iter().enumerate().filter(|(_, law)| law.counts_inputs());
        let counting = counting.map(|(at, _)| at).collect();
        Self { all: laws, counting, idle_until: Timestamp::ZERO }
    }

    /// Judges a fact; `picture` is the cluster just before it.
    ///
    /// # Errors
    /// The first law that it breaks.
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

    /// Judges the whole picture.
    ///
    /// # Errors
    /// The first law that it breaks.
    pub fn on_picture(&mut self, now: Timestamp, picture: &Picture) -> Result<(), Violation> {
        self.all.iter_mut().try_for_each(|law| law.on_picture(now, picture))
    }

    /// Judges whether the cluster can be at rest, without asking any node.
    ///
    /// # Errors
    /// What is not at rest.
    pub fn may_rest(
        &mut self,
        now: Timestamp,
        picture: &Picture,
        oracle: &Oracle,
    ) -> Result<(), Violation> {
        self.all.iter_mut().try_for_each(|law| law.may_rest(now, picture, oracle))
    }

    /// Judges the cluster at rest.
    ///
    /// # Errors
    /// The first law that it breaks.
    pub fn at_rest(&mut self, now: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        self.all.iter_mut().try_for_each(|law| law.at_rest(now, rest))
    }
}

/// Returns how much longer than a normal exchange a start may take once it is decided.
fn start_delay(options: &Options) -> Duration {
    // Over gossip a start may wait for state from peers that do not answer, until they are held
    // to be dead; what they run is not heard of any sooner (random clusters, seeds 770, 1138).
    match options.backend {
        BackendKind::Gossip => options.detection,
        // A publish whose answer is lost is repeated, and its start waits for that (seed 1728).
        BackendKind::Hub | BackendKind::Store if options.lost_replies > 0 => REPEATED,
        BackendKind::Hub | BackendKind::Store => HANDLED,
    }
}

fn duplicates_end(options: &Options, knowledge: Knowledge) -> l2_duplicates_end::DuplicatesEnd {
    let law = l2_duplicates_end::DuplicatesEnd::new(knowledge, Duration::from_secs(1));
    match options.backend {
        BackendKind::Gossip => law.apart_from(options.feed_delay(options.noticed_within() / 20)),
        BackendKind::Hub | BackendKind::Store => law,
    }
}

fn overlap(options: &Options, knowledge: &Knowledge) -> s07_overlap::Overlap {
    s07_overlap::Overlap::new(options.view_settle, knowledge.allowing(start_delay(options)))
        .asking_within(options.longest_way())
}

fn bounded_movement(
    options: &Options,
    knowledge: Knowledge,
) -> s08_bounded_movement::BoundedMovement {
    let quarantine = options.restarts().quarantine_retry;
    s08_bounded_movement::BoundedMovement::new(knowledge, options.noticed_within(), quarantine)
        .releasing_for(options.handover_timeout)
}

/// Returns how long S21 forbids takeovers after a mass eviction.
const fn mass_loss_window(options: &Options) -> Duration {
    match options.backend {
        BackendKind::Hub => options.detection,
        // On a store, a start decided before the eviction may still be in flight. Gossip never
        // evicts all members at once.
        BackendKind::Gossip | BackendKind::Store => Duration::ZERO,
    }
}
