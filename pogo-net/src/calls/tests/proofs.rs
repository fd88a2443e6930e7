//! What members do with a proof of death, and what they report without one.

use pogo_core::{membership::DownReason, record};

use super::*;
use crate::proof::Obstacle;

/// On loopback, a proof arrives long before this time.
const VERDICT_TIME: Duration = Duration::from_millis(500);

async fn active(store: &MemoryBackend, number: u128, config: CallsConfig) -> Member {
    let member = Member::join(store, number, Some(config)).await;
    member.presence.set_status(MemberStatus::Active).await.unwrap();
    member
}

fn view(member: &Member) -> SharedView {
    lock(&member.calls.rosters).values().next().unwrap().1.clone()
}

async fn reports(member: &Member, obstacle: Option<Obstacle>) {
    let mut missing = member.presence.missing_proof().unwrap();
    let reported = missing.wait_for(|reason| *reason == obstacle.map(Obstacle::describe));
    timeout(WITHIN, reported).await.unwrap().unwrap();
}

#[tokio::test]
async fn proof_expels_a_member_with_a_claim_and_a_hold_even_if_it_is_listed_later() {
    let store = MemoryBackend::isolated();
    let watcher = active(&store, 1, config(None)).await;
    watcher.reads_feed.send_replace(false);

    let dead = store.join(join_request(2)).await.unwrap();
    dead.claims.as_ref().unwrap().acquire(&[record::Key::new("one")]).await.unwrap();
    dead.presence.holds().unwrap().raise(9).await.unwrap();

    watcher.presence.probe_all(true);
    view(&watcher).send_modify(|view| view.note_death(dead.me.boot));
    watcher.reads_feed.send_replace(true);
    watcher
        .receives(|event| *event == Event::MemberDown(dead.me.clone(), DownReason::Failed))
        .await;
}

#[tokio::test]
async fn dropped_member_in_a_live_process_is_not_proved_dead() {
    let store = MemoryBackend::isolated();
    let member = active(&store, 1, config(None)).await;
    let _unable = active(&store, 2, config(None).expel(false)).await;

    // The end of the report shows that the lifeline is confirmed.
    reports(&member, Some(Obstacle::NoPeer)).await;
    let watcher = active(&store, 3, config(None)).await;
    reports(&member, None).await;

    let view = view(&watcher);
    let mut changes = view.subscribe();
    drop(member);
    let proof = timeout(VERDICT_TIME, changes.wait_for(|view| view.is_proved_dead(boot(1)))).await;
    assert!(proof.is_err());
}

#[tokio::test]
async fn member_reports_an_unreachable_peer_until_another_can_watch_it() {
    let store = MemoryBackend::isolated();
    let closed = pogo_conformance::free_address().unwrap().to_string();
    let member = active(&store, 1, config(None)).await;
    let _unreachable = active(&store, 2, config(None).advertise(&closed).unwrap()).await;
    reports(&member, Some(Obstacle::Unreachable)).await;

    let _watcher = active(&store, 3, config(None)).await;
    reports(&member, None).await;
}
