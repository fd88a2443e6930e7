//! A session with a hold finds itself on a server that may have lost writes (R50).

use std::{assert_matches, sync::Arc};

use futures_util::{FutureExt, StreamExt};
use pogo_core::{
    membership::{Event, ExpelOutcome, Membership, MembershipError, Session, holds::Holds},
    record::Key,
};

use crate::{
    store::{Backend, Server, TTL},
    virtual_time::{MILLISECOND, SECOND, pass},
};

const MEMBER: &str = "member";

struct Fixture {
    backend: Arc<Backend>,
    server: Server,
    session: Session,
    holds: Arc<dyn Holds>,
}

impl Fixture {
    async fn new() -> Self {
        let backend = Backend::new(0);
        let session = backend.join(backend.new_process(MEMBER)).await.unwrap();
        let holds = session.presence.holds().unwrap();

        pass(SECOND / 10).await;
        Self { server: backend.server(), backend, session, holds }
    }

    /// Lets the member reconnect, and returns whether its session has ended.
    async fn is_evicted(&mut self) -> bool {
        pass(TTL * 2).await;

        let events = std::iter::from_fn(|| self.session.events.next().now_or_never()?);
        events.last() == Some(Event::Evicted)
    }
}

#[tokio::test(start_paused = true)]
async fn session_ends_if_a_confirmed_counter_is_lost() {
    let mut fixture = Fixture::new().await;
    fixture.holds.raise(1).await.unwrap();
    fixture.server.state().back_up();
    fixture.holds.raise(2).await.unwrap();

    fixture.server.roll_back();

    assert!(fixture.is_evicted().await);
    assert!(matches!(fixture.holds.raise(3).await, Err(MembershipError::SessionEnded)));
}

#[tokio::test(start_paused = true)]
async fn session_continues_on_a_server_that_has_its_counter() {
    let mut fixture = Fixture::new().await;
    fixture.holds.raise(2).await.unwrap();
    fixture.holds.deadline().set(fixture.server.now() + TTL * 3);
    fixture.server.state().back_up();
    assert_eq!(fixture.holds.since_reconnect(), None);

    fixture.server.roll_back();

    assert!(!fixture.is_evicted().await);
    assert!(fixture.holds.since_reconnect().is_some_and(|elapsed| elapsed < TTL * 2));
    fixture.holds.raise(3).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn lapsed_hold_does_not_resume_on_a_server_that_has_lost_the_expulsion() {
    let mut fixture = Fixture::new().await;
    let guardian = fixture.backend.join(fixture.backend.new_process("guardian")).await.unwrap();
    fixture.session.claims.as_ref().unwrap().acquire(&[Key::new("claim")]).await.unwrap();
    fixture.holds.raise(1).await.unwrap();
    pass(SECOND / 10).await;
    fixture.server.state().back_up();

    fixture.server.state().route(MEMBER).lost_requests = 100;
    fixture.holds.deadline().set(fixture.server.now() + SECOND);
    pass(SECOND).await;
    let outcome = guardian.presence.holds().unwrap().expel(&fixture.session.me, 1).await;
    assert_eq!(outcome.unwrap(), ExpelOutcome::Expelled);

    // The guardian is the only witness of the expulsion.
    drop(guardian);
    fixture.server.roll_back();
    fixture.server.state().heal();

    assert!(fixture.is_evicted().await);
}

#[tokio::test(start_paused = true)]
async fn fallback_renewal_extends_no_lease_whose_counter_is_lost() {
    let Fixture { server, session, holds, .. } = Fixture::new().await;
    server.state().back_up();
    holds.raise(1).await.unwrap();

    server.state().route(MEMBER).cannot_reconnect = true;
    server.roll_back();
    pass(TTL).await;

    assert!(session.presence.lease_deadline().unwrap() <= server.now());
}

#[tokio::test(start_paused = true)]
async fn late_reply_of_a_former_server_confirms_no_counter() {
    let Fixture { server, session, holds, .. } = Fixture::new().await;
    server.state().back_up();

    let failover = async {
        pass(MILLISECOND * 10).await;
        server.roll_back();
        server.state().route(MEMBER).resets = 100;
        session.records.get(&[Key::new("any")]).await.unwrap_err();
        server.state().heal();
    };

    server.state().route(MEMBER).reply_delay = SECOND;
    let (outcome, ()) = tokio::join!(holds.raise(1), failover);
    assert_matches!(outcome, Err(MembershipError::Ambiguous { .. }));
}

#[tokio::test(start_paused = true)]
async fn session_without_a_hold_reconnects_without_reading_a_counter() {
    let mut fixture = Fixture::new().await;

    fixture.server.state().restart();

    assert!(!fixture.is_evicted().await);
    assert_eq!(fixture.server.state().history.hold_requests, 0);
}
