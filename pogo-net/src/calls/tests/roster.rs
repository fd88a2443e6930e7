//! How long a member stays on the roster, in virtual time.

use futures_util::stream::poll_fn;
use pogo_core::{
    id::Incarnation,
    membership::{DownReason, Health, MemberInfo, MemberStatus},
};
use tokio::{
    sync::mpsc,
    time::{Instant, advance},
};

use super::*;
use crate::{
    calls::{revocable::Grant, roster::FEED_LAG},
    wire::noise::key_pair::PublicKey,
};

const KEY: PublicKey = [7; 32];
const RESET: Event = Event::Reset { rolled_back: false };

/// A roster whose feed has only the events that a test sends.
struct Scripted {
    roster: Arc<Roster>,
    events: mpsc::Sender<Event>,
}

impl Scripted {
    async fn synced(snapshot: &[Event]) -> Self {
        let roster = Arc::new(Roster::new(TTL));
        let (events, mut receiver) = mpsc::channel(1);
        let source = poll_fn(move |cx| receiver.poll_recv(cx)).boxed();
        tokio::spawn(Feed::new(source, Arc::clone(&roster)).count());

        let scripted = Self { roster, events };
        scripted.send(&[&[RESET], snapshot, &[Event::Synced]].concat()).await;
        scripted
    }

    async fn send(&self, events: &[Event]) {
        for event in events {
            self.events.send(event.clone()).await.unwrap();
        }

        // The channel has capacity again once the feed has read the last event.
        drop(self.events.reserve().await.unwrap());
    }

    async fn admits(&self, proved: Option<PublicKey>) -> bool {
        self.roster.admit(peer().boot, proved).await.is_some()
    }

    /// Returns the whole seconds until the peer's key is revoked, or `None` if it stays valid.
    async fn seconds_until_revocation(&self) -> Option<u64> {
        let Some((_, Grant::Until(token))) = self.roster.key_of(peer().boot) else {
            return Some(0);
        };

        let began = Instant::now();
        timeout(10 * TTL, token.cancelled()).await.ok()?;
        Some(began.elapsed().as_secs())
    }
}

fn peer() -> MemberId {
    let name = MemberName::new("peer").unwrap();
    MemberId { name, incarnation: Incarnation::default(), boot: BootId::from_random(1) }
}

fn rejoined_peer() -> MemberId {
    MemberId { incarnation: peer().incarnation.next(), ..peer() }
}

fn up(id: MemberId, key: PublicKey) -> Event {
    let mut metadata = MemberMetadata::default();
    VersionSuffix { key: Some(key), is_on_ring: false }.append_to(&mut metadata.version);

    Event::MemberUp(MemberInfo { id, status: MemberStatus::Active, metadata: Arc::new(metadata) })
}

fn down() -> Event {
    Event::MemberDown(peer(), DownReason::Failed)
}

fn degraded() -> Event {
    Event::Health(Health::Degraded { reason: "a test".to_owned() })
}

#[tokio::test(start_paused = true)]
async fn callee_waits_a_second_for_its_feed_to_list_the_caller() {
    for proved in [None, Some(KEY)] {
        let feed = Scripted::synced(&[]).await;

        let began = Instant::now();
        assert!(!feed.admits(proved).await);
        assert_eq!(began.elapsed(), FEED_LAG);

        let (is_admitted, ()) = tokio::join!(feed.admits(proved), async {
            advance(FEED_LAG / 2).await;
            feed.send(&[up(peer(), KEY)]).await;
        });
        assert!(is_admitted);
    }
}

#[tokio::test(start_paused = true)]
async fn key_is_revoked_once_a_working_feed_has_lacked_it_for_a_lease_period() {
    for events in [
        vec![down()],
        vec![RESET, Event::Synced],
        vec![degraded(), Event::Full, down()],
        vec![degraded(), Event::ReadOnly(true), degraded(), down()],
    ] {
        let feed = Scripted::synced(&[up(peer(), KEY)]).await;
        feed.send(&events).await;
        assert!(feed.admits(Some(KEY)).await && feed.admits(None).await, "{events:?}");

        assert_eq!(feed.seconds_until_revocation().await, Some(TTL.as_secs()), "{events:?}");
        assert!(!feed.admits(Some(KEY)).await && !feed.admits(None).await, "{events:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn time_without_a_working_feed_does_not_count() {
    for (failure, recovery) in [
        (degraded(), vec![Event::Health(Health::Healthy)]),
        (RESET, vec![Event::Synced]),
        (Event::Evicted, vec![RESET, Event::Synced]),
    ] {
        let feed = Scripted::synced(&[up(peer(), KEY)]).await;

        feed.send(&[down(), failure]).await;
        assert_eq!(feed.seconds_until_revocation().await, None, "{recovery:?}");

        feed.send(&recovery).await;
        assert_eq!(feed.seconds_until_revocation().await, Some(TTL.as_secs()), "{recovery:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn rejoining_member_keeps_its_streams_unless_its_key_has_changed() {
    for (events, expected) in [
        (vec![down(), up(rejoined_peer(), KEY)], None),
        (vec![up(rejoined_peer(), KEY), down()], None),
        (vec![RESET, up(peer(), KEY), Event::Synced], None),
        (vec![down(), up(rejoined_peer(), [8; 32])], Some(0)),
    ] {
        let feed = Scripted::synced(&[up(peer(), KEY)]).await;

        let (seconds, ()) = tokio::join!(feed.seconds_until_revocation(), feed.send(&events));
        assert_eq!(seconds, expected, "{events:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn outage_admits_an_unknown_caller_only_with_the_pre_shared_key() {
    let feed = Scripted::synced(&[]).await;
    feed.send(&[degraded()]).await;

    assert!(feed.admits(None).await);
    assert!(!feed.admits(Some(KEY)).await);
}
