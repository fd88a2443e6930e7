//! Streams of a read's results.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use pogo_core::node::Status;
use pogo_entity::{Cause, Context, EntityError, Never, Watch};
use pogo_runtime::ChildKinds;
use pogo_sim::{
    kit::SimCluster,
    plan::{BackendKind, Op, StoreOp},
};
use pogo_test_support::by_tier;
use serde::{Deserialize, Serialize};

use crate::{
    fixture::{MINUTE, SECOND},
    homes, pogo,
};

const MOMENT: Duration = Duration::from_millis(200);

/// Returns a time that outlasts every lease, call and backoff many times.
fn long_outage() -> Duration {
    MINUTE * by_tier(5, 120)
}

#[derive(Default, Serialize, Deserialize)]
struct Room {
    last: u32,
    visits: u32,
}

#[pogo::entity(kind = "room", shared = Arc<AtomicU32>)]
impl Room {
    const IDLE_TIMEOUT: Duration = SECOND;

    fn post(&mut self, message: u32) {
        self.last = message;
    }

    fn visit(&mut self) {
        self.visits += 1;
    }

    fn close(&mut self, cx: &mut Context<Self>) {
        self.last = 0;
        cx.delete();
    }

    fn last(&self, cx: &Context<Self>) -> u32 {
        cx.shared().fetch_add(1, Relaxed);
        self.last
    }

    fn multiples(&self) -> HashMap<u32, u32> {
        (0..20).map(|it| (it, it * self.last)).collect()
    }

    async fn watch_itself(&mut self, cx: &Context<Self>) -> Option<Cause> {
        self.visit();
        let own = Self::named(cx.supervisor(), cx.name()).unwrap();
        own.last().watch().next().await?.err()?.cause()
    }
}

/// Everything that a stream has returned, followed by `None` if it has ended.
type Seen<T = u32> = Arc<Mutex<Vec<Option<Result<T, EntityError>>>>>;

struct Chat {
    sim: SimCluster,
    reads: Arc<AtomicU32>,
}

impl Chat {
    fn new(backend: BackendKind, members: usize) -> Self {
        let reads = Arc::<AtomicU32>::default();
        let shared = Arc::clone(&reads);
        let kinds = move || ChildKinds::default().kind(Room::kind(Arc::clone(&shared)));
        Self { sim: homes::cluster(backend, members, kinds), reads }
    }

    fn room(&self, via: &str) -> RoomRef {
        Room::named(&self.sim.supervisor(via).unwrap(), "a").unwrap()
    }

    fn post(&mut self, via: &str, message: u32) {
        self.sim.block_on(self.room(via).post(message)).unwrap().unwrap();
        self.run_for(MOMENT);
    }

    fn run_for(&mut self, time: Duration) {
        self.sim.run_for(time).unwrap();
    }

    fn record<T: pogo_entity::Json>(&self, mut watch: Watch<T, Never>) -> Seen<T> {
        let seen = Seen::default();
        let shared = Arc::clone(&seen);
        drop(self.sim.spawn(async move {
            while let Some(result) = watch.next().await {
                shared.lock().unwrap().push(Some(result));
            }
            shared.lock().unwrap().push(None);
        }));
        seen
    }

    fn holder(&self) -> String {
        self.sim.holders("room/a").unwrap().remove(0).to_string()
    }

    fn status(&mut self) -> Option<Status> {
        let member = self.sim.supervisor("m0").unwrap();
        homes::lookup(&mut self.sim, member, &"room/a".parse().unwrap()).map(|it| it.status)
    }
}

fn values<T: Clone>(seen: &Seen<T>) -> Vec<Result<T, EntityError>> {
    seen.lock().unwrap().iter().flatten().cloned().collect()
}

#[test]
fn stream_follows_an_entity_from_its_creation_through_its_deletion() {
    let mut chat = Chat::new(BackendKind::Store, 3);
    let seen = chat.record(chat.room("m1").last().watch());
    chat.run_for(MINUTE + SECOND);
    assert_eq!(chat.status(), None);
    for message in [1, 1, 2] {
        chat.post("m0", message);
    }
    chat.sim.block_on(chat.room("m0").close()).unwrap().unwrap();
    chat.run_for(MINUTE * 3);
    assert_eq!(chat.status(), None);
    chat.post("m0", 3);
    let missing = || Err(EntityError::Missing);
    assert_eq!(values(&seen), [missing(), Ok(1), Ok(2), missing(), Ok(3)]);
}

