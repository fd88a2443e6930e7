//! Tests at-most-once delivery of calls during crashes, drains and partitions.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use pogo_core::{id::ChildId, spec::ChildSpec};
use pogo_runtime::{CallError, Callable, Child, ChildContext, ChildKinds, Exit};
use pogo_sim::kit::SimCluster;

/// The instances that received each request, by request number.
type Read = Arc<Mutex<BTreeMap<u64, Vec<String>>>>;

/// A child that replies with the number of requests that it and its predecessors have received.
struct Responder(Read);

impl Child for Responder {
    const KIND: &'static str = "desk";
    type Args = ();
    type State = u64;

    async fn run(&self, (): (), cx: ChildContext<u64>) -> Exit {
        let mut read = cx.inherited()?.unwrap_or(0);
        cx.ready();
        loop {
            tokio::select! {
                biased;
                _ = cx.stopping() => return Ok(cx.hand_over(&read)?),
                Some((number, reply)) = cx.next_request::<Self>() => {
                    let who = format!("{}/{}", cx.member(), cx.run());
                    self.0.lock().unwrap().entry(number).or_default().push(who);
                    read += 1;
                    reply.send(read);
                }
            }
        }
    }
}

impl Callable for Responder {
    type Request = u64;
    type Reply = u64;
}

/// Makes 40 calls from each member while `disturb` runs, checks them, and counts the replies.
fn check_calls(seed: u64, disturb: impl FnOnce(&mut SimCluster)) -> usize {
    let read = Read::default();
    let kinds = {
        let read = Arc::clone(&read);
        move || ChildKinds::default().kind(Responder(Arc::clone(&read)))
    };
    let mut cluster = SimCluster::new(3, seed, kinds).unwrap();
    cluster.start_child(ChildSpec::new::<Responder>("x", &()).unwrap()).unwrap();
    cluster.settle().unwrap();
    let id = ChildId::new("desk/x").unwrap();
    let mut calls = Vec::new();
    for (at, member) in ["m0", "m1", "m2"].into_iter().enumerate() {
        let asker = cluster.asker(member).unwrap();
        let id = id.clone();
        calls.push(cluster.spawn(async move {
            let mut heard = Vec::new();
            let mut next = tokio::time::interval(Duration::from_millis(50));
            for n in 0..40 {
                next.tick().await;
                let number = u64::try_from(at).unwrap() * 1000 + n;
                let within = Duration::from_secs(20);
                heard.push((number, asker.call::<Responder>(&id, &number, within).await));
            }
            heard
        }));
    }
    disturb(&mut cluster);
    cluster.run_for(Duration::from_secs(40)).unwrap();
    let mut replies = 0;
    let read = read.lock().unwrap().clone();
    for call in calls {
        // The calls of a member that has exited never finish.
        let Some(heard) = cluster.finished(call) else { continue };
        for (number, outcome) in heard {
            let readers = read.get(&number).map_or(0, Vec::len);
            assert!(readers <= 1, "seed {seed}: {number} was read by {:?}", read.get(&number));
            match outcome {
                Ok(_) => {
                    assert_eq!(readers, 1, "seed {seed}: {number} has a reply and was never read");
                    replies += 1;
                }
                Err(error) => assert!(
                    readers == 0 || error.may_have_run(),
                    "seed {seed}: {number} was read, but the caller got {error}"
                ),
            }
        }
    }
    replies
}

#[test]
fn request_is_delivered_at_most_once_under_crashes_drains_and_partitions() {
    let mut replies = 0;
    for seed in 0..5 {
        replies += check_calls(seed, |cluster| {
            cluster.run_for(Duration::from_millis(300 + seed * 7)).unwrap();
            cluster.crash("m1").unwrap();
            cluster.run_for(Duration::from_millis(200)).unwrap();
            cluster.boot("m1").unwrap();
            cluster.run_for(Duration::from_secs(2)).unwrap();
        });
        replies += check_calls(seed, |cluster| {
            cluster.run_for(Duration::from_millis(200 + seed * 11)).unwrap();
            cluster.cut(&[&["m0"], &["m1", "m2"]]).unwrap();
            cluster.run_for(Duration::from_secs(3)).unwrap();
            cluster.heal();
        });
        replies += check_calls(seed, |cluster| {
            cluster.run_for(Duration::from_millis(100 + seed * 13)).unwrap();
            cluster.drain("m2", Duration::from_secs(5)).unwrap();
        });
    }
    assert!(replies > 900, "{replies}");
}

#[test]
fn call_returns_the_reply_or_not_found() {
    let read = Read::default();
    let kinds = move || ChildKinds::default().kind(Responder(Arc::clone(&read)));
    let mut cluster = SimCluster::new(2, 1, kinds).unwrap();
    cluster.start_child(ChildSpec::new::<Responder>("x", &()).unwrap()).unwrap();
    assert_eq!(cluster.call::<Responder>("m0", "desk/x", &1).unwrap(), 1);
    assert_eq!(cluster.call::<Responder>("m1", "desk/x", &2).unwrap(), 2);
    let missing = cluster.call::<Responder>("m1", "desk/y", &3).unwrap_err();
    let source = std::error::Error::source(&missing).expect("the error has no source");
    assert!(matches!(source.downcast_ref(), Some(CallError::NotFound { .. })), "{missing}");
}
