//! An acknowledged checkpoint survives partitions, data loss and stops, or an operator can get it back.

use std::{assert_matches, collections::BTreeSet, time::Duration};

use pogo_core::spec::{ChildSpec, Exclusivity, Shutdown};
use pogo_runtime::{
    Callable, CheckpointError, Child, ChildContext, ChildRef, ChildStateError, Exit, HandOverError,
    RestoreOptions, StateChoice,
};
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, Supervisor, WITHIN, alone, eventually, id, ready};

/// Holds a list of numbers, and writes a checkpoint before it replies.
struct List;

#[derive(Clone, Serialize, Deserialize)]
enum Request {
    Read,
    Append(u32),
    AppendNan,
    /// Stops reading the mailbox, so that the run lasts until its grace period ends.
    Hang,
}

impl Callable for List {
    type Request = Request;
    type Reply = Vec<f64>;
}

impl Child for List {
    const KIND: &'static str = "list";
    type Args = ();
    type State = Vec<f64>;

    async fn run(&self, (): (), cx: ChildContext<Vec<f64>>) -> Exit {
        let mut items = cx.inherited()?.unwrap_or_default();
        cx.ready_at(format!("lost: {}", cx.has_lost_state()));
        while let Some((request, reply)) = cx.next_request::<Self>().await {
            match request {
                Request::Read => {}
                Request::Append(item) => {
                    items.push(item.into());
                    cx.checkpoint(&items).await?;
                }
                Request::AppendNan => {
                    let error = cx.checkpoint(&vec![f64::NAN]).await.unwrap_err();
                    assert!(matches!(error, CheckpointError::State(HandOverError::Unreadable(_))));
                }
                Request::Hang => {
                    reply.send(Vec::new());
                    return std::future::pending().await;
                }
            }
            reply.send(items.clone());
        }
        Ok(())
    }
}

fn list(member: &Supervisor, exclusivity: Exclusivity) -> ChildRef<List> {
    let spec = ChildSpec::new::<List>("x", &()).unwrap().exclusivity(exclusivity);
    member.on_demand_with(spec.shutdown(Shutdown::Grace(Duration::from_millis(200)))).unwrap()
}

async fn append(list: &ChildRef<List>, items: &[u32]) {
    for item in items {
        list.call(&Request::Append(*item)).within(WITHIN).await.unwrap();
    }
}

async fn has_items(list: &ChildRef<List>, expected: &[f64]) {
    eventually("has the items", || async {
        let items = list.call(&Request::Read).await;
        if items.as_ref().is_ok_and(|it| it == expected) { Ok(()) } else { Err(items) }
    })
    .await;
}