#[test]
fn unrelated_change_and_the_order_of_a_map_give_no_item() {
    let mut chat = Chat::new(BackendKind::Store, 3);
    chat.post("m0", 1);
    let seen = chat.record(chat.room("m1").multiples().watch());
    for _ in 0..3 {
        chat.sim.block_on(chat.room("m0").visit()).unwrap().unwrap();
        chat.run_for(MOMENT);
    }
    assert_eq!(values(&seen).len(), 1);
}

#[test]
fn slow_reader_skips_to_the_latest_value_and_a_new_one_starts_there() {
    let mut chat = Chat::new(BackendKind::Store, 3);
    chat.post("m0", 1);
    let room = chat.room("m1");
    let mut slow = room.last().watch();
    let (first, slow) = chat.sim.block_on(async move { (slow.next().await, slow) }).unwrap();
    assert_eq!(first, Some(Ok(1)));
    for message in 2..10 {
        let room = room.clone();
        // The member's shared result is still the previous message.
        let own_write = async move {
            room.post(message).await.unwrap();
            room.last().watch().next().await
        };
        assert_eq!(chat.sim.block_on(own_write).unwrap(), Some(Ok(message)));
    }
    let seen = chat.record(slow);
    chat.run_for(MOMENT);
    assert_eq!(values(&seen), [Ok(9)]);
}

#[test]
fn refused_write_is_never_seen() {
    let mut chat = Chat::new(BackendKind::Store, 3);
    chat.post("m0", 1);
    let holder = chat.holder();
    let seen = chat.record(chat.room(&holder).last().watch());
    chat.run_for(MOMENT);
    let deny = |is_denied| Op::Store(StoreOp::Denied(holder.parse().unwrap(), is_denied));
    chat.sim.happen(deny(true)).unwrap();
    chat.sim.block_on(chat.room(&holder).post(2).within(MOMENT)).unwrap().unwrap_err();
    chat.sim.happen(deny(false)).unwrap();
    chat.post(&holder, 3);
    chat.run_for(SECOND * 2);
    assert_eq!(values(&seen), [Ok(1), Ok(3)]);
}

#[test]
fn paused_entity_gives_one_error_and_its_value_after_the_resume() {
    let mut chat = Chat::new(BackendKind::Store, 3);
    chat.post("m0", 1);
    let seen = chat.record(chat.room("m1").last().watch());
    chat.run_for(MOMENT);
    let member = chat.sim.supervisor("m0").unwrap();
    let pause = async move { member.pause_child(&"room/a".parse().unwrap()).await };
    chat.sim.block_on(pause).unwrap().unwrap();
    chat.run_for(MINUTE);
    let late = chat.record(chat.room("m2").last().watch());
    chat.run_for(MINUTE);
    assert_eq!(chat.status(), Some(Status::Paused));

    let member = chat.sim.supervisor("m0").unwrap();
    let resume = async move { member.resume_child(&"room/a".parse().unwrap()).await };
    chat.sim.block_on(resume).unwrap().unwrap();
    chat.run_for(SECOND * 3);
    chat.post("m0", 2);
    let causes = |seen: &Seen| -> Vec<_> {
        values(seen).into_iter().map(|it| it.map_err(|error| error.cause())).collect()
    };
    let paused = Err(Some(Cause::Paused));
    assert_eq!(causes(&seen), [Ok(1), paused, Ok(1), Ok(2)]);
    assert_eq!(causes(&late), [paused, Ok(1), Ok(2)]);
}

