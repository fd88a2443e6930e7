//! The store requests of the host, with a test in the place of the store.

use std::{sync::Arc, time::Duration};

use pogo_core::{
    id::{BootId, RequestId, RunId},
    membership::{
        Answer, MembershipError, MembershipRequest,
        rows::{
            CommitOutcome, Expected, LoadedRow, RowChange, RowCommit, RowHead, RowRequest,
            RowResponse, RowStatus, Tag,
        },
    },
    node::{Config, Input, Node, StartChild},
    shard,
    spec::{Args, ChildSpec},
    time::{Now, Timestamp, WallTime},
};
use pogo_entity::Entity;
use pogo_runtime::{
    Child, ChildKinds, ChildRunner, HandleEffect, ManualDriver, internal::sharding,
};
use serde_json::{Value, json, value::to_raw_value};
use tokio::task::JoinHandle;

use super::{data::Ungated, purse_id};
use crate::{
    bank::{Act, Purse, work},
    fixture::{MINUTE, SECOND},
};

/// A member that runs the only shard of the purses.
struct Member {
    runner: ChildRunner,
    driver: ManualDriver,
    node: Node,
    now: Timestamp,
    scans: Vec<(RequestId, RowRequest)>,
}

impl Member {
    async fn new(kind: impl Child) -> Self {
        let kinds = sharding::shard_all(ChildKinds::default().kind(kind).unwrap());
        let (mut runner, driver) = ChildRunner::new(kinds, tokio::runtime::Handle::current())
            .with_supervisor(|_| Box::pin(std::future::pending()));
        sharding::use_rows(&mut runner, "m".parse().unwrap(), 1);

        let child = shard::shard_id("purse", 0).unwrap();
        let args = Args::from_value(&json!({"shard": 0, "of": 1}));
        let spec =
            ChildSpec::of_kind(child.clone(), shard::shard_kind("purse").unwrap(), args).into();
        let start = StartChild {
            child,
            run: RunId::new(1),
            spec,
            attempt: 1,
            inherited: None,
            token: None,
        };
        runner.start("m".parse().unwrap(), start);

        let now = Now { mono: Timestamp::ZERO, wall: WallTime::default() };
        let node = Node::new(Config::default(), BootId::from_random(1), 1, now);
        let mut member = Self { runner, driver, node, now: now.mono, scans: Vec::new() };
        let [] = member.requests().await;
        member
    }

    fn call(&self, name: &str, act: &Act) -> JoinHandle<Value> {
        let member = self.driver.supervisor();
        let id = purse_id(name);
        let request = to_raw_value(&json!({"name": "act", "args": act})).unwrap();
        tokio::spawn(async move {
            member.call_json(&id, &request, MINUTE).await.unwrap().reply.get().parse().unwrap()
        })
    }

    /// Runs for 200 ms, and returns the new loads and commits. There must be exactly `N`.
    async fn requests<const N: usize>(&mut self) -> [(RequestId, RowRequest); N] {
        const STEP: Duration = Duration::from_millis(10);
        let mut requests = Vec::new();
        for _ in 0..20 {
            work(STEP).await;
            self.now = self.now + STEP;
            self.runner.take_inputs(self.now);

            while let Some(effect) = self.driver.next_effect(self.now, &self.node, &|| None) {
                if let HandleEffect::Backend(id, MembershipRequest::Rows(request)) = effect {
                    let is_scan = matches!(request, RowRequest::Due(_));
                    let list = if is_scan { &mut self.scans } else { &mut requests };
                    list.push((id, request));
                }
            }
        }
        requests.try_into().unwrap()
    }

    /// Answers the only request, a load, with tombstones. Returns whether it waits for replication.
    async fn serve_load(&mut self) -> bool {
        let [(id, RowRequest::Load { ids, confirm })] = self.requests().await else {
            panic!("not a load")
        };
        let expected = Expected::Tag(Tag(7));
        let status = RowStatus::default();
        let row = LoadedRow { expected, status, contents: None, held_for: None, is_closed: false };
        let loaded = RowResponse::Loaded { rows: vec![row; ids.len()], now: WallTime::default() };
        self.driver.route(id, Answer::Rows(loaded));
        confirm
    }

    async fn commit(&mut self) -> (RequestId, Vec<RowCommit>) {
        let [(id, RowRequest::TryCommit { batch, .. })] = self.requests().await else {
            panic!("not a commit")
        };
        (id, batch)
    }

    fn accept(&mut self, id: RequestId, rows: usize) {
        self.driver.route(id, Answer::Rows(RowResponse::Tried(vec![CommitOutcome::Applied; rows])));
    }
}

async fn purses() -> Member {
    Member::new(Purse::kind(Arc::default())).await
}

#[tokio::test(start_paused = true)]
async fn concurrent_wakes_share_one_load_and_one_commit_and_their_stops_need_none() {
    let mut member = purses().await;
    let calls = ["a", "b", "c"].map(|it| member.call(it, &Act::Add(1)));
    assert!(!member.serve_load().await);
    let (id, _) = member.commit().await;
    member.accept(id, 3);

    for _ in 0..15 {
        let [] = member.requests().await;
    }
    assert!(calls.iter().all(JoinHandle::is_finished));
    assert!(!sharding::is_running(&member.driver.supervisor(), &purse_id("a")));
}

#[tokio::test(start_paused = true)]
async fn load_of_an_available_kind_waits_for_replication() {
    let mut member = Member::new(Ungated::kind(())).await;
    let _call = member.call("a", &Act::Add(1));
    assert!(member.serve_load().await);
}

