//! Checks that an idle cluster only renews its leases, regardless of the child count.
//!
//! The test uses etcd's own message counters. Members of the other stores also poll their log while they are idle.

use std::time::Duration;

use futures_util::future::join_all;
use pogo::{
    Args, ChildContext, ChildId, ChildSpec, Listing, Status, Supervisor,
    child::Kind,
    cluster::{Batch, MemberStatus},
};
use tokio::time::Instant;

use crate::{
    etcd::{EtcdServer, Messages},
    members::{TTL, WITHIN, process},
    wait::eventually,
};

const MEMBERS: u32 = 3;
const CHILDREN: usize = 2_000;
/// Renewals per sampling window, enough for several from each member.
const RENEWALS_PER_SAMPLE: u64 = 24;
/// Reconciliation interval, short enough for several passes per sampling window.
const SYNC_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for starting 2,000 children in a debug build on a busy machine.
const STARTED_WITHIN: Duration = Duration::from_secs(60);
const IDLE_WITHIN: Duration = Duration::from_secs(60);

async fn cluster(server: &EtcdServer) -> Vec<Supervisor> {
    let start = |number: u32| {
        let store = process(&[server.endpoint()]);
        let idle = |(): (), cx: ChildContext| async move {
            cx.stopping().await;
            Ok(())
        };
        Supervisor::builder("idle")
            .membership(store)
            .name(format!("member-{number}"))
            .kind_fn("idle", idle)
            .sync_interval(SYNC_INTERVAL)
            .start()
    };
    let members: Vec<_> = join_all((0..MEMBERS).map(start)).await;
    members.into_iter().map(|member| member.expect("join failed")).collect()
}

fn specs() -> Vec<ChildSpec> {
    let kind = Kind::new("idle").expect("valid kind");
    let args = Args::new(&()).expect("valid args");
    let id = |number| ChildId::new(format!("idle/{number}")).expect("valid id");
    (0..CHILDREN).map(|it| ChildSpec::of_kind(id(it), kind.clone(), args.clone())).collect()
}

/// Waits until every member sees all members as active and lists `children` running children.
async fn settles(members: &[Supervisor], children: usize) {
    for member in members {
        eventually("every member sees everything", STARTED_WITHIN, || async {
            let seen = member.members().await.expect("members failed");
            let active = seen.iter().filter(|it| it.status == MemberStatus::Active).count();
            let listed =
                member.which_children(Listing::Global).await.expect("which_children failed");
            let running = listed.iter().filter(|it| it.status == Status::Running).count();
            let matches =
                active == members.len() && (listed.len(), running) == (children, children);
            if matches { Ok(()) } else { Err((active, listed.len(), running)) }
        })
        .await;
    }
}

/// Returns whether etcd received more than renewals and one verifying read per renewal. Allows one
/// in-flight read per member.
fn has_extra_requests(now: &Messages, before: &Messages) -> bool {
    let renewals = now.renewals - before.renewals;
    now.others - before.others > renewals + u64::from(MEMBERS)
}

/// Waits for a sampling window with only renewals, and asserts that they do not exceed the expected
/// rate.
async fn wait_until_idle(server: &EtcdServer, children: usize) {
    let deadline = Instant::now() + IDLE_WITHIN;
    loop {
        let begun = Instant::now();
        let before = server.messages().await.expect("failed to read metrics");
        let after = eventually("members send renewals or other requests", WITHIN, || async {
            let now = server.messages().await?;
            let is_over = now.renewals >= before.renewals + RENEWALS_PER_SAMPLE
                || has_extra_requests(&now, &before);
            if is_over { Ok(now) } else { Err(format!("{now:?} after {before:?}")) }
        })
        .await;
        if !has_extra_requests(&after, &before) {
            // Allow one extra renewal at each end of the window.
            let due = begun.elapsed().as_secs_f64() / (TTL / 4).as_secs_f64() + 2.0;
            let renewed =
                u32::try_from(after.renewals - before.renewals).expect("value out of range");
            let renewed = f64::from(renewed) / f64::from(MEMBERS);
            assert!(renewed <= due, "{children} children: {renewed} renewals, {due} were due");
            return;
        }
        // Requests caused by the starts may still be in progress, so retry until the deadline.
        assert!(
            Instant::now() < deadline,
            "{children} children: idle members send more than renewals: {after:?} after {before:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_members_only_renew_leases_regardless_of_child_count() {
    let server = EtcdServer::start().await;
    let members = cluster(&server).await;
    settles(&members, 0).await;
    wait_until_idle(&server, 0).await;

    let first = members.first().expect("a member");
    let started = first.start_children(specs(), Batch::EachAlone).await;
    assert!(started.iter().all(Result::is_ok), "{:?}", started.iter().find(|it| it.is_err()));
    settles(&members, CHILDREN).await;
    wait_until_idle(&server, CHILDREN).await;

    join_all(members.iter().map(Supervisor::shutdown)).await;
}