#[test]
fn full_store_shows_old_and_new_streams_only_the_stored_value() {
    let mut chat = Chat::new(BackendKind::Store, 3);
    chat.post("m0", 1);
    let early = chat.record(chat.room("m1").last().watch());
    chat.run_for(MOMENT);
    chat.sim.happen(Op::Store(StoreOp::Full(true))).unwrap();
    let late = chat.record(chat.room("m2").last().watch());
    chat.run_for(SECOND);
    // The simulated store does not say whether it has applied the write, so that is retried until the store has space.
    let error = chat.sim.block_on(chat.room("m0").post(2)).unwrap().unwrap_err();
    assert!(matches!(error, EntityError::Unknown { .. }), "{error}");
    chat.run_for(MINUTE * 2);
    assert_eq!([&early, &late].map(values), [[Ok(1)], [Ok(1)]]);

    chat.sim.happen(Op::Store(StoreOp::Full(false))).unwrap();
    chat.run_for(MINUTE);
    let stored = chat.sim.block_on(chat.room("m0").last()).unwrap().unwrap();
    chat.post("m0", 3);
    let expected: Vec<_> = (1..=stored).chain([3]).map(Ok).collect();
    assert_eq!([&early, &late].map(values), [expected.clone(), expected]);
}

#[test]
fn stream_of_an_idle_entity_waits_until_a_full_store_lets_it_wake() {
    let mut chat = Chat::new(BackendKind::Store, 3);
    chat.post("m0", 1);
    chat.run_for(SECOND * 10);
    assert_eq!(chat.status(), Some(Status::Idle));
    chat.sim.happen(Op::Store(StoreOp::Full(true))).unwrap();
    let seen = chat.record(chat.room("m1").last().watch());
    chat.run_for(MINUTE);
    assert_eq!(*seen.lock().unwrap(), []);
    chat.sim.happen(Op::Store(StoreOp::Full(false))).unwrap();
    chat.run_for(SECOND * 15);
    assert_eq!(values(&seen), [Ok(1)]);
}

#[test]
fn stream_waits_silently_through_a_long_outage_of_the_store() {
    let mut chat = Chat::new(BackendKind::Store, 3);
    chat.post("m0", 1);
    let early = chat.record(chat.room("m1").last().watch());
    chat.run_for(MOMENT);
    chat.sim.happen(Op::Store(StoreOp::Outage(true))).unwrap();
    chat.run_for(MINUTE);
    let late = chat.record(chat.room("m2").last().watch());
    chat.run_for(long_outage());
    assert_eq!(*early.lock().unwrap(), [Some(Ok(1))]);
    assert_eq!(*late.lock().unwrap(), []);

    chat.sim.happen(Op::Store(StoreOp::Outage(false))).unwrap();
    chat.run_for(MINUTE);
    chat.post("m0", 2);
    assert_eq!([&early, &late].map(values), [[Ok(1), Ok(2)], [Ok(1), Ok(2)]]);
}

#[test]
fn isolated_stream_catches_up_after_a_long_partition() {
    let mut chat = Chat::new(BackendKind::Hub, 3);
    chat.post("m0", 1);
    let holder = chat.holder();
    let others: Vec<_> = ["m0", "m1", "m2"].into_iter().filter(|it| *it != holder).collect();
    let seen = chat.record(chat.room(&holder).last().watch());
    chat.run_for(MOMENT);
    chat.sim.cut(&[&[&holder], &others]).unwrap();
    chat.run_for(MINUTE);
    chat.post(others[0], 2);
    chat.run_for(long_outage());
    assert_eq!(*seen.lock().unwrap(), [Some(Ok(1))]);
    chat.sim.heal();
    chat.run_for(MINUTE);
    assert_eq!(values(&seen), [Ok(1), Ok(2)]);
}

#[test]
fn watched_entity_stays_in_memory_and_runs_no_handler_until_it_changes() {
    let mut chat = Chat::new(BackendKind::Store, 3);
    chat.post("m0", 1);
    let mut watch = chat.room("m1").last().watch();
    let watch = chat.sim.block_on(async move { watch.next().await.map(|_| watch) }).unwrap();
    chat.run_for(MOMENT);
    let reads = chat.reads.load(Relaxed);
    for _ in 0..20 {
        chat.run_for(SECOND * 3);
        assert_eq!(chat.status(), Some(Status::Running));
    }
    assert_eq!(chat.reads.load(Relaxed), reads);
    drop(watch);
    chat.run_for(MINUTE);
    assert_eq!(chat.status(), Some(Status::Idle));
}

