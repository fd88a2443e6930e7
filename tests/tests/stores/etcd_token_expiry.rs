//! Tests etcd auth tokens (JWTs) that expire repeatedly.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::join_all;
use pogo::{
    ChildId, Supervisor,
    monitor::{Event, EventItem, Health},
};
use pogo_membership_etcd::EtcdMembership;
use tokio::time::{Instant, interval};

use crate::{
    etcd::{EtcdServer, PASSWORD, Settings, USER},
    fenced_writers::{Table, with_writers},
    members::{Member, WITHIN, config},
    supervisors::{SCOPE, listen, spec, started, wait_for_members},
    wait::eventually,
};

const TOKEN_TTL: Duration = Duration::from_secs(3);
/// Lease TTL: long enough for a password check within a request, and short enough to elapse twice
/// during the test.
const TTL: Duration = Duration::from_secs(6);
/// Interval between child starts.
const PAUSE: Duration = Duration::from_millis(250);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expiring_auth_tokens_cause_no_disruption() {
    let settings = Settings { token_ttl: Some(TOKEN_TTL), ..Settings::default() };
    let server = EtcdServer::start_with(settings).await;
    server.enable_login().await;
    let table = Table::default();
    let members = ["ash", "birch"].map(|name| {
        let config = config(&[server.endpoint()]).credentials(USER, PASSWORD);
        let config = config.ttl(TTL).expect("valid TTL");
        let member = Supervisor::builder(SCOPE).cluster("logins").name(name);
        started(with_writers(member.membership(Arc::new(EtcdMembership::new(config))), &table))
    });
    let members = join_all(members).await;
    let members: Vec<&Supervisor> = members.iter().collect();
    wait_for_members(&members).await;
    let observed = Arc::<Mutex<Vec<Health>>>::default();
    for member in &members {
        let mut events = listen(member).await;
        let observed = Arc::clone(&observed);
        tokio::spawn(async move {
            while let Some(item) = events.next().await {
                if let EventItem::Event(Event::Health { health }) = item {
                    observed.lock().expect("no panic under this lock").push(health);
                }
            }
        });
    }

    let end = Instant::now() + TOKEN_TTL * 5;
    let mut pauses = interval(PAUSE);
    let mut ids = Vec::new();
    while Instant::now() < end {
        pauses.tick().await;
        let id = ChildId::new(format!("child-{}", ids.len())).expect("valid id");
        let member = members[ids.len() % members.len()];
        let begun = Instant::now();
        let started = member.start_child(spec(&id)).await;
        started.unwrap_or_else(|error| panic!("{id:?} after {:?}: {error}", begun.elapsed()));
        ids.push(id);
    }
    eventually("all children write", WITHIN, || async { table.takes_writes_of(&ids) }).await;
    assert_eq!(*observed.lock().expect("no panic under this lock"), [], "no member was down");
    table.runs_on(&ids).expect("no child should stop");
}

#[tokio::test]
async fn watch_is_reopened_without_an_outage_after_its_login_has_expired() {
    let settings = Settings { token_ttl: Some(TOKEN_TTL), ..Settings::default() };
    let server = EtcdServer::start_with(settings).await;
    server.enable_login().await;
    let config =
        config(&[server.endpoint()]).credentials(USER, PASSWORD).ttl(TTL).expect("valid TTL");
    let member = Member::join(&Arc::new(EtcdMembership::new(config)), "logins", "ash").await;
    member.writes("before", "").await;
    member.sees("the first write", |it| it.shared.len() == 1).await;

    let later_login = server.log_in().await;
    eventually("the logins expire", WITHIN, || async {
        server.serves(&later_login).await.err().ok_or(())
    })
    .await;
    // An empty mirror makes the feed open a wider watch.
    server.put("/pogo/logins/v1/test/d/state/large", "").await;
    member.writes("after", "").await;
    member.sees("the second write", |it| it.shared.len() == 2).await;
    assert_eq!(member.observed().reasons, [""; 0]);
}