#[tokio::test(start_paused = true)]
async fn gate_of_the_relay_waits_for_the_write_of_its_run() {
    let mut member = purses().await;
    let _send = member.call("a", &crate::bank::notify("a", Act::Add(1)));
    member.serve_load().await;
    let (first, _) = member.commit().await;
    let _add = member.call("a", &Act::Add(1));
    let [] = member.requests().await;

    member.accept(first, 1);
    let (second, write) = member.commit().await;
    let RowChange::Write { tag, .. } = write[0].change else { panic!("{write:?}") };

    member.accept(second, 1);
    let (_, gate) = member.commit().await;
    assert_eq!((&gate[0].change, gate[0].expected), (&RowChange::Confirm, Expected::Tag(tag)));
}

#[tokio::test(start_paused = true)]
async fn write_is_repeated_only_if_it_has_certainly_failed() {
    let lost = MembershipError::Ambiguous { backend: "test", reason: String::new() };
    for unknown in [lost, MembershipError::SessionEnded] {
        let mut member = purses().await;
        let call = member.call("a", &Act::Charge(SECOND));
        member.serve_load().await;

        let refused = MembershipError::Unavailable { backend: "test", reason: String::new() };
        for error in [refused, unknown] {
            let (id, _) = member.commit().await;
            member.driver.route(id, Answer::Failed(error));
        }

        let [] = member.requests().await;
        assert!(call.await.unwrap()["unknown"].is_string());
        assert!(!sharding::is_running(&member.driver.supervisor(), &purse_id("a")));
    }
}

#[tokio::test(start_paused = true)]
async fn small_write_does_not_wait_for_large_ones() {
    let mut member = purses().await;
    let _large = ["a", "b"].map(|name| member.call(name, &Act::Grow(600_000)));
    member.serve_load().await;
    let (_unanswered, large) = member.commit().await;
    assert_eq!(large.len(), 1);

    let small = member.call("c", &Act::Add(1));
    member.serve_load().await;
    let (id, batch) = member.commit().await;
    assert_eq!(batch[0].id, purse_id("c"));

    member.accept(id, 1);
    let [] = member.requests().await;
    assert!(small.is_finished());
}

#[tokio::test(start_paused = true)]
async fn locked_row_is_retried_alone_and_then_refused() {
    let mut member = purses().await;
    let [locked, free] = ["a", "b"].map(|name| member.call(name, &Act::Add(1)));
    member.serve_load().await;

    let mut attempts = Vec::new();
    let outcome = |commit: &RowCommit| {
        if commit.id == purse_id("a") { CommitOutcome::Locked } else { CommitOutcome::Applied }
    };
    // Each attempt takes 200 ms.
    for _ in 0..16 {
        let (id, batch) = member.commit().await;
        attempts.extend(batch.iter().map(|commit| commit.id.clone()));
        member
            .driver
            .route(id, Answer::Rows(RowResponse::Tried(batch.iter().map(outcome).collect())));
    }
    assert!(free.is_finished());
    assert_eq!(attempts.iter().filter(|id| **id == purse_id("b")).count(), 1);

    let [] = member.requests().await;
    let reply = locked.await.unwrap().to_string();
    assert!(reply.contains("has locked the entity's row") && !reply.contains("unknown"), "{reply}");
}

#[tokio::test(start_paused = true)]
async fn batch_shrinks_after_a_timeout_and_grows_again() {
    let mut member = purses().await;
    let _calls: Vec<_> = (0..16).map(|name| member.call(&name.to_string(), &Act::Add(1))).collect();
    member.serve_load().await;

    let (id, batch) = member.commit().await;
    let mut sizes = vec![batch.len()];
    member.now = member.now + SECOND * 2;
    let error = MembershipError::Unavailable { backend: "test", reason: String::new() };
    member.driver.route(id, Answer::Failed(error));

    for _ in 0..3 {
        let (id, batch) = member.commit().await;
        sizes.push(batch.len());
        member.accept(id, batch.len());
    }
    assert_eq!(sizes, [16, 2, 4, 8]);
}

#[tokio::test(start_paused = true)]
async fn failed_scan_continues_at_its_page_after_a_pause() {
    let mut member = purses().await;
    let (id, _) = member.scans.pop().unwrap();
    let status = RowStatus { due: Some(WallTime::default()), ..RowStatus::default() };
    let head = RowHead { id: purse_id("a"), tag: Tag(7), status };
    member.driver.route(id, Answer::Rows(RowResponse::Due(vec![vec![head; 256], Vec::new()])));
    member.serve_load().await;

    let (id, _) = member.scans.pop().unwrap();
    let error = MembershipError::Unavailable { backend: "test", reason: String::new() };
    member.driver.route(id, Answer::Failed(error));
    let [] = member.requests().await;
    assert!(member.scans.is_empty());

    member.now = member.now + SECOND;
    let [] = member.requests().await;
    let Some((_, RowRequest::Due(queries))) = member.scans.pop() else { panic!("no scan") };
    assert_eq!(queries[0].after, Some((WallTime::default(), purse_id("a"))));
}

#[tokio::test(start_paused = true)]
async fn stuck_run_makes_its_shard_unhealthy() {
    let mut member = purses().await;
    let _call = member.call("a", &Act::Add(1));
    member.serve_load().await;
    let (id, _) = member.commit().await;
    member.driver.route(id, Answer::Rows(RowResponse::Tried(vec![CommitOutcome::Rejected])));

    // The test does not yield, so the run cannot exit.
    let mut inputs = (0..5).flat_map(|it| member.runner.take_inputs(member.now + MINUTE * it));
    assert!(inputs.any(|it| matches!(it, Input::ChildHealth { unhealthy: Some(_), .. })));
}
