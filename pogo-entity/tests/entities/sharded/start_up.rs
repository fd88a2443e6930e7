//! Real members on `memory://`: the home of a kind, and the requests that would contradict it.

use std::{fmt::Display, sync::Arc};

use futures_util::{FutureExt, StreamExt};
use pogo_core::{
    shard,
    spec::{Args, ChildSpec, Exclusivity},
};
use pogo_entity::{Entity, EntityError, EntityKind, Handlers, Scan};
use pogo_runtime::{ApplyOptions, Builder, ChildContext, Exit, MemoryOnly, Supervisor};
use pogo_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use super::Timer;
use crate::{fixture::MINUTE, pogo};

/// A release of the same kind without `sharded`.
#[derive(Default, Serialize, Deserialize)]
struct PlainTimer(u32);

#[pogo::entity(kind = "timer")]
impl PlainTimer {
    fn add(&mut self) -> u32 {
        self.0 += 1;
        self.0
    }
}

fn builder(scope: &str, name: &str) -> Builder<MemoryOnly> {
    Supervisor::builder(scope).backend(format!("memory://sharded-{scope}")).name(name)
}

fn sharded(scope: &str, name: &str) -> Builder<MemoryOnly> {
    builder(scope, name).kind(Timer::kind(Arc::default()))
}

async fn add(member: &Supervisor<MemoryOnly>, name: impl Display) -> u32 {
    Timer::named(member, name).unwrap().add().within(MINUTE).await.unwrap()
}