#[test]
fn watch_delays_no_drain_and_ends_with_its_member() {
    let mut chat = Chat::new(BackendKind::Store, 3);
    chat.post("m0", 1);
    let holder = chat.holder();
    let other = if holder == "m0" { "m1" } else { "m0" };
    let [local, remote] = [&*holder, other].map(|it| chat.record(chat.room(it).last().watch()));
    chat.run_for(MOMENT);
    chat.sim.drain(&holder, MINUTE).unwrap();
    chat.run_for(SECOND);
    assert_ne!(chat.holder(), holder);
    assert_eq!(*local.lock().unwrap(), [Some(Ok(1)), None]);
    chat.post(other, 2);
    assert_eq!(values(&remote), [Ok(1), Ok(2)]);
}

#[test]
fn watch_ends_without_an_error_while_the_last_member_leaves() {
    let mut chat = Chat::new(BackendKind::Store, 1);
    chat.post("m0", 1);
    let seen = chat.record(chat.room("m0").last().watch());
    chat.run_for(MOMENT);
    // The member outlives its entity, because its last requests to the store are slow.
    chat.sim.happen(Op::Store(StoreOp::Slow(200))).unwrap();
    let member = chat.sim.supervisor("m0").unwrap();
    chat.sim.block_on(async move { member.shutdown().await }).unwrap();
    chat.run_for(SECOND);
    assert_eq!(*seen.lock().unwrap(), [Some(Ok(1)), None]);
}

#[test]
fn handler_cannot_watch_its_own_entity() {
    let mut chat = Chat::new(BackendKind::Store, 3);
    let cause = chat.sim.block_on(chat.room("m0").watch_itself()).unwrap();
    assert_eq!(cause, Ok(Some(Cause::InvalidRequest)));
}

#[test]
fn thousand_watchers_follow_a_room_through_a_rolling_restart_and_a_kill() {
    for backend in [BackendKind::Store, BackendKind::Hub] {
        let mut chat = Chat::new(backend, 5);
        chat.post("m0", 0);
        // The watchers are on the two members that run the room last.
        let mut restarted = Vec::new();
        for _ in 0..3 {
            restarted.push(chat.holder());
            chat.sim.drain(restarted.last().unwrap(), MINUTE).unwrap();
            chat.run_for(SECOND * 2);
            chat.post(chat.sim.members()[0].as_str(), 0);
        }
        let web: Vec<_> = chat.sim.members().iter().map(ToString::to_string).collect();
        let watchers: Vec<_> =
            (0..1_000).map(|it| chat.record(chat.room(&web[it % 2]).last().watch())).collect();
        for member in &restarted {
            chat.sim.boot(member).unwrap();
        }
        chat.run_for(SECOND * 10);
        let reads = chat.reads.load(Relaxed);

        let writer = chat.room(&web[0]);
        let writing = chat.sim.spawn(async move {
            let mut pace = tokio::time::interval(MOMENT * 2);
            for message in 1..=100 {
                pace.tick().await;
                writer.post(message).await.unwrap();
            }
        });
        for member in &restarted {
            chat.sim.drain(member, MINUTE).unwrap();
            chat.run_for(SECOND * 3);
            chat.sim.boot(member).unwrap();
            chat.run_for(SECOND * 5);
        }
        assert_eq!(chat.holder(), restarted[0]);
        chat.sim.crash(&restarted[0]).unwrap();
        chat.run_for(MINUTE);

        chat.sim.finished(writing).unwrap();
        for seen in &watchers {
            let seen: Vec<_> = values(seen).into_iter().map(Result::unwrap).collect();
            assert!(seen.is_sorted_by(|a, b| a < b) && seen.len() > 50, "{seen:?}");
            assert_eq!(seen.last(), Some(&100));
        }
        // Each member reads once for all its watchers.
        assert!(chat.reads.load(Relaxed) - reads < 2 * 150);
    }
}

homes::also_in_rows!(
    stream_follows_an_entity_from_its_creation_through_its_deletion,
    unrelated_change_and_the_order_of_a_map_give_no_item,
    slow_reader_skips_to_the_latest_value_and_a_new_one_starts_there,
    refused_write_is_never_seen,
    stream_waits_silently_through_a_long_outage_of_the_store,
    isolated_stream_catches_up_after_a_long_partition,
    watched_entity_stays_in_memory_and_runs_no_handler_until_it_changes,
    watch_delays_no_drain_and_ends_with_its_member,
    watch_ends_without_an_error_while_the_last_member_leaves,
    handler_cannot_watch_its_own_entity,
);
