//! Judges the promises of the manual by what users can see.
//!
//! This module knows nothing of the node or of its messages. Whether a promise applies depends only on the plan. A violation
//! therefore ends with a fix in the product, or in a check that misjudges the manual. It never ends with an exception.
//!
//! `design/simulation.md` lists the promises.

mod alarms;
mod event;
mod exclusion;
mod preconditions;
mod requests;
mod states;

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::id::ChildId;

use self::{alarms::Alarm, preconditions::Durability, requests::Requests, states::States};
pub use self::{
    event::{Change, Instance, UserEvent, Work},
    exclusion::Succession,
};
pub(crate) use self::{
    event::{Listed, Survey},
    preconditions::{Preconditions, Role, loss_window},
};
use crate::{invariant::Violation, plan::Plan};

const EXCLUSION: &str = "P1 exclusion";
const DURABILITY: &str = "P2 durability";
const REQUESTS: &str = "P4 requests";
const ALARMS: &str = "P5 alarms";
pub(crate) const RECOVERY: &str = "P6 recovery";
const DEPLOYS: &str = "P7 deploys";

/// The broken promise, and what the user saw.
type Breach = (&'static str, String);

/// The checker of one run.
#[derive(Debug)]
pub(crate) struct Promises {
    given: Preconditions,
    children: BTreeMap<ChildId, Child>,
    is_settled: bool,
}

/// What users have seen of one child.
#[derive(Debug, Default)]
struct Child {
    succession: Succession,
    states: States,
    requests: Requests,
    alarm: Alarm,
    /// The work in progress.
    work: BTreeSet<(Instance, Work)>,
    is_read: bool,
}

impl Promises {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self { given: Preconditions::of(plan), children: BTreeMap::new(), is_settled: false }
    }

    /// Returns the children that users have seen.
    pub(crate) fn children(&self) -> Vec<ChildId> {
        self.children.keys().cloned().collect()
    }

    /// Returns the children whose final states have not been read yet.
    pub(crate) fn unread(&self) -> Vec<ChildId> {
        let unread = self.children.iter().filter(|(_, child)| !child.is_read);
        unread.map(|(id, _)| id.clone()).collect()
    }

    /// Notes whether the cluster has recovered and gets no requests.
    pub(crate) const fn set_settled(&mut self, is_settled: bool) {
        self.is_settled = is_settled;
    }

    /// Judges an event, and then records it.
    pub(crate) fn observe(&mut self, id: &ChildId, event: &UserEvent) -> Result<(), Violation> {
        let child = self.children.entry(id.clone()).or_default();
        let verdict = child
            .check_exclusion(&self.given, id, event)
            .and_then(|()| child.check_move(event))
            .and_then(|()| child.check_durability(&self.given, id, event))
            .and_then(|()| child.check_deploys(&self.given, id, event, self.is_settled));

        child.record(event);
        verdict.map_err(|breach| violation(id, breach))
    }

    /// Judges the condition of a child after the faults. An error is final only when the time for the recovery is over.
    pub(crate) fn check_recovered(&self, id: &ChildId, survey: &Survey) -> Result<(), Violation> {
        let child = self.children.get(id).filter(|_| self.given.is_healthy(id));
        let verdict = child.map_or(Ok(()), |child| child.check_recovered(&self.given, id, survey));

        verdict.map_err(|breach| violation(id, breach))
    }
}

impl Child {
    fn record(&mut self, event: &UserEvent) {
        self.succession.record(event);
        self.states.record(event);
        self.requests.record(event);
        self.alarm.record(event);

        match *event {
            UserEvent::Began(instance, work) => _ = self.work.insert((instance, work)),
            UserEvent::Finished(instance, work) => _ = self.work.remove(&(instance, work)),
            UserEvent::Read { .. } => self.is_read = true,
            _ => {}
        }
    }

    fn check_exclusion(
        &self,
        given: &Preconditions,
        id: &ChildId,
        event: &UserEvent,
    ) -> Result<(), Breach> {
        if !given.is_exclusive(id) {
            return Ok(());
        }
        self.succession.check(event).map_err(|what| (EXCLUSION, what))
    }

    /// Checks that "a move never cuts a batch short", or a request. This needs no precondition.
    fn check_move(&self, event: &UserEvent) -> Result<(), Breach> {
        let UserEvent::Moving(moving) = event else { return Ok(()) };
        let open = self.work.iter().find(|(instance, _)| instance == moving);

        open.map_or(Ok(()), |(_, work)| Err((DEPLOYS, format!("a move interrupts work: {work:?}"))))
    }

    fn check_durability(
        &self,
        given: &Preconditions,
        id: &ChildId,
        event: &UserEvent,
    ) -> Result<(), Breach> {
        let durability = given.durability(id);
        self.states.check(event, durability).map_err(|what| (DURABILITY, what))?;

        self.alarm.check(event, given.keeps_alarm(id)).map_err(|what| (ALARMS, what))
    }

    fn check_deploys(
        &self,
        given: &Preconditions,
        id: &ChildId,
        event: &UserEvent,
        is_settled: bool,
    ) -> Result<(), Breach> {
        if !given.is_faultless || !given.is_healthy(id) {
            return Ok(());
        }
        if is_settled && matches!(event, UserEvent::Started { .. }) {
            return Err((DEPLOYS, "the child starts again in a settled cluster".to_owned()));
        }

        self.succession.check(event).map_err(|what| (DEPLOYS, what))?;
        if given.durability(id) == Durability::None {
            return Ok(());
        }
        if *event == UserEvent::NotFound {
            return Err((DEPLOYS, "a call does not find the child".to_owned()));
        }
        self.states.check_handover(event).map_err(|what| (DEPLOYS, what))
    }

    fn check_recovered(
        &self,
        given: &Preconditions,
        id: &ChildId,
        survey: &Survey,
    ) -> Result<(), Breach> {
        let listed = agreed_listing(survey).ok_or_else(|| {
            let Survey { listed, holders, .. } = survey;
            (RECOVERY, format!("the members list {listed:?}, and it runs on {holders:?}"))
        })?;

        if given.keeps_requests {
            self.requests.check(listed, given.orders_requests).map_err(|what| (REQUESTS, what))?;
        }
        if given.keeps_alarm(id) && matches!(listed, Listed::Running(_)) {
            self.alarm.check_fired(survey.clock).map_err(|what| (ALARMS, what))?;
        }
        Ok(())
    }
}

/// Returns how all members list a child, if that is true and can last.
fn agreed_listing(survey: &Survey) -> Option<&Listed> {
    let listed = survey.listed.first().filter(|_| survey.listed.len() == 1)?;
    let is_true = match listed {
        Listed::Absent | Listed::Paused => survey.holders.is_empty(),
        Listed::Running(member) => survey.holders == [member.clone()],
        Listed::Unsettled(_) => false,
    };

    is_true.then_some(listed)
}

fn violation(child: &ChildId, (law, what): Breach) -> Violation {
    Violation { law, child: Some(child.clone()), what }
}

#[cfg(test)]
mod tests;
