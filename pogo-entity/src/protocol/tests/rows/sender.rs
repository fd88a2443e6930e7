//! The entity sends one message and handles its result, as in `relay/attempt.rs` and `run/results.rs`.
//!
//! Every run that has the channel makes attempts. Each one that passes the gate can arrive at any time, and any number of times.

use super::{
    LEAKED, LOST, REPEATED,
    world::{Commit, Role, World},
};
use crate::protocol::{
    channel::{Channel, Header, UniqueId},
    inbox::{Generations, Inbox},
    tests::Model,
};

type Outbox = Option<Channel<()>>;

#[derive(Debug, Clone, Hash)]
pub(super) struct Sender {
    has_sent: bool,
    /// The attempts that have passed the gate.
    attempts: Vec<Header>,
    inbox: Inbox<()>,
    generations: Generations,
    /// How often the receiver has applied the message.
    received: u8,
}

impl Sender {
    /// Lets the receiver handle an attempt. Returns whether its receipt has a result.
    fn receive(&mut self, header: &Header) -> bool {
        let admission = self.inbox.admit(header, &mut self.generations);
        let has_result = admission.is_current && header.confirmed == 0;
        if has_result && self.inbox.results(header).is_empty() {
            self.inbox.record(header, ());
            self.received += 1;
        }
        has_result
    }

    fn round_trip(&mut self, outbox: &mut Outbox, header: &Header) -> Commit {
        let has_result = self.receive(header);
        let channel = outbox.as_mut().unwrap();
        if channel.is_finished(header.confirmed) {
            *outbox = None;
            Commit::Write
        } else if has_result {
            channel.settle();
            Commit::Apply
        } else {
            Commit::Gate
        }
    }
}

impl Role for Sender {
    type Records = Outbox;
    type Memory = ();
    type Output = Header;

    fn new() -> Self {
        Self {
            has_sent: false,
            attempts: Vec::new(),
            inbox: Inbox::new(),
            generations: Generations::new(UniqueId(0), 1),
            received: 0,
        }
    }

    fn start(&self, _: &mut Outbox) {}

    fn is_vacant(&self, records: &Outbox) -> bool {
        records.is_none()
    }

    fn successors(world: &World<Self>, next: &mut Vec<World<Self>>) {
        let Self { has_sent, attempts, generations, .. } = &world.role;
        for header in attempts {
            next.push(world.after(|it| _ = it.role.receive(header)));
        }

        for (id, run) in world.idle_runs() {
            if !has_sent {
                next.push(world.after_turn(id, |role, run| {
                    role.has_sent = true;
                    run.draft.has_state = true;
                    run.draft.records.insert(Channel::new(UniqueId(0))).push(());
                    (Commit::Apply, None)
                }));
            }

            let Some(channel) = &run.draft.records else { continue };
            let attempt = channel.header(generations.current());
            next.push(world.after_turn(id, |_, _| (Commit::Gate, Some(attempt))));
            for header in attempts.iter().filter(|it| it.confirmed == channel.settled()) {
                next.push(world.after_turn(id, |role, run| {
                    (role.round_trip(&mut run.draft.records, header), None)
                }));
            }
        }
    }

    fn awaits(&self, output: &Header) -> bool {
        !self.attempts.contains(output)
    }

    fn deliver(&mut self, output: Header) {
        self.attempts.push(output);
    }

    fn violation(world: &World<Self>) -> Option<&'static str> {
        let has_channel = world.primary.contents().is_some_and(|it| it.records.is_some());
        // The first handler sends the message, and the second handles its result.
        match (world.primary.applied, world.role.received, has_channel) {
            (3.., _, _) | (_, 2.., _) => Some(REPEATED),
            (0, 1, _) | (1, _, false) | (2, 0, _) => Some(LOST),
            (2, 1, false) if !world.role.inbox.is_empty() => Some(LEAKED),
            _ => None,
        }
    }
}
