//! Cases for the lifetime of a session, and for the fencing of one that has ended (R15).

use std::{any::Any, time::Duration};

use futures_util::future::try_join_all;
use pogo_core::{
    membership::{ClaimOutcome, DownReason, MemberStatus, MembershipError, PutOutcome, Session},
    record::Key,
};
use tokio::time::timeout;

use super::owned::update;
use crate::{
    case_environment::{World, new_boot, put, record_at},
    failure::{Outcome, ensure},
    ground_truth::Fate,
    member::Member,
    stepper::Stepper,
};

/// Checks that no kind of write succeeds on a session that has ended.
pub(super) async fn cannot_write(world: &World, session: &Session) -> Outcome {
    let record = record_at(world.next_hlc(), session.me.boot, Some(b"late"));
    let acquire = async {
        match &session.claims {
            Some(claims) => claims.acquire(&[Key::new("claim/late")]).await,
            None => Ok(Vec::new()),
        }
    };

    let (written, published, acquired) = tokio::try_join!(
        world.attempt(session.records.put(vec![put("spec/late", record)])),
        world.attempt(session.presence.publish(vec![update("late", b"late")])),
        world.attempt(acquire),
    )?;

    let is_written = written.is_some_and(|outcomes| outcomes.contains(&PutOutcome::Applied));
    let is_held = acquired.iter().flatten().any(|it| matches!(it, ClaimOutcome::Held { .. }));
    ensure!(!is_written, "an ended session writes a record before it reads Evicted");
    ensure!(published.is_none(), "an ended session publishes before it reads Evicted");
    ensure!(!is_held, "an ended session acquires a claim before it reads Evicted");
    Ok(())
}

pub(crate) async fn expired_session_cannot_write(world: &World) -> Outcome {
    let one = world.join("one").await?;
    let two = Stepper::join(world, "two").await?;
    let expired = &two.session;
    one.sees("two up", |model| model.is_up(&expired.me)).await?;

    world.truth.set_fate(&expired.me, Fate::Harmed);
    world.cluster.cut_off(&expired.me.name).await?;
    one.sees_down(&expired.me, DownReason::Failed).await?;

    // The first writes are already in transit when the connection returns, so only the store can refuse them.
    let reconnect = async { Ok(world.cluster.reconnect(&expired.me.name).await?) };
    tokio::try_join!(cannot_write(world, expired), reconnect)?;
    cannot_write(world, expired).await?;

    let expired = two.resume(world);
    expired.sees("its eviction", |model| model.evicted).await?;
    let stored = one.read("spec/late").await?;
    ensure!(stored.is_none(), "the write of an ended session was stored: {stored:?}");
    Ok(())
}

pub(crate) async fn replaced_session_fails_every_request(world: &World) -> Outcome {
    let one = world.join("one").await?;
    let two = Stepper::join(world, "two").await?;
    let former = &two.session;
    one.sees("two up", |model| model.is_up(&former.me)).await?;

    world.truth.set_fate(&former.me, Fate::Replaced);
    let second = world.session(world.joining("two", former.me.boot)?).await??;
    cannot_write(world, former).await?;
    one.sees("the new session", |model| model.is_up(&second.me)).await?;

    let former = two.resume(world);
    former.sees("its eviction", |model| model.evicted).await?;
    let keys = [Key::new("spec/a")];
    let draining = former.presence.set_status(MemberStatus::Draining);
    for (request, has_succeeded) in [
        ("get", world.attempt(former.records.get(&keys)).await?.is_some()),
        ("stamps", world.attempt(former.records.stamps(&keys)).await?.is_some()),
        ("owned", world.attempt(former.presence.owned(&one.me, &keys)).await?.is_some()),
        ("set_status", world.attempt(draining).await?.is_some()),
    ] {
        ensure!(!has_succeeded, "{request} succeeds after Evicted");
    }

    // A late leave must not remove the session that now has the name.
    world.attempt(former.presence.leave()).await?;
    let second = Member::new(world, second);
    second.publish("r", Some(b"alive")).await?;
    one.sees_owned(&second.me, "r", Some(b"alive")).await
}

pub(crate) async fn any_part_keeps_a_session_alive(world: &World) -> Outcome {
    let one = world.join("one").await?;

    let mut kept = Vec::new();
    for name in ["presence", "events", "claims"] {
        let Session { me, presence, records, claims, events } = world.unread_session(name).await?;
        one.sees("the new member", |model| model.is_up(&me)).await?;

        let part: Box<dyn Any> = match (name, claims) {
            ("presence", _) => Box::new(presence),
            ("events", _) => Box::new(events),
            (_, Some(claims)) => Box::new(claims),
            (_, None) => Box::new(records),
        };
        kept.push((me, part));
    }

    let all_are_up = || kept.iter().all(|(id, _)| one.view(|model| model.is_up(id)));
    let window = world.detection() + world.slack;
    world.holds_throughout(window, "a session with one part is up", all_are_up).await
}

pub(crate) async fn abandoned_join_frees_its_name(world: &World) -> Outcome {
    // This member does not read its feed, because the suite cannot know the ids of abandoned sessions.
    let _founder = world.unread_session("one").await?;

    let abandon_and_rejoin = async |millis: u64| -> Outcome {
        let name = format!("after-{millis}");
        let join = world.joining(&name, new_boot())?;
        let backend = world.backend(&join).await?;
        drop(timeout(Duration::from_millis(millis), backend.join(join)).await);

        let successor = world.joining(&name, new_boot())?;
        let attempt = async || match world.session(successor.clone()).await? {
            Err(MembershipError::NameTaken { .. }) => Ok(None),
            Err(error) if error.is_retryable() => Ok(None),
            joined => Ok(Some(joined?)),
        };
        world.eventually("the name of an abandoned join is free", attempt).await.map(drop)
    };
    try_join_all([1, 10, 50].map(abandon_and_rejoin)).await.map(drop)
}
