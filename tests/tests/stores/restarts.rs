//! Tests the start of a process while the lease of its crashed predecessor is still running.

use std::{
    assert_matches,
    future::{IntoFuture, ready},
    process::Stdio,
};

use futures_util::{FutureExt, future::join};
use pogo::{StartError, Supervisor, entity::Entity, http::ServeError};
use pogo_core::{
    id::Scope,
    membership::{Join, MembershipError},
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{net::TcpListener, process::Command, time::timeout};

use crate::{
    each_store::{Store, on_each_store, open},
    entities::wallet::Wallet,
    first_start::{bank, deposit},
    guide::curl,
    members::{Member, WITHIN, joining},
    strict::Process,
    supervisors::SCOPE,
    support::program,
    wait::eventually,
};

const CALLS: &str = "calls=127.0.0.1:0";

/// Registers the member `ash` with a lease of `ttl`. Dropping the result is a crash.
async fn predecessor(store: Store, endpoints: &[String], scope: &str, ttl: &str) -> Member {
    let url = store.url(endpoints, "shop", &format!("ttl={ttl}"));
    join_as_ash(&url, scope).await
}

async fn join_as_ash(url: &str, scope: &str) -> Member {
    let join = Join { scope: Scope::new(scope).unwrap(), ..joining("shop", "ash") };
    Member::join_with(&open(url), join).await
}

async fn responds(request: &str, part: &str) {
    eventually(request, WITHIN, || async {
        let body = curl(request).await?;
        if body.contains(part) { Ok(()) } else { Err(body) }
    })
    .await;
}

async fn service_answers_and_stops_without_waiting_for_the_lease(store: Store) {
    let server = store.start().await;
    drop(predecessor(store, &server.endpoints(), "bank", "600s").await);

    let url = store.url(&server.endpoints(), "shop", CALLS);
    let member = timeout(WITHIN, bank(&url).name("ash").start()).await.unwrap().unwrap();
    let api = pogo::http::serve(&member, "127.0.0.1:0").await.unwrap();
    let address = api.address().unwrap();

    responds(&format!("{address}/healthz"), "ok").await;
    responds(&format!("{address}/readyz"), "has not joined").await;

    assert!(timeout(WITHIN, member.leave()).await.unwrap().is_none());
    member.shutdown_requested().await.unwrap();
}

async fn request_waits_for_the_join(store: Store) {
    let server = store.start().await;
    drop(predecessor(store, &server.endpoints(), "bank", "7s").await);

    let url = store.url(&server.endpoints(), "shop", CALLS);
    let member = bank(&url).name("ash").start().await.unwrap();
    assert!(member.ready().now_or_never().is_none());

    // The default timeout of this call is shorter than the lease.
    let wallet = Wallet::named(&member, "ann").unwrap();
    let call = wallet.write(Wallet::deposit, ()).into_future();
    let (deposits, me) = timeout(WITHIN * 2, join(call, member.me())).await.unwrap();
    assert_eq!((deposits.unwrap(), me.unwrap().id.name.as_str()), (1, "ash"));
    assert_eq!(member.members().await.unwrap().len(), 1, "the scout should have left");
}

async fn start_still_returns_a_refusal(store: Store) {
    let server = store.start().await;
    store.join(&server.endpoints(), "another", "ash").await;
    let url = store.url(&server.endpoints(), "shop", &format!("{CALLS}&ttl=600s"));
    let url = url.replace("new=yes&", "");
    drop(join_as_ash(&url, "bank").await);

    let error = timeout(WITHIN, bank(&url).name("ash").start()).await.unwrap().unwrap_err();
    assert_matches!(error, StartError::EmptyStore { .. });
}

async fn start_still_refuses_the_name_of_a_live_member(store: Store) {
    let server = store.start().await;
    let url = store.url(&server.endpoints(), "shop", &format!("{CALLS}&ttl=5s"));
    let holder = bank(&url).name("ash").start().await.unwrap();

    let error = bank(&url).name("ash").start().await.unwrap_err();
    assert_matches!(error, StartError::Join { source: MembershipError::NameTaken { .. }, .. });
    assert_eq!(deposit(&holder).await, 1);
}

/// The holder of the name accepts no calls, so it looks dead until it renews its lease.
async fn join_that_fails_after_the_start_ends_the_service_with_its_error(store: Store) {
    let server = store.start().await;
    let _holder = predecessor(store, &server.endpoints(), SCOPE, "8s").await;

    let url = store.url(&server.endpoints(), "shop", CALLS);
    let member = Supervisor::builder(SCOPE).backend(url).name("ash").start().await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let app = pogo::http::router(&member, pogo::http::Settings::default());
    let serving = pogo::http::serve_until_shutdown(&member, listener, app).into_future();

    let error = timeout(WITHIN, serving).await.unwrap().unwrap_err();
    assert_matches!(error, ServeError::Join(_));
    let error = member.run_until_shutdown().await.unwrap_err();
    assert!(error.to_string().contains("refused the join"), "{error}");
}

/// The README's first cluster. With this lease, a member that waited for a renewal would not join during the test.
async fn members_of_one_host_do_not_wait_for_its_name(store: Store) {
    let server = store.start().await;
    let url = store.url(&server.endpoints(), "shop", &format!("{CALLS}&ttl=600s"));
    pogo::prepare(&url).await.unwrap();

    let members = [(); 3].map(|()| Process::start("singleton", &[&url]));
    for member in &members {
        let joined = || member.last("this member joined").ok_or_else(|| member.since(None));
        eventually("the member joins", WITHIN, || ready(joined())).await;
    }
}

async fn scout_logs_no_departure(store: Store) {
    let server = store.start().await;
    drop(predecessor(store, &server.endpoints(), "shop", "600s").await);

    let url = store.url(&server.endpoints(), "shop", &format!("{CALLS}&name=ash"));
    let member = Process::start("singleton", &[&url]);
    let started = || member.last("starting before the join").ok_or_else(|| member.since(None));
    eventually("the scout has left", WITHIN, || ready(started())).await;
    assert_eq!(member.last("left the cluster"), None);
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    members_of_one_host_do_not_wait_for_its_name,
    scout_logs_no_departure,
    service_answers_and_stops_without_waiting_for_the_lease,
    request_waits_for_the_join,
    start_still_returns_a_refusal,
}

on_each_store! {
    etcd: soak, redis: default, postgres: soak;
    start_still_refuses_the_name_of_a_live_member,
    join_that_fails_after_the_start_ends_the_service_with_its_error,
}

/// The kernel discards a signal for which process 1 has no handler.
#[tokio::test(flavor = "multi_thread")]
async fn first_process_of_a_container_stops_at_a_sigterm_during_the_join() {
    let silent_store = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--pid", "--fork", "--kill-child"]);
    command.arg(program("examples/singleton"));
    command.arg(format!("redis://{}/shop?{CALLS}", silent_store.local_addr().unwrap()));
    let container = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();

    let _joining = timeout(WITHIN, silent_store.accept()).await.unwrap().unwrap();
    let children = format!("/proc/{0}/task/{0}/children", container.id().unwrap());
    let first = std::fs::read_to_string(children).unwrap().trim().parse().unwrap();
    kill_process(Pid::from_raw(first).unwrap(), Signal::TERM).unwrap();

    let exit = timeout(WITHIN, container.wait_with_output()).await.unwrap().unwrap();
    let message = String::from_utf8_lossy(&exit.stderr);
    assert!(message.contains("asked to stop"), "{message}");
}
