//! Records what user code and clients see, and judges each event at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::SystemTime,
};

use pogo_sim::promise::{Instance, Succession, UserEvent};

use super::{clients::ENTITIES, history::Call};
use crate::virtual_time::trace;

#[derive(Debug, Default)]
pub(super) struct Journal {
    /// Each text begins with the id of its promise.
    pub(super) violations: Vec<String>,
    /// The name and member of each function that is running, and of each open call.
    pub(super) running: BTreeMap<Instance, (String, String)>,
    /// The member on which a function has last started or written.
    pub(super) last_active: Option<&'static str>,
    pub(super) acknowledged: BTreeSet<u32>,
    pub(super) refused: BTreeSet<u32>,
    /// How often the first attempt of each due time has begun.
    pub(super) attempted: BTreeMap<SystemTime, u32>,
    /// The due times of the runs that have succeeded.
    pub(super) completed: BTreeSet<SystemTime>,
    /// The calls to each entity, without the refused ones.
    pub(super) calls: [Vec<Call>; ENTITIES],
    successions: BTreeMap<String, Succession>,
    ticks: u32,
}

impl Journal {
    /// Returns a new number. It identifies a write or a run, and orders the starts and ends of calls.
    pub(super) const fn tick(&mut self) -> u32 {
        self.ticks += 1;
        self.ticks
    }

    pub(super) fn require(&mut self, is_kept: bool, violation: impl FnOnce() -> String) {
        if !is_kept {
            let violation = violation();
            trace(format_args!("violation of {violation}"));
            self.violations.push(violation);
        }
    }

    /// Judges a start or step of a child that must not run twice.
    pub(super) fn check_succession(&mut self, child: &str, event: &UserEvent) {
        let succession = self.successions.entry(child.to_owned()).or_default();
        let verdict = succession.check(event);
        succession.record(event);

        self.require(verdict.is_ok(), || format!("P1: {child}: {verdict:?}"));
    }

    /// Judges a state of the singleton that is inherited or acknowledged.
    pub(super) fn check_state(&mut self, writes: &[u32]) {
        let is_absent = |write: &&u32| writes.binary_search(write).is_err();
        let lost = self.acknowledged.iter().find(is_absent).copied();
        let refused = self.refused.iter().find(|write| !is_absent(write)).copied();

        self.require(lost.is_none(), || format!("P2: {writes:?} lacks the acknowledged {lost:?}"));
        self.require(refused.is_none(), || format!("P2: {writes:?} has the refused {refused:?}"));
    }
}
