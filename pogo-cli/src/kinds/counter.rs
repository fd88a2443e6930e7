//! The `counter` kind, a stateful child for the rolling benchmark.

use pogo::{Callable, Child, ChildContext, Exit};
use serde::{Deserialize, Serialize};

/// A child that counts its calls and runs, and hands the counts over when it moves.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Counter;

/// A counter's state, which is also its reply.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub(crate) calls: u32,
    pub(crate) runs: u32,
}

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = ();
    type State = Tally;

    async fn run(&self, (): (), cx: ChildContext<Tally>) -> Exit {
        let mut tally = cx.inherited()?.unwrap_or_default();
        tally.runs += 1;
        cx.ready();
        while let Some(((), reply)) = cx.next_request::<Self>().await {
            tally.calls += 1;
            reply.send(tally);
        }
        Ok(cx.hand_over(&tally)?)
    }
}

impl Callable for Counter {
    type Request = ();
    type Reply = Tally;
}
