//! The entity serves one repeatable write with a ticket, as in `run/requests.rs`. Its handler can accept or reject it.
//!
//! The first attempt arrives at most once, at any time. If the caller has no response, it repeats the ticket any number of times.

use std::time::Duration;

use pogo_core::id::BootId;

use super::{
    store::Contents,
    world::{Commit, Role, World},
};
use crate::{
    protocol::{
        inquiry::{Inquiry, Observation, Obstacle, OpenTickets, Step},
        tests::Model,
        tickets::{CLOCK_SKEW, Outcome, Ticket, Tickets, Verdict},
    },
    time::Time,
};

#[derive(Debug, Clone, Hash)]
pub(super) struct Outcomes(Tickets<()>);

impl Default for Outcomes {
    fn default() -> Self {
        Self(Tickets::new())
    }
}

#[derive(Debug, Clone, Hash)]
pub(super) struct Response {
    is_repeat: bool,
    observation: Observation,
    is_applied: bool,
}

#[derive(Debug, Clone, Hash)]
pub(super) struct Callee {
    now: Time,
    ticket: Ticket,
    has_first_arrived: bool,
    has_repeated: bool,
    inquiry: Inquiry,
    /// Whether the write was applied, as the caller has concluded.
    result: Option<bool>,
}

impl Callee {
    fn serve(
        &mut self,
        draft: &mut Contents<Outcomes>,
        is_repeat: bool,
        accepts: bool,
    ) -> (Commit, Option<Response>) {
        self.has_first_arrived |= !is_repeat;
        let ticket = Ticket { is_repeat, ..self.ticket };
        let tickets = &mut draft.records.0;
        tickets.expire(self.now);

        let (commit, observation, is_applied) = match tickets.judge(&ticket, true, self.now) {
            Verdict::Known(Outcome::Cancelled) => {
                (Commit::Gate, Observation::Cancelled(Obstacle::Failover), false)
            }
            Verdict::Known(_) => (Commit::Gate, Observation::Settled, true),
            Verdict::Expired(_) => (Commit::Gate, Observation::Expired, false),
            Verdict::Run if accepts => {
                tickets.record(&ticket, Outcome::Applied);
                draft.has_state = true;
                (Commit::Apply, Observation::Settled, true)
            }
            Verdict::Run if !is_repeat => (Commit::Gate, Observation::Settled, false),
            Verdict::Run | Verdict::Cancel => {
                tickets.record(&ticket, Outcome::Cancelled);
                (Commit::Write, Observation::Settled, false)
            }
        };
        (commit, Some(Response { is_repeat, observation, is_applied }))
    }

    fn time_out(&mut self) {
        self.has_repeated = self.inquiry.observe(Observation::Lost, true) == Step::Repeat;
    }
}

impl Role for Callee {
    type Records = Outcomes;
    type Memory = ();
    type Output = Response;

    fn new() -> Self {
        let now = Time::ZERO.after(Duration::from_secs(1));
        let deadline = now.after(Duration::from_secs(1));
        Self {
            now,
            ticket: OpenTickets::default().issue(BootId::from_random(1), 0, now, deadline),
            has_first_arrived: false,
            has_repeated: false,
            inquiry: Inquiry::default(),
            result: None,
        }
    }

    fn start(&self, records: &mut Outcomes) {
        records.0.open(self.now);
    }

    fn is_vacant(&self, records: &Outcomes) -> bool {
        records.0.last_expiry() <= Some(self.now)
    }

    fn successors(world: &World<Self>, next: &mut Vec<World<Self>>) {
        let Self { now, ticket, has_first_arrived, has_repeated, result, .. } = world.role;
        if now < ticket.deadline {
            next.push(world.after(|it| it.role.now = ticket.deadline.after(CLOCK_SKEW)));
        }
        if !has_repeated && result.is_none() {
            next.push(world.after(|it| it.role.time_out()));
        }

        let attempts = [(!has_first_arrived).then_some(false), has_repeated.then_some(true)];
        for (id, _) in world.idle_runs() {
            for is_repeat in attempts.into_iter().flatten() {
                next.extend([true, false].map(|accepts| {
                    world.after_turn(id, |role, run| role.serve(&mut run.draft, is_repeat, accepts))
                }));
            }
        }
    }

    fn awaits(&self, output: &Response) -> bool {
        self.result.is_none() && output.is_repeat == self.has_repeated
    }

    fn deliver(&mut self, output: Response) {
        if let Step::Return | Step::Restart = self.inquiry.observe(output.observation, true) {
            self.result = Some(output.is_applied);
        }
    }

    fn refuse(&mut self, output: Response) {
        let observation = Observation::Refused(Obstacle::Failover);
        self.deliver(Response { observation, is_applied: false, ..output });
    }

    fn violation(world: &World<Self>) -> Option<&'static str> {
        world.check_result(world.role.result)
    }
}
