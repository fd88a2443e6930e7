//! Cases for hold counters, which decide a race between a member and its guardian (R50).

use std::sync::Arc;

use pogo_core::{
    id::MemberId,
    membership::{ClaimOutcome, DownReason, ExpelOutcome, MembershipError, Presence, holds::Holds},
    record::Key,
    time::Timestamp,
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

/// Returns whether the backend's sessions have hold counters, which no capability declares.
pub(crate) async fn is_supported(world: &World) -> Outcome<bool> {
    let probe = world.join("probe").await?;
    probe.leave().await?;
    Ok(probe.presence.holds().is_some())
}

fn counters(presence: &dyn Presence) -> Outcome<Arc<dyn Holds>> {
    presence.holds().ok_or_else(|| Failure::new("the session has no hold counters"))
}

async fn try_raise(member: &Member, counter: u64) -> Outcome<Result<(), MembershipError>> {
    member.bounded("raise", counters(&*member.presence)?.raise(counter)).await
}

async fn raise(member: &Member, counter: u64) -> Outcome {
    Ok(try_raise(member, counter).await??)
}

async fn try_expel(by: &Member, target: &MemberId, counter: u64) -> Outcome<ExpelOutcome> {
    Ok(by.bounded("expel", counters(&*by.presence)?.expel(target, counter)).await??)
}

async fn expel(by: &Member, target: &MemberId, counter: u64, expected: ExpelOutcome) -> Outcome {
    let outcome = try_expel(by, target, counter).await?;
    ensure!(
        outcome == expected,
        "expelling {target} at {counter} returns {outcome:?}, not {expected:?}"
    );
    Ok(())
}

pub(crate) async fn hold_counter_only_rises(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    let deadline = counters(&*two.presence)?.deadline().get();
    ensure!(deadline == Timestamp::MAX, "a new session has the hold deadline {deadline:?}");

    // Decimal and hexadecimal strings of these numbers sort in another order.
    let mut highest = 0;
    for counter in [1, 9, 10, 10, 2, 16, 15, 0, 1 << 40, 17] {
        raise(&two, counter).await?;
        highest = highest.max(counter);

        for lower in [0, highest - 1] {
            expel(&one, &two.me, lower, ExpelOutcome::Renewed).await?;
        }
    }

    world.truth.set_fate(&two.me, Fate::Harmed);
    expel(&one, &two.me, highest, ExpelOutcome::Expelled).await
}

pub(crate) async fn lapsed_hold_frees_claims_at_once(world: &World) -> Outcome {
    let guardian = world.join("guardian").await?;
    let waiter = world.join("waiter").await?;

    for (name, counter) in [("equal", 5), ("higher", 6)] {
        let holder = world.join(name).await?;
        waiter.sees_up(&holder).await?;
        raise(&holder, 5).await?;

        // A backend may free claims in batches.
        let many: Vec<_> = (0..600).map(|nth| Key::new(format!("many/{name}/{nth}"))).collect();
        holder.bounded("acquire", holder.claims()?.acquire(&many)).await??;
        let key = format!("claim/{name}");
        let token = holds(&holder, &key).await?;

        expel(&guardian, &holder.me, 4, ExpelOutcome::Renewed).await?;
        is_refused(&waiter, &key, &holder, token).await?;

        world.truth.set_fate(&holder.me, Fate::Harmed);
        expel(&guardian, &holder.me, counter, ExpelOutcome::Expelled).await?;
        let outcomes = guardian.bounded("acquire", guardian.claims()?.acquire(&many)).await??;
        let is_held = |outcome: &ClaimOutcome| matches!(outcome, ClaimOutcome::Held { .. });
        ensure!(outcomes.iter().all(is_held), "an expelled session keeps some of its claims");

        waiter.sees_down(&holder.me, DownReason::Failed).await?;
        waiter
            .sees("the claim free", |model| model.freed.contains(&Key::new(key.as_str())))
            .await?;
        holds(&waiter, &key).await?;
    }
    Ok(())
}

pub(crate) async fn hold_counter_belongs_to_one_session(world: &World) -> Outcome {
    let [one, first] = world.members(["one", "two"]).await?;
    raise(&one, 7).await?;
    raise(&first, 7).await?;
    world.truth.set_fate(&first.me, Fate::Harmed);
    expel(&one, &first.me, 7, ExpelOutcome::Expelled).await?;
    expel(&one, &first.me, 7, ExpelOutcome::Absent).await?;

    let rejoined = world.join_with(world.joining("two", first.me.boot)?).await?;
    expel(&one, &first.me, 7, ExpelOutcome::Absent).await?;
    raise(&rejoined, 3).await?;
    rejoined.leave().await?;
    expel(&one, &rejoined.me, 0, ExpelOutcome::Absent).await?;

    let successor = world.join("two").await?;
    expel(&one, &rejoined.me, 3, ExpelOutcome::Absent).await?;
    world.truth.set_fate(&successor.me, Fate::Harmed);
    expel(&one, &successor.me, 0, ExpelOutcome::Expelled).await
}

pub(crate) async fn raise_and_expulsion_never_both_succeed(world: &World) -> Outcome {
    let one = world.join("one").await?;

    for round in 0..12_u32 {
        let racer = world.join(&format!("racer-{round}")).await?;
        raise(&racer, 1).await?;
        world.truth.set_fate(&racer.me, Fate::Harmed);

        // The reads vary the order in which the two requests arrive.
        let raising = async {
            for _ in 0..round % 3 {
                one.read("spec/a").await?;
            }
            try_raise(&racer, 2).await
        };
        let (raised, expulsion) = tokio::try_join!(raising, try_expel(&one, &racer.me, 1))?;

        let is_expelled = expulsion == ExpelOutcome::Expelled;
        ensure!(
            !(raised.is_ok() && is_expelled),
            "a session is expelled although it has raised its counter"
        );
    }
    Ok(())
}

pub(crate) async fn session_with_a_lapsed_hold_is_fenced(world: &World) -> Outcome {
    let one = world.join("one").await?;
    let two = Stepper::join(world, "two").await?;
    let expelled = &two.session;
    let expelled_counters = counters(&*expelled.presence)?;
    one.sees("two up", |model| model.is_up(&expelled.me)).await?;
    one.bounded("raise", expelled_counters.raise(1)).await??;

    world.truth.set_fate(&expelled.me, Fate::Harmed);
    expel(&one, &expelled.me, 1, ExpelOutcome::Expelled).await?;
    let latest_deadline = world.now() + world.lease();

    let (repeated, raised, retaliation) = tokio::try_join!(
        world.attempt(expelled_counters.raise(1)),
        world.attempt(expelled_counters.raise(2)),
        world.attempt(expelled_counters.expel(&one.me, 1)),
    )?;
    ensure!(repeated.or(raised).is_none(), "an expelled session raises its counter");
    ensure!(retaliation.is_none(), "an expelled session expels: {retaliation:?}");
    cannot_write(world, expelled).await?;

    let expelled = two.resume(world);
    expelled.sees("its eviction", |model| model.evicted).await?;
    let deadline = expelled.presence.lease_deadline();
    ensure!(deadline <= Some(latest_deadline), "an expelled session has renewed its lease");
    Ok(())
}

pub(crate) async fn hold_counters_do_not_keep_a_session_alive(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    raise(&two, 1).await?;
    let _counters = counters(&*two.presence)?;

    let crashed = two.crash().await;
    one.sees_down(&crashed, DownReason::Failed).await
}
