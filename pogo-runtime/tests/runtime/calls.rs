//! Calls to children on the same member and on other members.

use std::{assert_matches, sync::Arc, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName},
    membership::Stream,
    node::Listing,
    spec::{ChildSpec, limits},
};
use pogo_runtime::{CallError, Callable, Child, ChildContext, ChildKinds, ChildRunner, Exit};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, duplex},
    runtime::Handle,
    sync::mpsc,
    task::JoinSet,
    time::{Instant, timeout},
};

use crate::cluster::{Builder, Cluster, Supervisor, WITHIN, alone, eventually, ready};

/// A child that adds the numbers that it receives and hands over the sum.
struct Sum;

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Order {
    Add(u64),
    /// The child reads this request but never replies.
    Hush,
    /// The child replies, then stops reading requests for this long.
    Rest(Duration),
}

impl Child for Sum {
    const KIND: &'static str = "sum";
    type Args = ();
    type State = u64;

    async fn run(&self, (): (), cx: ChildContext<u64>) -> Exit {
        let mut sum = cx.inherited()?.unwrap_or(0);
        let mut hushed = Vec::new();
        cx.ready();
        loop {
            tokio::select! {
                Some((order, reply)) = cx.next_request::<Self>() => match order {
                    Order::Add(number) => {
                        sum += number;
                        reply.send(sum);
                    }
                    Order::Hush => hushed.push(reply),
                    Order::Rest(time) => {
                        reply.send(sum);
                        drop(timeout(time, cx.stopping()).await);
                    }
                },
                _ = cx.stopping() => return Ok(cx.hand_over(&sum)?),
            }
        }
    }
}

impl Callable for Sum {
    type Request = Order;
    type Reply = u64;
}

/// A second child kind with a different request type.
struct Other;

impl Child for Other {
    const KIND: &'static str = "other";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext) -> Exit {
        cx.ready();
        cx.stopping().await;
        Ok(())
    }
}

impl Callable for Other {
    type Request = String;
    type Reply = ();
}

fn summing(builder: Builder) -> Builder {
    builder.kind(Sum).kind(Other)
}

async fn start(supervisor: &Supervisor, number: u32) -> Vec<ChildId> {
    let mut ids = Vec::new();
    for n in 0..number {
        let spec = ChildSpec::new::<Sum>(n, &()).unwrap();
        ids.push(spec.id.clone());
        supervisor.start_child(spec).await.unwrap();
    }
    ids
}

