//! Calls that race with a move, a leave or a failure. The tests control the caller's view and use virtual time.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::FutureExt;
use pogo_core::{
    id::{BootId, ChildId, Incarnation, MemberId, MemberName, RunId},
    membership::{DownReason, Incoming, Stream},
    node::{ChildInfo, Event, StartChild, Status, StopReason},
    spec::{ChildSpec, Shutdown},
    time::Timestamp,
};
use serde_json::json;
use tokio::{
    io::duplex,
    runtime::Handle,
    sync::{mpsc, watch},
    time::timeout,
};

use crate::{
    calls::error::CallError,
    child::{
        context::ChildContext,
        definition::{Callable, Child, Exit},
    },
    messages::command::PendingStream,
    simulation::{
        asker::{Asker, ClusterView},
        child_runner::{ChildKinds, ChildRunner},
    },
};

const RUN: RunId = RunId::new(1);
/// Far less than any timeout of a connection.
const AT_ONCE: Duration = Duration::from_millis(100);

/// Replies with the name of its member.
struct Locator;

impl Child for Locator {
    const KIND: &'static str = "locator";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext) -> Exit {
        while let Some(((), reply)) = cx.next_request::<Self>().await {
            reply.send(cx.member().to_string());
        }
        Ok(())
    }
}

impl Callable for Locator {
    type Request = ();
    type Reply = String;
}

#[derive(Debug)]
struct View {
    child: watch::Receiver<Option<ChildInfo>>,
    old: watch::Receiver<mpsc::Sender<Incoming>>,
    new: mpsc::Sender<Incoming>,
}

impl ClusterView for View {
    fn watch(&self, _child: &ChildId) -> watch::Receiver<Option<ChildInfo>> {
        self.child.clone()
    }

    fn open(&self, to: &MemberName) -> PendingStream {
        let (ours, theirs) = duplex(1024);
        let member =
            if to.as_str() == "old" { self.old.borrow().clone() } else { self.new.clone() };
        drop(member.try_send(Box::new(|| Ok(Box::new(theirs) as Stream))));
        Box::pin(async { Ok(Box::new(ours) as Stream) })
    }
}

/// A caller, and a child that moves from the member `old` to the member `new`.
struct Move {
    caller: Asker,
    child: watch::Sender<Option<ChildInfo>>,
    old: ChildRunner,
    to_old: watch::Sender<mpsc::Sender<Incoming>>,
    _new: ChildRunner,
}

fn spec() -> ChildSpec {
    ChildSpec::new::<Locator>("x", &()).unwrap()
}

fn old_process(process: u128) -> MemberId {
    MemberId {
        name: MemberName::new("old").unwrap(),
        incarnation: Incarnation::new(1),
        boot: BootId::from_random(process),
    }
}

fn running_on(member: &str) -> ChildInfo {
    let info = json!({
        "id": spec().id, "kind": Locator::KIND, "member": member, "status": {"state": "running"},
        "restarts": 0, "generation": 1, "labels": {},
    });
    serde_json::from_value(info).unwrap()
}

fn member(name: &str) -> (ChildRunner, mpsc::Sender<Incoming>) {
    let mut runner =
        ChildRunner::new(ChildKinds::default().kind(Locator).unwrap(), Handle::current());
    let (streams, incoming) = mpsc::channel(8);
    runner.listen(incoming);
    let child = spec().id;
    let spec = Arc::new(spec());
    let start = StartChild { child, run: RUN, spec, attempt: 1, inherited: None, token: None };
    runner.start(MemberName::new(name).unwrap(), start);
    (runner, streams)
}

impl Move {
    fn new() -> Self {
        let (old, to_old) = member("old");
        let (new, to_new) = member("new");
        let child = watch::Sender::new(Some(running_on("old")));
        let to_old = watch::Sender::new(to_old);
        let view = View { child: child.subscribe(), old: to_old.subscribe(), new: to_new };
        let caller = ChildRunner::new(ChildKinds::default(), Handle::current()).asker(view);
        Self { caller, child, old, to_old, _new: new }
    }

    fn call(&self) -> impl Future<Output = Result<String, CallError>> + use<> {
        let caller = self.caller.clone();
        async move { caller.call::<Locator>(&spec().id, &(), Duration::from_secs(10)).await }
    }

    /// Returns a call that waits in the mailbox of the paused old instance.
    async fn queued_call(&self) -> impl Future<Output = Result<String, CallError>> + Unpin + use<> {
        self.old.set_paused(true);
        let mut call = Box::pin(self.call());
        assert_pending(&mut call).await;
        call
    }

    fn announce_move(&self) {
        self.child.send_replace(Some(running_on("new")));
    }

    fn announce_gone(&self, reason: DownReason) {
        self.caller.observe(&Event::MemberGone { member: old_process(1), reason });
    }

    /// Lists a process under the name `old`. The original one has the number 1.
    fn announce_join(&self, process: u128) {
        let view = json!({
            "id": old_process(process), "status": "active", "cordoned": false, "weight": 1,
            "labels": {}, "kinds": [], "version": "1", "is_me": false,
        });
        self.caller.observe(&Event::Member(serde_json::from_value(view).unwrap()));
    }

