//! The engine's output queue. A broadcast is stored once so that the driver can encode it once.

use std::collections::VecDeque;

use super::{LinkId, Output};
use crate::message::Message;

/// A single output or a broadcast.
#[derive(Debug)]
pub(crate) enum Effect<A> {
    One(Output<A>),
    /// An [`Output::Send`] for each of the links, in their order.
    ToAll(Vec<LinkId>, Message<A>),
}

#[derive(Debug)]
pub(super) struct Outputs<A>(VecDeque<Effect<A>>);

impl<A: Clone> Outputs<A> {
    pub(super) const fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(super) fn push(&mut self, effect: Effect<A>) {
        self.0.push_back(effect);
    }

    pub(super) fn pop_effect(&mut self) -> Option<Effect<A>> {
        self.0.pop_front()
    }

    /// Returns the next output, expanding a broadcast into one send per link.
    pub(super) fn pop(&mut self) -> Option<Output<A>> {
        loop {
            let (links, message) = match self.pop_effect()? {
                Effect::One(output) => return Some(output),
                Effect::ToAll(links, message) => (links, message),
            };
            for (message, link) in std::iter::repeat_n(message, links.len()).zip(links).rev() {
                self.0.push_front(Effect::One(Output::Send { link, message }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broadcast_expands_to_ordered_sends() {
        let mut outputs = Outputs::<()>::new();
        outputs.push(Effect::ToAll(vec![LinkId(2), LinkId(1)], Message::Ask(1)));
        outputs.push(Effect::ToAll(Vec::new(), Message::Ask(2)));
        outputs.push(Effect::One(Output::Send { link: LinkId(2), message: Message::Ask(3) }));
        let sent = std::iter::from_fn(|| outputs.pop()).map(|output| {
            let Output::Send { link, message } = output else { panic!("{output:?}") };
            (link.0, message)
        });
        assert!(sent.eq([(2, Message::Ask(1)), (1, Message::Ask(1)), (2, Message::Ask(3))]));
    }
}
