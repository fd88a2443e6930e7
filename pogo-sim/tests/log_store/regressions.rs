//! Orders of events that random runs reach only rarely.

use std::{assert_matches, sync::Arc};

use futures_util::{FutureExt, StreamExt};
use pogo_core::{
    membership::{Event, Expect, Join, MemberStatus, Membership, MembershipError, Put, Session},
    record::{Key, Record, Stage, Stamp, Version},
};

use crate::{
    store::{Backend, Server, TTL},
    virtual_time::{MILLISECOND, SECOND, pass},
};

const MEMBER: &str = "member";

struct Fixture {
    backend: Arc<Backend>,
    server: Server,
    join: Join,
    session: Session,
}

impl Fixture {
    /// Joins one member, and takes a backup.
    async fn new() -> Self {
        let backend = Backend::new(0);
        let server = backend.server();
        let join = backend.new_process(MEMBER);
        let session = backend.join(join.clone()).await.unwrap();

        pass(SECOND / 10).await;
        server.state().back_up();
        Self { backend, server, join, session }
    }

    /// Writes through a process that exits at once, and so cannot detect a loss.
    async fn write_elsewhere(&self, keys: &[&str]) {
        let writer = self.backend.join(self.backend.new_process("writer")).await.unwrap();
        for key in keys {
            let version = Version::of(self.server.now().as_nanos(), writer.me.boot, None);
            let record = Record { stamp: Stamp { version, stage: Stage::Live }, value: None };
            let put = Put { key: Key::new(*key), record, expect: Expect::Newer };
            writer.records.put(vec![put]).await.unwrap();
        }
        writer.presence.leave().await.unwrap();
    }

    /// Lets the member learn of a record only through a new snapshot.
    async fn learn_from_snapshot(&mut self, key: &str) {
        self.server.state().route(MEMBER).feed_delay = SECOND / 2;
        self.write_elsewhere(&[key]).await;
        self.server.state().data.trim();
        self.server.state().heal();

        pass(SECOND).await;
        assert_eq!(self.events().iter().filter(|event| **event == Event::Synced).count(), 2);
    }

    fn events(&mut self) -> Vec<Event> {
        std::iter::from_fn(|| self.session.events.next().now_or_never()?).collect()
    }

    async fn assert_reports_loss(mut self) {
        pass(TTL * 2).await;
        assert_eq!(self.events().last(), Some(&Event::Evicted));

        let mut rejoined = self.backend.join(self.join).await.unwrap();
        assert_eq!(rejoined.events.next().await, Some(Event::Reset { rolled_back: true }));
    }
}

#[tokio::test(start_paused = true)]
async fn loss_after_a_snapshot_is_detected_by_its_label() {
    let mut fixture = Fixture::new().await;
    fixture.learn_from_snapshot("a").await;

    fixture.server.roll_back();
    fixture.write_elsewhere(&["a", "a"]).await;
    fixture.assert_reports_loss().await;
}

#[tokio::test(start_paused = true)]
async fn loss_after_a_snapshot_is_detected_by_its_witness() {
    let mut fixture = Fixture::new().await;
    fixture.learn_from_snapshot("a").await;

    fixture.server.roll_back();
    fixture.write_elsewhere(&["b", "b"]).await;
    fixture.server.state().data.trim();
    fixture.assert_reports_loss().await;
}

#[tokio::test(start_paused = true)]
async fn feed_does_not_continue_on_an_unchecked_server() {
    let fixture = Fixture::new().await;
    fixture.write_elsewhere(&["a"]).await;
    pass(SECOND / 10).await;

    // The feed's request times out before the next renewal does.
    fixture.server.roll_back();
    fixture.write_elsewhere(&["b", "b", "b"]).await;
    fixture.assert_reports_loss().await;
}

#[tokio::test(start_paused = true)]
async fn fallback_renewal_extends_no_lost_claim() {
    let Fixture { server, session, .. } = Fixture::new().await;
    session.claims.unwrap().acquire(&[Key::new("claim")]).await.unwrap();

    server.state().route(MEMBER).cannot_reconnect = true;
    server.state().restart();
    pass(TTL * 2).await;
    assert!(session.presence.lease_deadline().unwrap() > server.now());

    server.roll_back();
    pass(TTL).await;
    assert!(session.presence.lease_deadline().unwrap() <= server.now());
}

#[tokio::test(start_paused = true)]
async fn late_reply_of_a_former_server_grants_no_claim() {
    let Fixture { server, session, .. } = Fixture::new().await;
    let claims = session.claims.unwrap();
    let keys = [Key::new("claim")];

    let failover = async {
        pass(MILLISECOND * 10).await;
        server.roll_back();
        server.state().route(MEMBER).resets = 100;
        session.records.get(&keys).await.unwrap_err();
        server.state().heal();
    };

    server.state().route(MEMBER).reply_delay = SECOND;
    let (outcome, ()) = tokio::join!(claims.acquire(&keys), failover);
    assert_matches!(outcome, Err(MembershipError::Ambiguous { .. }));
}

#[tokio::test(start_paused = true)]
async fn status_is_restored_after_an_ambiguous_change() {
    let mut fixture = Fixture::new().await;
    assert_eq!(fixture.events().last(), Some(&Event::Synced));

    let presence = Arc::clone(&fixture.session.presence);
    presence.set_status(MemberStatus::Active).await.unwrap();

    fixture.server.state().route(MEMBER).resets = 100;
    presence.set_status(MemberStatus::Draining).await.unwrap_err();
    fixture.server.state().heal();
    pass(SECOND).await;

    presence.set_status(MemberStatus::Active).await.unwrap();
    pass(SECOND).await;
    let last = fixture.events().pop();
    assert_matches!(&last, Some(Event::MemberUp(info)) if info.status == MemberStatus::Active);
}