    /// Starts another process under the name `old`. The connections to the original one stay open.
    fn replace_old(&self) -> ChildRunner {
        let (successor, streams) = member("old");
        self.to_old.send_replace(streams);
        self.announce_gone(DownReason::Failed);
        self.announce_join(2);
        successor
    }

    fn stop_old(&mut self) {
        self.old.stop(Timestamp::ZERO, RUN, StopReason::SupervisorStopped, Shutdown::Immediate);
    }
}

/// Runs all tasks until they are idle, and checks that the call has not completed.
async fn assert_pending(call: impl Future<Output = Result<String, CallError>>) {
    timeout(Duration::from_millis(100), call).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn unread_call_reaches_the_successor_if_news_of_the_move_arrives_first() {
    let mut test = Move::new();
    let mut call = test.queued_call().await;
    test.announce_move();
    assert_pending(&mut call).await;
    test.stop_old();
    assert_eq!(call.await.unwrap(), "new");
}

#[tokio::test(start_paused = true)]
async fn stopping_child_finishes_its_mailbox_unless_another_instance_may_run() {
    for (reason, member) in [
        (StopReason::Draining, "old"),
        (StopReason::OwnershipLost, "new"),
        (StopReason::Superseded, "new"),
    ] {
        let mut test = Move::new();
        let call = test.queued_call().await;
        test.old.stop(Timestamp::ZERO, RUN, reason, Shutdown::Unbounded);
        test.announce_move();
        test.old.set_paused(false);
        assert_eq!(call.await.unwrap(), member);
    }
}

#[tokio::test(start_paused = true)]
async fn reply_is_accepted_if_news_of_the_leave_arrives_first() {
    let test = Move::new();
    let call = test.queued_call().await;
    test.announce_move();
    test.announce_gone(DownReason::Left);
    test.old.set_paused(false);
    assert_eq!(call.await.unwrap(), "old");
}

#[tokio::test(start_paused = true)]
async fn call_to_a_failed_member_is_lost_once_the_child_runs_elsewhere() {
    for replies_late in [false, true] {
        let test = Move::new();
        let mut call = test.queued_call().await;
        test.announce_gone(DownReason::Failed);
        assert_pending(&mut call).await;
        if replies_late {
            test.old.set_paused(false);
            // The child answers in order, so the first response is here after this.
            assert_eq!(test.call().await.unwrap(), "old");
        }
        test.announce_move();
        assert!(matches!(call.await, Err(CallError::Lost { .. })));
    }
}

#[tokio::test(start_paused = true)]
async fn leaving_member_answers_calls_in_flight_before_it_disconnects() {
    let mut test = Move::new();
    assert_eq!(test.call().await.unwrap(), "old");
    test.stop_old();
    let mut closing = pin!(test.old.stop_listening());
    assert!(closing.as_mut().now_or_never().is_none(), "the caller is still connected");
    // The caller sends this request before it learns that the member is leaving.
    let mut call = pin!(test.call());
    assert!(call.as_mut().now_or_never().is_none());
    timeout(Duration::from_millis(1), closing).await.expect("the caller disconnects");
    assert_pending(&mut call).await;
    test.announce_move();
    assert_eq!(call.await.unwrap(), "new");
}

#[tokio::test(start_paused = true)]
async fn call_is_not_sent_over_a_connection_that_was_never_accepted() {
    let test = Move::new();
    let (to_old, backlog) = mpsc::channel(8);
    test.to_old.send_replace(to_old);
    let mut call = test.queued_call().await;
    drop(backlog);
    assert_pending(&mut call).await;
    test.announce_move();
    assert_eq!(call.await.unwrap(), "new");
}

#[tokio::test(start_paused = true)]
async fn call_reaches_the_process_that_has_taken_the_name() {
    let test = Move::new();
    test.call().await.unwrap();
    test.old.set_paused(true);

    let _successor = test.replace_old();
    timeout(AT_ONCE, test.call()).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn unsent_call_stops_waiting_for_a_process_that_is_gone() {
    let test = Move::new();
    let (frozen, _backlog) = mpsc::channel(8);
    test.to_old.send_replace(frozen);
    let call = test.queued_call().await;

    let _successor = test.replace_old();
    timeout(AT_ONCE, call).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn call_to_a_failed_process_is_lost_once_it_is_replaced_or_the_child_is_idle() {
    for is_replaced in [true, false] {
        let test = Move::new();
        let mut call = test.queued_call().await;
        test.announce_gone(DownReason::Failed);
        assert_pending(&mut call).await;

        if is_replaced {
            test.announce_join(2);
        } else {
            let mut idle = running_on("old");
            idle.member = None;
            idle.status = Status::Idle;
            test.child.send_replace(Some(idle));
        }
        assert!(matches!(timeout(AT_ONCE, call).await, Ok(Err(CallError::Lost { .. }))));
    }
}

#[tokio::test(start_paused = true)]
async fn call_survives_a_false_alarm_about_its_member() {
    let test = Move::new();
    let mut call = test.queued_call().await;
    test.announce_gone(DownReason::Failed);
    test.announce_join(1);
    assert_pending(&mut call).await;

    test.old.set_paused(false);
    assert_eq!(call.await.unwrap(), "old");
}