async fn add(supervisor: &Supervisor, id: &ChildId, number: u64) -> Result<u64, CallError> {
    supervisor.child_ref::<Sum>(id.clone()).call(&Order::Add(number)).within(WITHIN).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_can_call_local_and_remote_children() {
    let cluster = Cluster::new();
    let a = ready(summing(cluster.member("a"))).await;
    let b = ready(summing(cluster.member("b"))).await;
    let ids = start(&a, 10).await;
    for id in &ids {
        b.wait_running(id, WITHIN).await.unwrap();
        let sums = [add(&a, id, 1).await.unwrap(), add(&b, id, 10).await.unwrap()];
        assert_eq!(sums, [1, 11]);
        a.child_ref::<Sum>(id.clone()).cast(&Order::Add(100)).await.unwrap();
        b.child_ref::<Sum>(id.clone()).cast(&Order::Add(1_000)).await.unwrap();
        eventually("all casts delivered", || async {
            let sum = add(&b, id, 0).await.unwrap();
            if sum == 1_111 { Ok(()) } else { Err(sum) }
        })
        .await;
        let json = serde_json::value::RawValue::from_string(r#"{"Add":1}"#.to_owned()).unwrap();
        for (member, sum) in [(&a, "1112"), (&b, "1113")] {
            let replied = member.call_json(id, &json, WITHIN).await.unwrap();
            assert_eq!((replied.reply.get(), replied.token), (sum, None));
        }
    }
    let on_a = a.which_children(Listing::Local).await.unwrap().len();
    assert!(on_a > 0 && on_a < ids.len(), "{on_a} children run on a");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_reach_the_successor_and_each_is_counted_once() {
    let cluster = Cluster::new();
    let a = ready(summing(cluster.member("a"))).await;
    let b = ready(summing(cluster.member("b"))).await;
    let ids = Arc::new(start(&a, 8).await);
    let mut callers = JoinSet::new();
    for (n, member) in [&a, &b, &b, &b].into_iter().enumerate() {
        let member = member.clone();
        let ids = Arc::clone(&ids);
        callers.spawn(async move {
            let mut told = vec![0; ids.len()];
            for round in 0..400 {
                let at = (round + n) % ids.len();
                match add(&member, &ids[at], 1).await {
                    Ok(_) => told[at] += 1,
                    // The calling member itself has left.
                    Err(CallError::Stopped(_)) => break,
                    Err(error) => panic!("{error}"),
                }
            }
            told
        });
    }
    a.drain(&MemberName::new("a").unwrap(), WITHIN).await.unwrap();
    let mut told = vec![0; ids.len()];
    while let Some(counted) = callers.join_next().await {
        let counted = counted.unwrap();
        for at in 0..ids.len() {
            told[at] += counted[at];
        }
    }
    for (at, id) in ids.iter().enumerate() {
        let sum = add(&b, id, 0).await.unwrap();
        assert_eq!(sum, told[at], "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_request_fails_with_the_cause() {
    let cluster = Cluster::new();
    let a = ready(summing(cluster.member("a"))).await;
    let b = ready(cluster.member("b").weight(0)).await;
    let id = start(&a, 1).await.remove(0);
    b.wait_running(&id, WITHIN).await.unwrap();
    let json = |text: &str| serde_json::value::RawValue::from_string(text.to_owned()).unwrap();
    for member in [&a, &b] {
        let nobody = ChildId::new("sum/nobody").unwrap();
        let error = add(member, &nobody, 1).await.unwrap_err();
        assert_matches!(error, CallError::NotFound { .. });
        let error = member.child_ref::<Other>(id.clone()).call(&"x".to_owned()).await.unwrap_err();
        assert_matches!(error, CallError::OtherKind { .. });
        let error = member.call_json(&id, &json("{\"Take\":1}"), WITHIN).await.unwrap_err();
        let message = error.to_string();
        assert!(
            message.contains("unknown variant, expected") && !message.contains("Take"),
            "{error}"
        );
        assert!(!error.may_have_run(), "{error:?}");
    }
    let long = format!("\"{}\"", "x".repeat(limits::CALL_BYTES));
    let error = b.call_json(&id, &json(&long), WITHIN).await.unwrap_err();
    assert_matches!(error, CallError::TooLarge { .. });
    assert_eq!(add(&b, &id, 1).await.unwrap(), 1, "later calls must still work");
}

#[tokio::test(flavor = "multi_thread")]
async fn child_that_does_not_read_is_busy_once_its_mailbox_is_full() {
    let cluster = Cluster::new();
    let a = ready(summing(cluster.member("a"))).await;
    let b = ready(cluster.member("b").weight(0)).await;
    let id = start(&a, 1).await.remove(0);
    b.wait_running(&id, WITHIN).await.unwrap();
    a.child_ref::<Sum>(id.clone()).call(&Order::Rest(WITHIN * 10)).await.unwrap();
    let mut taken = 0;
    let error = loop {
        match a.child_ref::<Sum>(id.clone()).cast(&Order::Hush).await {
            Ok(()) => taken += 1,
            Err(error) => break error,
        }
    };
    assert_matches!(error, CallError::Busy { .. });
    assert_eq!(taken, limits::CALLS_WAITING);
    let error = b.child_ref::<Sum>(id.clone()).cast(&Order::Hush).await.unwrap_err();
    assert_matches!(error, CallError::Busy { .. });
}

#[tokio::test(flavor = "multi_thread")]
async fn call_timeout_reports_whether_the_request_may_have_run() {
    let cluster = Cluster::new();
    let a = ready(summing(cluster.member("a"))).await;
    let b = ready(cluster.member("b").weight(0)).await;
    let id = start(&a, 1).await.remove(0);
    b.wait_running(&id, WITHIN).await.unwrap();
    let soon = Duration::from_millis(100);
    for member in [&a, &b] {
        let began = Instant::now();
        let error =
            member.child_ref::<Sum>(id.clone()).call(&Order::Hush).within(soon).await.unwrap_err();
        assert!(error.may_have_run(), "{error:?}");
        assert!(began.elapsed() >= soon);
    }
    a.child_ref::<Sum>(id.clone()).call(&Order::Rest(soon * 5)).await.unwrap();
    let error = a.child_ref::<Sum>(id.clone()).call(&Order::Add(1)).within(soon).await.unwrap_err();
    assert!(!error.may_have_run(), "{error:?}");
    // A remote caller cannot know the outcome, but its abandoned request is not delivered either.
    b.child_ref::<Sum>(id.clone()).call(&Order::Add(1)).within(soon).await.unwrap_err();
    assert_eq!(add(&b, &id, 0).await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn call_waits_for_a_child_that_is_about_to_start() {
    let a = ready(summing(alone())).await;
    let spec = ChildSpec::new::<Sum>("x", &()).unwrap();
    let id = spec.id.clone();
    a.start_child(spec).await.unwrap();
    assert_eq!(add(&a, &id, 1).await.unwrap(), 1);
    a.restart_child(&id).await.unwrap();
    // The sum is preserved whether the old or the new run handles this call.
    assert_eq!(add(&a, &id, 1).await.unwrap(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn call_across_a_partition_fails_with_a_retryable_error() {
    let backend = Arc::new(pogo_membership_memory::MemoryBackend::isolated());
    let member = |name: &str| {
        let backend = Arc::clone(&backend);
        Supervisor::builder("test")
            .membership(backend)
            .name(name)
            .view_settle(Duration::from_millis(50))
    };
    let a = ready(summing(member("a"))).await;
    let b = ready(member("b").weight(0)).await;
    let id = start(&a, 1).await.remove(0);
    b.wait_running(&id, WITHIN).await.unwrap();
    assert_eq!(add(&b, &id, 1).await.unwrap(), 1);
    let cluster = pogo_core::id::ClusterName::new("pogo").unwrap();
    let faults = backend.faults(&cluster, &pogo_core::id::Scope::new("test").unwrap());
    faults.partition(&[[MemberName::new("a").unwrap()].into()]);
    let soon = Duration::from_millis(300);
    let error = b.child_ref::<Sum>(id.clone()).call(&Order::Add(1)).within(soon).await.unwrap_err();
    assert!(error.is_retryable(), "{error:?}");
    faults.heal();
    b.wait_running(&id, WITHIN).await.unwrap();
    assert!(add(&b, &id, 0).await.is_ok());
}

#[tokio::test]
async fn stream_with_an_invalid_frame_is_closed_and_the_listener_continues() {
    let mut runner = ChildRunner::new(ChildKinds::default(), Handle::current());
    let (streams, incoming) = mpsc::channel(1);
    runner.listen(incoming);
    let too_long = [0xff; 64];
    let unknown = [9, 0, 0, 0, 7, 7, 7, 7, 7, 7, 7, 7, 7];
    for said in [&too_long[..], &unknown, b"GET / HTTP/1.1\r\n\r\n"] {
        let (mut ours, theirs) = duplex(1024);
        let take_up = Box::new(move || Ok(Box::new(theirs) as Stream));
        assert!(streams.send(take_up).await.is_ok());
        ours.write_all(said).await.unwrap();
        let mut answer = Vec::new();
        timeout(WITHIN, ours.read_to_end(&mut answer))
            .await
            .expect("the stream was not closed")
            .unwrap();
        assert!(answer.is_empty(), "{said:?}: {answer:?}");
    }
}