async fn sees(member: &Supervisor, count: usize) {
    eventually("sees the members", || async {
        let seen = member.members().await.unwrap().len();
        if seen == count { Ok(()) } else { Err(seen) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn longer_history_wins_after_a_partition_and_an_operator_can_choose_the_other() {
    let cluster = Cluster::new();
    let x = id("list/x");
    let a = ready(cluster.member("a").kind(List)).await;
    let b = ready(cluster.member("b").kind(List)).await;
    sees(&a, 2).await;
    cluster.faults().partition(&[BTreeSet::from(["a".parse().unwrap()])]);
    tokio::join!(sees(&a, 1), sees(&b, 1));
    let lists = [&a, &b].map(|it| list(it, Exclusivity::Available));
    append(&lists[0], &[1, 2, 3]).await;
    append(&lists[1], &[9]).await;
    cluster.faults().heal();
    has_items(&lists[1], &[1.0, 2.0, 3.0]).await;
    let fork = eventually("retains the fork", || async {
        a.child_state(&x).await.unwrap().forks.pop().ok_or(())
    })
    .await;
    assert_eq!((fork.checkpoints, fork.state.get()), (1, "[9.0]"));
    for choice in [StateChoice::Empty, "00000000".into()] {
        assert!(matches!(a.choose_state(&x, choice).await, Err(ChildStateError::Refused { .. })));
    }
    a.choose_state(&x, StateChoice::Fork(fork.name)).await.unwrap();
    has_items(&lists[1], &[9.0]).await;
    assert_eq!(a.child_state(&x).await.unwrap().forks[0].state.get(), "[1.0,2.0,3.0]");
    a.choose_state(&x, StateChoice::Current).await.unwrap();
    assert!(a.forked_children().await.unwrap().is_empty());
}

/// Returns a member that has lost the store's data and the only copy of a list, and an earlier snapshot.
async fn after_data_loss(exclusivity: Exclusivity) -> (Supervisor, pogo_runtime::ClusterSnapshot) {
    let config = pogo_membership_memory::HubConfig {
        lease_ttl: Duration::from_secs(2),
        ..Default::default()
    };
    let cluster = Cluster::with(config);
    let a = ready(cluster.member("a").kind(List)).await;
    append(&list(&a, exclusivity), &[1, 2]).await;
    a.pause_child(&id("list/x")).await.unwrap();
    let snapshot = a.save_snapshot().await.unwrap();
    a.shutdown().await;
    let b = ready(cluster.member("b").kind(List)).await;
    cluster.faults().wipe();
    eventually("marks the state as missing", || async {
        b.child_state(&id("list/x")).await.ok().filter(|it| it.is_missing).ok_or(())
    })
    .await;
    b.resume_child(&id("list/x")).await.unwrap();
    (b, snapshot)
}

async fn waits_for_its_checkpoint(member: &Supervisor) {
    eventually("waits", || async {
        let reason = member.lookup(&id("list/x")).await.unwrap().and_then(|it| it.waits_for);
        reason.filter(|it| it.contains("checkpoint is missing")).ok_or(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_child_waits_for_a_restore_or_an_operator() {
    let case = async |restores: bool| {
        let (member, snapshot) = after_data_loss(Exclusivity::Strict).await;
        let x = id("list/x");
        waits_for_its_checkpoint(&member).await;
        if restores {
            let report =
                member.restore_snapshot(&snapshot, RestoreOptions::default(), |_| ()).await;
            assert_eq!(report.unwrap().restored, 1);
        } else {
            member.choose_state(&x, StateChoice::Empty).await.unwrap();
        }
        has_items(&list(&member, Exclusivity::Strict), if restores { &[1.0, 2.0] } else { &[] })
            .await;
    };
    tokio::join!(case(true), case(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn state_can_be_set_while_the_child_waits_for_its_checkpoint_or_is_paused() {
    let (member, _) = after_data_loss(Exclusivity::Strict).await;
    let x = id("list/x");
    waits_for_its_checkpoint(&member).await;
    let refusal = member.set_state(&x, "no list").await;
    assert_matches!(refusal, Err(ChildStateError::Refused { .. }));
    assert_eq!(member.set_state(&x, &[7]).await.unwrap().fork, None);
    has_items(&list(&member, Exclusivity::Strict), &[7.0]).await;
    member.pause_child(&x).await.unwrap();
    assert!(member.set_state(&x, &[8]).await.unwrap().is_paused);
    assert_eq!(member.lookup(&x).await.unwrap().unwrap().status, pogo_core::node::Status::Paused);
    member.resume_child(&x).await.unwrap();
    has_items(&list(&member, Exclusivity::Strict), &[8.0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn checkpoint_is_still_missing_after_a_save_and_a_restore() {
    let (member, _) = after_data_loss(Exclusivity::Strict).await;
    let x = id("list/x");
    let choice = member.choose_state(&x, StateChoice::Current).await;
    assert_matches!(choice, Err(ChildStateError::Refused { .. }));
    let file = member.save_snapshot().await.unwrap().to_bytes();
    let snapshot = pogo_runtime::ClusterSnapshot::from_bytes(&file).unwrap();
    assert_eq!((snapshot.summary().with_state, snapshot.summary().missing_state), (0, 1));
    let other = ready(alone().kind(List)).await;
    other.restore_snapshot(&snapshot, RestoreOptions::default(), |_| ()).await.unwrap();
    waits_for_its_checkpoint(&other).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn available_child_knows_of_the_loss_and_a_restore_recovers_its_state() {
    let (member, snapshot) = after_data_loss(Exclusivity::Available).await;
    let running = member.wait_running(&id("list/x"), WITHIN).await.unwrap();
    assert_eq!(running.endpoint.unwrap(), "lost: true");
    let list = list(&member, Exclusivity::Available);
    append(&list, &[9]).await;
    let report = member.restore_snapshot(&snapshot, RestoreOptions::default(), |_| ()).await;
    assert_eq!(report.unwrap().restored, 1);
    has_items(&list, &[1.0, 2.0]).await;
    assert_eq!(member.child_state(&id("list/x")).await.unwrap().forks[0].state.get(), "[9.0]");
}

#[tokio::test(flavor = "multi_thread")]
async fn call_after_a_stop_reaches_a_new_child_through_any_member() {
    let cluster = Cluster::new();
    let member = |name| ready(cluster.member(name).kind(List).view_settle(WITHIN));
    let members = [member("a").await, member("b").await];
    for (stopper, caller) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let list = list(&members[caller], Exclusivity::Available);
        append(&list, &[1]).await;
        list.call(&Request::Hang).await.unwrap();
        members[stopper].wait_running(&id("list/x"), WITHIN).await.unwrap();
        members[stopper].terminate_child(&id("list/x")).await.unwrap();
        assert_eq!(list.call(&Request::Append(2)).within(WITHIN).await.unwrap(), [2.0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unreadable_state_is_refused_and_leaves_the_previous_checkpoint() {
    let a = ready(alone().kind(List)).await;
    let list = list(&a, Exclusivity::Available);
    append(&list, &[1]).await;
    list.call(&Request::AppendNan).await.unwrap();
    assert_eq!(a.child_state(&id("list/x")).await.unwrap().current.unwrap().state.get(), "[1.0]");
}
