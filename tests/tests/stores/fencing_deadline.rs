//! Tests strict children that block their thread past the fencing deadline (R16). By
//! default, the process aborts. With `never_abort`, the child is reported as stuck and its
//! member starts no second instance.

use std::{
    os::unix::process::ExitStatusExt,
    process::ExitStatus,
    sync::{Arc, Mutex, mpsc},
    time::Duration,
};

use pogo::{
    ChildContext, ChildId, Exclusivity, FencingToken, Listing, Status, StopReason, Supervisor,
    cluster::MemberName,
    monitor::{Event, Health},
};
use rustix::{
    process::Signal,
    time::{ClockId, clock_gettime},
};

use crate::{
    each_store::{Store, StoreServer, on_each_store, short_ttl},
    members::{TTL, WITHIN},
    proxy::Route,
    strict::{Process, token},
    supervisors::{
        KIND, Ledger, SCOPE, listen, next, owned_by, shows, spec, started, wait_for_members,
        with_kind,
    },
    wait::{eventually, throughout},
};

const NAMES: [&str; 2] = ["ash", "birch"];

/// Two members: `ash`, a subprocess with a blocking child and a private route, and `birch`, which
/// runs in the test process.
struct Pair {
    ash: Process,
    route: Route,
    birch: Supervisor,
    child: ChildId,
    token: u64,
    ledger: Ledger,
}

impl Pair {
    async fn over(store: Store, server: &dyn StoreServer, cluster: &str) -> Self {
        let [child] = owned_by("ash", &NAMES);
        let route = server.route().await;
        // `birch` watches the lifeline of `ash`, which must prove nothing before the abort (R53).
        let url = store.url_with_calls(&route.endpoints(), cluster, &short_ttl());
        let ash = Process::start("blocking_member", &[&url, "ash", child.as_str()]);
        let (_, line) = eventually("its child runs", WITHIN, || async {
            ash.last("runs with token").ok_or_else(|| ash.since(None))
        })
        .await;
        let ledger = Ledger::default();
        let url = store.url_with_calls(&server.endpoints(), cluster, &short_ttl());
        let birch = with_kind(Supervisor::builder(SCOPE).backend(url).name("birch"), &ledger);
        let birch = started(birch.exclusivity(Exclusivity::Strict)).await;
        let runs = |status: &Status| *status == Status::Running;
        shows(&birch, &child, "the child runs on ash", |it| runs(&it.status)).await;
        Self { ash, route, birch, child, token: token(&line), ledger }
    }

    /// Asserts that the `ash` process aborts itself.
    async fn ends_itself(&mut self) {
        let end = until_ended(&mut self.ash).await;
        assert_eq!(end.signal(), Some(Signal::ABORT.as_raw()), "{end}");
    }

    /// Asserts that `birch` starts the child with a higher token, after its last action on `ash`.
    async fn is_taken_over(&self) {
        let run = eventually("the child runs on birch", WITHIN, || async {
            self.ledger.of(&self.child).pop().ok_or("it does not")
        })
        .await;
        assert_eq!(run.member.as_str(), "birch");
        let new = run.token.expect("a token").get();
        assert!(new > self.token, "token {new} should exceed {}", self.token);
        // A delay between the two clock readings can only make `began` earlier.
        let began = monotonic().saturating_sub(run.began.elapsed());
        let acted = last_act(&self.ash);
        assert!(acted < began, "ash acted at {acted:?}, but birch took over at {began:?}");
    }
}

async fn until_ended(process: &mut Process) -> ExitStatus {
    let process = Mutex::new(process);
    eventually("the process ends", WITHIN, || async {
        let mut process = process.lock().expect("no panic under this lock");
        process.end().ok_or_else(|| process.last("acts"))
    })
    .await
}

/// Reads the host's monotonic clock, which is comparable across processes.
pub(crate) fn monotonic() -> Duration {
    let now = clock_gettime(ClockId::Monotonic);
    let [seconds, nanos] =
        [now.tv_sec, now.tv_nsec].map(|it| u64::try_from(it).expect("negative timestamp"));
    Duration::from_secs(seconds) + Duration::from_nanos(nanos)
}

