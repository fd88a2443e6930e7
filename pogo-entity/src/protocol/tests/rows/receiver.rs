//! The entity receives one message, as in `run/messages.rs`. Each execution of the handler can accept or reject it.
//!
//! The sender probes every run as soon as it starts, and makes an attempt. Each attempt can arrive at any later time, and any
//! number of times. A confirmation can reach any run. A message reaches only the probed run, because others refuse its generation.

use super::{
    LEAKED,
    world::{Commit, Role, Run, World},
};
use crate::protocol::{
    channel::{Channel, Header, UniqueId},
    inbox::{Generations, Inbox},
};

const CHANNEL: UniqueId = UniqueId(0);

/// A result is whether the message was applied.
#[derive(Debug, Clone, Hash)]
pub(super) struct Results(Inbox<bool>);

impl Default for Results {
    fn default() -> Self {
        Self(Inbox::new())
    }
}

#[derive(Debug, Clone, Hash)]
pub(super) struct Receipt {
    position: u64,
    result: Option<bool>,
}

#[derive(Debug, Clone, Hash)]
pub(super) struct Memory {
    generations: Generations,
    /// The attempt that carries the message to this run.
    attempt: Option<Header>,
}

/// The sender's channel, and the result that it has stored.
#[derive(Debug, Clone, Hash)]
pub(super) struct Receiver {
    channel: Option<Channel<()>>,
    result: Option<bool>,
}

impl Run<Receiver> {
    fn receive(&mut self, header: &Header, accepts: bool) -> (Commit, Option<Receipt>) {
        let inbox = &mut self.draft.records.0;
        let admission = inbox.admit(header, &mut self.memory.generations);
        let mut commit = if admission.has_forgotten { Commit::Write } else { Commit::Gate };
        let mut receipt = Receipt { position: header.confirmed, result: None };

        if admission.is_current && header.confirmed == 0 {
            if inbox.results(header).is_empty() {
                inbox.record(header, accepts);
                self.draft.has_state |= accepts;
                commit = if accepts { Commit::Apply } else { Commit::Write };
            }
            receipt.result = Some(inbox.results(header)[0]);
        }
        (commit, Some(receipt))
    }
}

impl Role for Receiver {
    type Records = Results;
    type Memory = Memory;
    type Output = Receipt;

    fn new() -> Self {
        let mut channel = Channel::new(CHANNEL);
        channel.push(());
        Self { channel: Some(channel), result: None }
    }

    fn start(&self, _: &mut Results) -> Memory {
        let generations = Generations::new(UniqueId(0), 1);
        let pending = self.channel.as_ref().filter(|it| !it.items().is_empty());
        Memory { attempt: pending.map(|it| it.header(generations.current())), generations }
    }

    fn is_vacant(&self, records: &Results) -> bool {
        records.0.is_empty()
    }

    fn successors(world: &World<Self>, next: &mut Vec<World<Self>>) {
        for (id, run) in world.idle_runs() {
            if let Some(header) = &run.memory.attempt {
                for accepts in [true, false] {
                    next.push(world.after_turn(id, |_, run| run.receive(header, accepts)));
                }
            }

            if world.role.result.is_some() {
                let generation = run.memory.generations.current();
                let header = Header { channel: CHANNEL, confirmed: 1, generation };
                next.push(world.after_turn(id, |_, run| run.receive(&header, false)));
            }
        }
    }

    fn awaits(&self, output: &Receipt) -> bool {
        self.channel.as_ref().is_some_and(|it| it.settled() == output.position)
    }

    /// Otherwise an outdated run could acknowledge the confirmation of a result that it has never seen.
    fn is_always_gated(output: &Receipt) -> bool {
        output.position > 0
    }

    fn deliver(&mut self, output: Receipt) {
        let channel = self.channel.as_mut().unwrap();
        if channel.is_finished(output.position) {
            self.channel = None;
        } else if output.result.is_some() {
            self.result = output.result;
            channel.settle();
        }
    }

    fn violation(world: &World<Self>) -> Option<&'static str> {
        let is_leaked = world.role.channel.is_none()
            && world.primary.contents().is_some_and(|it| !it.records.0.is_empty());
        world.check_result(world.role.result).or_else(|| is_leaked.then_some(LEAKED))
    }
}
