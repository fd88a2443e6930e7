//! Publishing and receiving signals.

use super::*;
use crate::node::{Signal, wire};

fn signal(number: u64) -> Signal {
    Signal { child: "job".parse().unwrap(), number }
}

#[test]
fn signals_beyond_the_limit_are_published_when_earlier_ones_are_lowered() {
    let mut solo = TestNode::new();
    let mut set = |numbers: std::ops::Range<u64>, is_raised| {
        for number in numbers {
            solo.input(Input::Signal { signal: signal(number), is_raised });
        }
        let record = solo.published[&OwnedKey::Signals.to_key()].clone();
        record.map(|bytes| wire::from_json::<Vec<Signal>>(&bytes).unwrap())
    };
    assert_eq!(set(0..65, true), Some((0..64).map(signal).collect()));
    assert_eq!(set(0..64, false), Some(vec![signal(64)]));
    assert_eq!(set(64..65, false), None);
}

#[test]
fn signals_end_with_their_member() {
    let mut solo = TestNode::new();
    solo.join("b");
    solo.owned("b", &OwnedKey::Signals, Some(wire::to_json(&[signal(1)]).unwrap()));
    assert_eq!(solo.node.inspect().signals(), [signal(1)]);
    solo.event(membership::Event::MemberDown(member_id("b"), DownReason::Failed));
    assert_eq!(solo.node.inspect().signals(), []);
}
