//! Signals: notifications for a child that need no connection between members.
//!
//! A member lists the signals that it has raised in its owned record `s`. They are level-triggered,
//! so they reach a child that is moving, and they disappear with the member.

use serde::{Deserialize, Serialize};

use crate::{
    id::{BootId, ChildId},
    node::{Inspect, Node, Output},
};

/// The maximum number of signals in a record. Later ones wait until earlier ones are lowered.
const MAX_PUBLISHED: usize = 64;

/// A notification for a child.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signal {
    /// The recipient.
    pub child: ChildId,
    /// A unique number, by which the child recognizes a signal that it has already handled.
    pub number: u64,
}

impl Node {
    pub(in crate::node) fn on_signal(&mut self, signal: Signal, is_raised: bool) {
        self.signals.retain(|it| *it != signal);
        self.signals.extend(is_raised.then_some(signal));
        self.publisher.signals_changed();
        self.emit(Output::SignalsChanged);
    }

    pub(in crate::node) fn on_member_signals(&mut self, by: BootId, signals: Vec<Signal>) {
        if let Some(member) = self.members.get_mut(by).filter(|it| it.signals != signals) {
            member.signals = signals;
            self.emit(Output::SignalsChanged);
        }
    }

    /// Returns the value of this member's record, or `None` if it has raised no signal.
    pub(in crate::node) fn published_signals(&self) -> Option<&[Signal]> {
        self.signals.chunks(MAX_PUBLISHED).next()
    }
}

impl Inspect<'_> {
    /// Returns the signals that live members have raised.
    pub fn signals(self) -> Vec<Signal> {
        let remote = self.node().members.iter().flat_map(|member| &member.signals);
        remote.chain(&self.node().signals).cloned().collect()
    }
}