/// Returns the monotonic time of the child's last action. Uses the maximum because the last line
/// may be truncated.
fn last_act(process: &Process) -> Duration {
    let read = |line: &str| line.strip_prefix("acts at ")?.parse().ok();
    let acts = process.since(None).into_iter().rev().filter_map(|(_, line)| read(&line));
    Duration::from_nanos(acts.max().expect("no action recorded"))
}

async fn isolated_process_aborts_before_its_blocked_child_is_taken_over(store: Store) {
    let server = store.start().await;
    let mut pair = Pair::over(store, &*server, "cut-off").await;
    pair.route.cut_off();
    pair.ends_itself().await;
    pair.is_taken_over().await;
}

async fn process_aborts_if_the_store_is_paused_while_its_child_blocks(store: Store) {
    let server = store.start().await;
    let mut pair = Pair::over(store, &*server, "frozen").await;
    server.pause().await;
    pair.ends_itself().await;
    server.unpause().await;
    pair.is_taken_over().await;
}

/// The deadline must still be enforced for a child that is already marked as stuck.
async fn process_aborts_if_its_child_was_stuck_before_the_deadline(store: Store) {
    let server = store.start().await;
    let mut pair = Pair::over(store, &*server, "stuck").await;
    let other = spec(&pair.child).restart(pogo::Restart::Transient);
    pair.birch.replace_child(other).await.expect("replace_child failed");
    let stuck = |status: &Status| *status == Status::Stuck;
    shows(&pair.birch, &pair.child, "the child is stuck", |it| stuck(&it.status)).await;
    let alive = Mutex::new(&mut pair.ash);
    throughout("the process lives while its lease is renewed", TTL + TTL / 2, || {
        alive.lock().expect("no panic under this lock").end().map_or(Ok(()), Err)
    })
    .await;
    assert!(pair.ledger.of(&pair.child).is_empty(), "no second instance should start");
    pair.route.cut_off();
    pair.ends_itself().await;
    pair.is_taken_over().await;
}

/// The deadline must still be enforced after the supervisor has shut down.
async fn process_aborts_if_its_child_still_blocks_after_shutdown(store: Store) {
    let server = store.start().await;
    let mut pair = Pair::over(store, &*server, "shut-down").await;
    pair.ash.signal(Signal::TERM);
    eventually("ash is shut down", WITHIN, || async {
        pair.ash.last("is shut down").ok_or_else(|| pair.ash.since(None))
    })
    .await;
    pair.ends_itself().await;
    pair.is_taken_over().await;
}

/// Returns a builder whose strict child blocks its thread until the returned sender is dropped.
fn blocking(builder: pogo::Builder, ledger: &Ledger) -> (pogo::Builder, mpsc::Sender<()>) {
    let (let_go, held) = mpsc::channel::<()>();
    let held = Arc::new(Mutex::new(held));
    let ledger = ledger.clone();
    let builder = builder.exclusivity(Exclusivity::Strict).never_abort();
    let builder = builder.kind_fn(KIND, move |(): (), cx: ChildContext| {
        let held = Arc::clone(&held);
        let ledger = ledger.clone();
        async move {
            let span = ledger.open(&cx, 0);
            cx.ready();
            let gone = held.lock().expect("no panic under this lock").recv();
            gone.expect_err("the sender should only be dropped");
            span.record_stop(cx.stopping().await);
            Ok(())
        }
    });
    (builder, let_go)
}

