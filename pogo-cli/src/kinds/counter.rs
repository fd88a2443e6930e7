//! The `counter` kind, a stateful child for the rolling benchmark.

use pogo::{Callable, Child, ChildContext, Exit};
use pogo_core::{random::Rng, spec::limits::STATE_BYTES};
use serde::{Deserialize, Serialize};

/// A child that counts its calls and runs, and hands the counts over when it moves. Its argument is
/// the number of bytes that it adds to that state.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Counter;

/// A counter's reply.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub(crate) calls: u32,
    pub(crate) runs: u32,
}

/// A counter's state.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct State {
    calls: u32,
    runs: u32,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    padding: String,
}

/// Returns random printable characters, which compression shrinks by only a quarter.
pub(super) fn padding(bytes: usize, seed: u64) -> String {
    let mut rng = Rng::new(seed);
    let random = std::iter::repeat_with(|| rng.next_u64().to_le_bytes()).flatten();
    // JSON escapes none of these 64 characters.
    let letter = |bits: u8| char::from(if bits & 32 == 0 { b'<' } else { b'^' } + (bits & 31));
    random.take(bytes).map(letter).collect()
}

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = Option<usize>;
    type State = State;

    async fn run(&self, args: Option<usize>, cx: ChildContext<State>) -> Exit {
        let bytes = args.unwrap_or_default().min(STATE_BYTES);
        let empty = || State { calls: 0, runs: 0, padding: padding(bytes, 0) };
        let mut state = cx.inherited()?.unwrap_or_else(empty);
        state.runs += 1;
        cx.ready();
        while let Some(((), reply)) = cx.next_request::<Self>().await {
            state.calls += 1;
            reply.send(Tally { calls: state.calls, runs: state.runs });
        }
        Ok(cx.hand_over(&state)?)
    }
}

impl Callable for Counter {
    type Request = ();
    type Reply = Tally;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn padding_adds_its_size_to_the_encoded_state() {
        let encoded =
            |padding| serde_json::to_string(&State { calls: 1, runs: 2, padding }).unwrap();
        assert_eq!(encoded(padding(0, 0)), r#"{"calls":1,"runs":2}"#);
        assert_eq!(encoded(padding(200_001, 0)).len() - encoded(padding(1, 0)).len(), 200_000);
    }
}
