//! Random planned moves while clients call real, checkpointing children through the real router.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use pogo_core::{
    id::{ChildId, MemberName},
    spec::ChildSpec,
};
use pogo_runtime::{Asker, Callable, Child, ChildContext, ChildKinds, Exit};
use pogo_sim::{
    keyed_random::Draws,
    kit::SimCluster,
    plan::{BackendKind, Op},
    trace_event::Fact,
};
use pogo_test_support::by_tier;

const CHILDREN: u64 = 4;

/// Counts calls. Its argument selects whether it saves the count with `keep` or with `hand_over`.
struct Counter;

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = bool;
    type State = u64;

    async fn run(&self, args: bool, cx: ChildContext<u64>) -> Exit {
        let checkpoints = args;
        let mut count = cx.inherited()?.unwrap_or(0);
        // Later checkpoints must take precedence over this state.
        cx.hand_over(&count)?;
        cx.ready();
        loop {
            let ((), reply) = tokio::select! {
                biased;
                _ = cx.stopping() => return Ok(()),
                Some(call) = cx.next_request::<Self>() => call,
            };
            count += 1;
            if checkpoints {
                cx.checkpoint(&count).await?;
            } else {
                cx.hand_over(&count)?;
            }
            reply.send(count);
        }
    }
}

impl Callable for Counter {
    type Request = ();
    type Reply = u64;
}

/// Calls a counter until `done`. A failed call, a repeated call or a lost state breaks the sequence.
async fn count_up(asker: Asker, id: ChildId, done: Arc<AtomicBool>) -> Result<(), String> {
    let mut ticks = tokio::time::interval(Duration::from_millis(7));
    let mut expected = 0;
    while !done.load(Ordering::Relaxed) {
        ticks.tick().await;
        expected += 1;
        match asker.call::<Counter>(&id, &(), Duration::from_secs(5)).await {
            Ok(count) if count == expected => {}
            other => return Err(format!("call {expected} to {id} returned {other:?}")),
        }
    }
    Ok(())
}

/// Runs the plan of one seed and returns the number of moves.
fn run(backend: BackendKind, seed: u64) -> usize {
    let mut cluster =
        SimCluster::over(backend, 3, seed, || ChildKinds::default().kind(Counter)).unwrap();
    let spec = |n: u64| ChildSpec::new::<Counter>(n, &n.is_multiple_of(2)).unwrap();
    let done = Arc::new(AtomicBool::new(false));
    let mut callers = Vec::new();
    for n in 0..CHILDREN {
        cluster.start_child(spec(n)).unwrap();
        callers.push(cluster.spawn(count_up(
            cluster.asker("m0").unwrap(),
            spec(n).id,
            Arc::clone(&done),
        )));
    }
    for step in 0..6 {
        let draw = |what, bound| Draws::new(seed).below(what, "", step, bound);
        cluster.run_for(Duration::from_millis(200 + draw("pause", 200))).unwrap();
        let member = MemberName::new(format!("m{}", 1 + draw("member", 2))).unwrap();
        let op = match draw("operation", 4) {
            _ if !cluster.members().contains(&member) => Op::Boot(member),
            0 => Op::Restart { via: member, child: spec(draw("child", CHILDREN)).id },
            1 => Op::Shutdown(member),
            _ => Op::Drain { member, deadline: Duration::from_secs(5) },
        };
        cluster.happen(op).unwrap();
    }
    cluster.run_for(Duration::from_millis(500)).unwrap();
    done.store(true, Ordering::Relaxed);
    cluster.run_for(Duration::from_secs(5)).unwrap();
    for caller in callers {
        assert_eq!(cluster.finished(caller), Some(Ok(())), "{backend}, seed {seed}");
    }
    cluster
        .trace()
        .iter()
        .filter(|(_, fact)| matches!(fact, Fact::StopAsked { reason: "moving", .. }))
        .count()
}

#[test]
fn planned_moves_fail_no_call_and_lose_no_state() {
    for backend in [BackendKind::Hub, BackendKind::Store, BackendKind::Gossip] {
        let moves: usize = (0..by_tier(3, 50)).map(|seed| run(backend, seed)).sum();
        assert!(moves > 0, "no child moved on {backend}");
    }
}