#[track_caller]
fn assert_refused<T>(result: Result<T, impl Display>, reason: &str) {
    let error = result.err().expect("it is refused").to_string();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn hash_of_a_name_is_frozen() {
    let indexes = ["0", "ada", "a/b", "é"].map(|it| shard::index_of(it, 256.try_into().unwrap()));
    assert_eq!(indexes, [85, 47, 4, 179]);
}

#[tokio::test]
async fn entities_outlive_their_member_and_only_their_shards_are_children() {
    let first = sharded("calls", "a").start().await.unwrap();
    let client = builder("calls", "client").client().start().await.unwrap();
    let missing = Timer::named(&client, "missing").unwrap().count().within(MINUTE).await;
    assert_eq!(missing, Err(EntityError::Missing));
    for name in 0..300 {
        assert_eq!(add(&client, name).await, 1);
    }

    let second = sharded("calls", "b").start().await.unwrap();
    first.leave().await;
    assert_eq!(add(&second, 7).await, 2);

    let counts = Scan::<Timer>::new(&client).map(|it| it.unwrap().1.0).collect::<Vec<_>>().await;
    assert_eq!((counts.len(), counts.iter().sum()), (300, 301));
    assert_eq!(second.children_page("", None, 100).await.unwrap().len(), 8);
}

#[tokio::test]
async fn kind_with_children_or_an_unsharded_member_is_not_sharded() {
    let plain = builder("children", "a").kind(PlainTimer::kind()).start().await.unwrap();
    assert_refused(
        sharded("children", "b").start().await,
        "the member a runs it without `sharded`",
    );

    // A caller follows the members, whatever its own code says.
    let caller = builder("children", "c").start().await.unwrap();
    assert_eq!(add(&caller, 1).await, 1);

    plain.shutdown().await;
    assert_refused(sharded("children", "d").start().await, "has entities that are children");
}

#[tokio::test]
async fn code_without_the_option_calls_the_rows_and_cannot_run_the_kind() {
    let member = sharded("rows", "a").start().await.unwrap();
    add(&member, 1).await;

    let caller = builder("rows", "b").start().await.unwrap();
    assert_eq!(PlainTimer::named(&caller, 1).unwrap().add().within(MINUTE).await, Ok(2));
    assert_refused(builder("rows", "c").kind(PlainTimer::kind()).start().await, "add `sharded`");
}

#[tokio::test]
async fn refused_member_runs_no_job_and_creates_no_initial_child() {
    async fn job((): (), cx: ChildContext) -> Exit {
        cx.stopping().await;
        Ok(())
    }
    let spec = |id: &str| {
        ChildSpec::of_kind(id.parse().unwrap(), "job".parse().unwrap(), Args::new(&()).unwrap())
    };
    let healthy = sharded("slow", "a").kind_fn("job", job).start().await.unwrap();
    add(&healthy, 1).await;

    // The first poll launches the driver. The checks then take for as long as the test does not poll.
    let refused = builder("slow", "b").kind(PlainTimer::kind()).kind_fn("job", job);
    let mut start = Box::pin(refused.children([spec("initial")]).start());
    let early = start.as_mut().now_or_never();

    let witness = builder("slow", "c").start().await.unwrap();
    witness.ready().await.unwrap();
    for spec in (0..20).map(|index| spec(&format!("job/{index}"))) {
        witness.start_child(spec.clone()).await.unwrap();
        let running = witness.wait_running(&spec.id, MINUTE).await.unwrap();
        assert_eq!(running.member.unwrap().as_str(), "a");
    }

    let result = if let Some(result) = early { result } else { start.await };
    assert_refused(result, "add `sharded`");
    assert_eq!(witness.lookup(&"initial".parse().unwrap()).await.unwrap(), None);
}

#[tokio::test]
async fn refused_member_records_no_home() {
    let _member = sharded("refused", "a").start().await.unwrap();
    let mixed = builder("refused", "b").kind(PlainTimer::kind()).kind(Configured::<0>::kind(()));
    assert_refused(mixed.start().await, "add `sharded`");

    builder("refused", "c").kind(Configured::<3>::kind(())).start().await.unwrap();
}

#[tokio::test]
async fn ordinary_child_may_have_an_id_like_that_of_a_shard() {
    let member = sharded("similar", "a").start().await.unwrap();
    let id = shard::shard_id("db", 0).unwrap();
    let spec = ChildSpec::of_kind(id.clone(), "db".parse().unwrap(), Args::new(&()).unwrap());
    member.start_child(spec).await.unwrap();

    assert_eq!(member.specs().await.unwrap().len(), 1);
    member.terminate_child(&id).await.unwrap();
}

#[tokio::test]
async fn requests_that_need_a_spec_or_would_stop_a_shard_name_the_reason() {
    let member = sharded("requests", "a").start().await.unwrap();
    add(&member, 1).await;
    let shard = shard::shard_id("timer", 0).unwrap();
    member.wait_running(&shard, MINUTE).await.unwrap();

    let spec = ChildSpec::new::<EntityKind<Timer>>(1, &()).unwrap();
    assert_refused(member.start_child(spec.clone()).await, "sharded entity");
    assert_refused(member.apply_set("list", 1, vec![spec.clone()]).await, "sharded entity");
    assert_refused(member.terminate_child(&shard).await, "its entities need it");
    assert_refused(member.pause_child(&shard).await, "its entities need it");

    assert_eq!(member.specs().await.unwrap(), []);

    let mut options = ApplyOptions::default();
    options.prune = true;
    let other = ChildSpec::new::<EntityKind<Configured<0>>>(1, &()).unwrap();
    member.apply(vec![other], &options).await.unwrap();
    assert_eq!(add(&member, 1).await, 2);
}

#[tokio::test]
async fn kind_is_retired_only_without_members_and_with_its_number() {
    let member = sharded("retired", "a").start().await.unwrap();
    for name in 0..30 {
        add(&member, name).await;
    }
    let operator = builder("retired", "b").start().await.unwrap();
    operator.ready().await.unwrap();
    let kind = "timer".parse().unwrap();
    assert_refused(operator.retire_kind(&kind, Some(30), drop).await, "the member a runs");

    member.leave().await;
    eventually("the member has left", MINUTE, || async {
        let count = operator.members().await.unwrap().len();
        if count == 1 { Ok(()) } else { Err(count) }
    })
    .await;
    for confirmed in [None, Some(29)] {
        assert_refused(operator.retire_kind(&kind, confirmed, drop).await, "deletes 30 entities");
    }

    operator.retire_kind(&kind, Some(30), drop).await.unwrap();
    assert_refused(operator.retire_kind(&kind, Some(30), drop).await, "no sharded kind");

    let plain = builder("retired", "c").kind(PlainTimer::kind()).start().await.unwrap();
    assert_eq!(PlainTimer::named(&plain, 1).unwrap().add().within(MINUTE).await, Ok(1));
}

#[tokio::test]
async fn no_child_of_a_sharded_kind_is_created_before_its_shards() {
    let spec = |name| ChildSpec::new::<EntityKind<Timer>>(name, &()).unwrap();
    let member = sharded("early", "a").children([spec(1)]).start().await.unwrap();
    assert_refused(member.start_child(spec(2)).await, "sharded entity");

    add(&member, 1).await;
    assert_eq!(member.specs().await.unwrap(), []);
}

#[derive(Default, Serialize, Deserialize)]
struct Configured<const CASE: u8>;

impl<const CASE: u8> Entity for Configured<CASE> {
    const KIND: &str = "configured";
    const SHARDED: bool = CASE < 3;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on
    }

    fn configure(spec: ChildSpec) -> ChildSpec {
        match CASE {
            0 if spec.id.as_str().ends_with("/us") => spec.require("region", "us"),
            0 => spec.require("region", "eu"),
            1 => spec.exclusivity(Exclusivity::Strict),
            _ => spec.colocate("group"),
        }
    }
}

#[tokio::test]
async fn placement_applies_to_the_shards_and_nothing_is_ignored() {
    let placed =
        |name| builder("placed", name).label("region", name).kind(Configured::<0>::kind(()));
    let us = placed("us").start().await.unwrap();
    let eu = placed("eu").start().await.unwrap();
    for index in 0..8 {
        let id = shard::shard_id("configured", index).unwrap();
        eu.wait_running(&id, MINUTE).await.unwrap();
        assert_eq!(eu.lookup(&id).await.unwrap().unwrap().member.unwrap().as_str(), "eu");
    }

    Configured::<0>::named(&us, "eu").unwrap();
    assert_refused(Configured::<0>::named(&us, "us"), "the same for all names");

    let other = || builder("placed", "other");
    assert_refused(other().kind(Configured::<1>::kind(())).start().await, "no exclusivity");
    assert_refused(other().kind(Configured::<2>::kind(())).start().await, "no group");
    assert_refused(other().max_running_entities(3).start().await, "at least 4");
}