/// Disconnects a member from the store. Asserts that it reports the outage, asks its child to stop,
/// and lists the child as stuck.
async fn is_stuck_once_cut_off(store: Store, ash: &Supervisor, route: &Route, child: &ChildId) {
    let mut events = listen(ash).await;
    route.cut_off();
    let mut is_away = false;
    let mut stop_reason = None;
    let stuck = loop {
        match next(&mut events, "its child is stuck", |event| Some(event.clone())).await {
            Event::Health { health } => is_away = health != Health::Healthy,
            Event::RunStopping { id, reason, .. } if id == *child => stop_reason = Some(reason),
            Event::Child(info) if info.status == Status::Stuck => break info,
            _ => {}
        }
    };

    // The request timeout of PostgreSQL does not shrink with the lease, and exceeds this one.
    if store == Store::Postgres && !is_away {
        is_away = next(&mut events, "the health changes", |event| match event {
            Event::Health { health } => Some(*health != Health::Healthy),
            _ => None,
        })
        .await;
    }

    assert!(is_away, "the store outage should be reported");
    assert_eq!(stop_reason, Some(StopReason::OwnershipLost));
    assert_eq!(ash.lookup(child).await.expect("lookup failed"), Some(stuck.clone()));
    let listed = ash.which_children(Listing::Local).await.expect("which_children failed");
    assert_eq!(listed, [stuck]);
}

async fn blocked_child_is_stuck_after_its_deadline_and_is_not_duplicated_on_its_member(
    store: Store,
) {
    let server = store.start().await;
    let cluster = "goes-on";
    let [child] = owned_by("ash", &NAMES);
    let route = server.route().await;
    let here = Ledger::default();
    let (builder, let_go) = blocking(store.builder(&route.endpoints(), cluster, "ash"), &here);
    let ash = started(builder).await;
    ash.start_child(spec(&child)).await.expect("start_child failed");
    let first =
        shows(&ash, &child, "the child runs", |it| it.status == Status::Running).await.token;
    let there = Ledger::default();
    let birch = with_kind(store.builder(&server.endpoints(), cluster, "birch"), &there);
    let birch = started(birch.exclusivity(Exclusivity::Strict)).await;
    wait_for_members(&[&ash, &birch]).await;

    is_stuck_once_cut_off(store, &ash, &route, &child).await;

    // After the lease expires, `birch` acquires the claim.
    let is_there = |status: &Status, member: Option<&MemberName>| {
        *status == Status::Running && member.is_some_and(|name| name.as_str() == "birch")
    };
    let second = shows(&birch, &child, "the child runs on birch", |it| {
        is_there(&it.status, it.member.as_ref())
    });
    let second = second.await.token;
    assert!(second > first, "token {second:?} should exceed {first:?}");
    route.reconnect();
    wait_for_members(&[&ash, &birch]).await;
    let explained = || async {
        let explained =
            birch.explain(&child).await.expect("explain failed").expect("child should be listed");
        let phase = explained.reports.iter().find(|(name, _)| name.as_str() == "ash");
        phase.map(|(_, phase)| phase.clone()).ok_or(explained)
    };
    let phase = eventually("birch sees the stuck instance", WITHIN, explained).await;
    assert!(phase.contains("tuck"), "{phase}");

    // After `birch` leaves, the stuck instance prevents a new start on `ash`.
    birch.shutdown().await;
    eventually("ash is alone", WITHIN, || async {
        let members = ash.members().await.expect("members failed");
        if members.len() == 1 { Ok(()) } else { Err(members) }
    })
    .await;
    throughout("no second instance starts", TTL, || {
        let runs = here.of(&child);
        if runs.len() == 1 { Ok(()) } else { Err(runs) }
    })
    .await;
    assert_eq!(
        ash.lookup(&child).await.expect("lookup failed").map(|it| it.status),
        Some(Status::Stuck)
    );
    drop(let_go);
    let third =
        shows(&ash, &child, "the child runs again", |it| it.status == Status::Running).await.token;
    assert!(third > second, "token {third:?} should exceed {second:?}");
    here.assert_no_overlap_where(|id| *id == child);
    let tokens: Vec<Option<FencingToken>> = here.of(&child).iter().map(|run| run.token).collect();
    assert_eq!(tokens, [first, third]);
}

on_each_store! {
    etcd: default, redis: soak, postgres: soak;
    isolated_process_aborts_before_its_blocked_child_is_taken_over,
    process_aborts_if_the_store_is_paused_while_its_child_blocks,
    process_aborts_if_its_child_was_stuck_before_the_deadline,
    process_aborts_if_its_child_still_blocks_after_shutdown,
    blocked_child_is_stuck_after_its_deadline_and_is_not_duplicated_on_its_member,
}
