//! Cases for ending the session of another member (R43).

use pogo_core::{
    id::MemberId,
    membership::{CHALLENGE_RECORD, ClaimOutcome, DownReason, ExpelOutcome},
    record::Key,
};

use super::{
    claims::{holds, is_refused},
    sessions::cannot_write,
};
use crate::{
    case_environment::World,
    failure::{Failure, Outcome, ensure},
    ground_truth::Fate,
    member::Member,
    stepper::Stepper,
};

async fn expel(by: &Member, target: &MemberId, expected: ExpelOutcome) -> Outcome {
    let outcome = by.bounded("expel", by.presence.expel(target)).await??;
    ensure!(outcome == expected, "expelling {target} returns {outcome:?}, not {expected:?}");
    Ok(())
}

pub(crate) async fn expelled_session_is_failed_and_fenced(world: &World) -> Outcome {
    let one = world.join("one").await?;
    let two = Stepper::join(world, "two").await?;
    let expelled = &two.session;
    one.sees("two up", |model| model.is_up(&expelled.me)).await?;

    world.truth.set_fate(&expelled.me, Fate::Harmed);
    expel(&one, &expelled.me, ExpelOutcome::Expelled).await?;
    let latest_deadline = world.now() + world.lease();

    let retaliation = world.attempt(expelled.presence.expel(&one.me)).await?;
    ensure!(retaliation.is_none(), "an expelled session expels: {retaliation:?}");
    cannot_write(world, expelled).await?;
    one.sees_down(&expelled.me, DownReason::Failed).await?;

    let expelled = two.resume(world);
    expelled.sees("its eviction", |model| model.evicted).await?;
    let deadline = expelled.presence.lease_deadline();
    ensure!(deadline <= Some(latest_deadline), "an expelled session has renewed its lease");
    Ok(())
}

pub(crate) async fn expulsion_ends_only_the_named_session(world: &World) -> Outcome {
    let [one, first] = world.members(["one", "two"]).await?;
    first.publish("r", Some(b"first")).await?;
    world.truth.set_fate(&first.me, Fate::Harmed);
    expel(&one, &first.me, ExpelOutcome::Expelled).await?;
    expel(&one, &first.me, ExpelOutcome::Absent).await?;

    let records = one.read_owned(&first.me, &[Key::new("r")]).await??;
    ensure!(records == [None], "an expelled session keeps its owned records: {records:?}");

    let rejoined = world.join_with(world.joining("two", first.me.boot)?).await?;
    expel(&one, &first.me, ExpelOutcome::Absent).await?;
    world.truth.set_fate(&rejoined.me, Fate::Harmed);
    expel(&one, &rejoined.me, ExpelOutcome::Expelled).await?;

    let successor = world.join("two").await?;
    expel(&one, &rejoined.me, ExpelOutcome::Absent).await?;
    successor.publish("r", Some(b"alive")).await?;
    one.sees_owned(&successor.me, "r", Some(b"alive")).await
}

pub(crate) async fn holder_of_a_claim_is_not_expelled(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    holds(&one, "claim/a").await?;
    let token = holds(&two, "claim/b").await?;
    holds(&one, "claim/c").await?;

    expel(&one, &two.me, ExpelOutcome::HoldsClaim).await?;
    is_refused(&one, "claim/b", &two, token).await?;

    two.release("claim/b").await?;
    world.truth.set_fate(&two.me, Fate::Harmed);
    expel(&one, &two.me, ExpelOutcome::Expelled).await
}

pub(crate) async fn claim_and_expulsion_never_both_succeed(world: &World) -> Outcome {
    let one = world.join("one").await?;

    for round in 0..6 {
        let racer = world.join(&format!("racer-{round}")).await?;
        world.truth.set_fate(&racer.me, Fate::Harmed);

        // The reads vary the order in which the two requests arrive.
        let acquire = async {
            for _ in 0..round % 3 {
                one.read("spec/a").await?;
            }
            racer.try_acquire(&format!("claim/{round}")).await
        };
        let expulsion = one.bounded("expel", one.presence.expel(&racer.me));
        let (claim, expulsion) = tokio::try_join!(acquire, expulsion)?;

        let is_held = matches!(claim, Ok(ClaimOutcome::Held { .. }));
        let is_expelled = expulsion? == ExpelOutcome::Expelled;
        ensure!(!(is_held && is_expelled), "a session is expelled although it has got a claim");
    }
    Ok(())
}

pub(crate) async fn challenge_records_bypass_the_feed(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    one.publish(CHALLENGE_RECORD, Some(b"early")).await?;

    let unread = world.unread_session("three").await?;
    world.truth.set_fate(&unread.me, Fate::Harmed);
    let records = unread.presence.challenge_records();
    let mut records =
        records.ok_or_else(|| Failure::new("the session has no challenge records"))?;
    let mut receives = async |value: Option<&[u8]>| -> Outcome {
        let arrival = records.wait_for(|all| all.get(&one.me).map(AsRef::as_ref) == value);
        let is_open = two.bounded("challenge_records", arrival).await?.is_ok();
        ensure!(is_open, "the challenge records of a live session have ended");
        Ok(())
    };

    receives(Some(b"early")).await?;
    for value in [None, Some(b"late".as_slice())] {
        one.publish(CHALLENGE_RECORD, value).await?;
        receives(value).await?;
    }

    one.publish("r", Some(b"last")).await?;
    two.sees_owned(&one.me, "r", Some(b"last")).await?;
    two.sees_owned(&one.me, CHALLENGE_RECORD, None).await?;

    one.leave().await?;
    receives(None).await
}
