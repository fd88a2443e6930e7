//! Cases for claims (locks), fencing tokens and lease deadlines (R16, R18).

use std::time::Duration;

use futures_util::future::try_join_all;
use pogo_core::{
    id::FencingToken,
    membership::{ClaimOutcome, DownReason, Guarantee, MembershipError},
    record::Key,
    time::Timestamp,
};

use crate::{
    case_environment::World,
    failure::{Failure, Outcome, ensure},
    member::Member,
};

/// Acquires a claim that must be free, and returns its token.
pub(crate) async fn holds(member: &Member, key: &str) -> Outcome<FencingToken> {
    let outcome = member.acquire(key).await?;
    token(&outcome).ok_or_else(|| {
        Failure::new(format!("{key:?} is free and {} gets {outcome:?}", member.me.name))
    })
}

const fn token(outcome: &ClaimOutcome) -> Option<FencingToken> {
    if let ClaimOutcome::Held { token } = outcome { Some(*token) } else { None }
}

/// Checks that acquiring a held claim returns its holder and token.
pub(crate) async fn is_refused(
    member: &Member,
    key: &str,
    holder: &Member,
    token: FencingToken,
) -> Outcome {
    let outcome = member.acquire(key).await?;
    let expected = ClaimOutcome::HeldBy { owner: holder.me.clone(), token };
    ensure!(outcome == expected, "{} gets {outcome:?}, not {expected:?}", member.me.name);
    Ok(())
}

/// Retries until the member acquires the claim.
pub(crate) async fn acquire_eventually(
    world: &World,
    member: &Member,
    key: &str,
) -> Outcome<FencingToken> {
    let what = format!("{} gets {key:?}", member.me.name);
    world
        .eventually(&what, async || match member.try_acquire(key).await? {
            // Claims can be temporarily unavailable, for example after data loss.
            Err(error) if error.is_retryable() => Ok(None),
            outcome => Ok(token(&outcome?)),
        })
        .await
}

/// Repeats the request until it has an outcome. That is safe even after a timeout, because a holder gets its token again.
async fn race(world: &World, racer: &Member, key: &str) -> Outcome<ClaimOutcome> {
    let what = format!("{} learns who holds {key:?}", racer.me.name);
    world
        .eventually(&what, async || match racer.try_acquire(key).await? {
            Err(MembershipError::Unavailable { .. } | MembershipError::Ambiguous { .. }) => {
                Ok(None)
            }
            outcome => Ok(Some(outcome?)),
        })
        .await
}

pub(crate) async fn claim_has_one_owner_among_many_racers(world: &World) -> Outcome {
    let names: Vec<String> = (0..20).map(|nth| format!("racer-{nth}")).collect();
    let racers = try_join_all(names.iter().map(|name| world.join(name))).await?;
    for round in 0..5 {
        let key = format!("claim/{round}");
        let outcomes = try_join_all(racers.iter().map(|racer| race(world, racer, &key))).await?;
        let held: Vec<_> = racers
            .iter()
            .zip(&outcomes)
            .filter_map(|(racer, outcome)| Some((racer, token(outcome)?)))
            .collect();
        let [(winner, token)] = held.as_slice() else {
            return Err(Failure::new(format!("{} of 20 hold {key:?}", held.len())));
        };
        let received = ClaimOutcome::HeldBy { owner: winner.me.clone(), token: *token };
        let wrong =
            outcomes.iter().find(|it| **it != received && !matches!(it, ClaimOutcome::Held { .. }));
        ensure!(wrong.is_none(), "a losing member received {wrong:?}, not {received:?}");
    }
    Ok(())
}

pub(crate) async fn token_grows_with_every_grant(world: &World) -> Outcome {
    let members = world.members(["one", "two"]).await?;
    let mut last = None;
    for (round, member) in (0..20).zip(members.iter().cycle()) {
        let token = holds(member, "claim/a").await?;
        ensure!(last.is_none_or(|last| token > last), "round {round}: {token} after {last:?}");
        last = Some(token);
        member.release("claim/a").await?;
    }
    // Tokens must also increase after a holder crashes.
    let [one, two] = members;
    let held = holds(&one, "claim/a").await?;
    one.crash().await;
    let next = acquire_eventually(world, &two, "claim/a").await?;
    ensure!(
        Some(held) > last && next > held,
        "tokens must increase: {last:?}, then {held}, then {next}"
    );
    Ok(())
}

pub(crate) async fn claim_is_freed_by_release_leave_and_crash(world: &World) -> Outcome {
    let waiter = world.join("waiter").await?;
    for (nth, how) in ["release", "leave", "crash"].into_iter().enumerate() {
        let holder = world.join(how).await?;
        let key = format!("claim/{how}");
        let token = holds(&holder, &key).await?;
        is_refused(&waiter, &key, &holder, token).await?;
        let _holder = match how {
            "release" => holder.release(&key).await.map(|()| Some(holder))?,
            "leave" => holder.leave().await.map(|()| Some(holder))?,
            _ => {
                holder.crash().await;
                None
            }
        };
        // A waiting member must be notified, so that it need not poll.
        waiter
            .sees(&format!("{key:?} free"), |model| {
                model.freed.len() == nth + 1 && model.freed.contains(&Key::new(key.as_str()))
            })
            .await?;
        holds(&waiter, &key).await?;
    }
    Ok(())
}

/// Isolates a claim's holder until another member acquires the claim. Returns the holder's lease
/// deadline before and after the isolation, and the time of the new grant.
async fn isolate_holder(world: &World) -> Outcome<(Timestamp, Timestamp, Timestamp)> {
    let [one, two] = world.members(["one", "two"]).await?;
    let token = holds(&one, "claim/a").await?;
    is_refused(&two, "claim/a", &one, token).await?;
    let connected = deadline(&one)?;
    world.cut_off(&one).await?;
    let next = acquire_eventually(world, &two, "claim/a").await?;
    let granted = world.now();
    ensure!(next > token, "the next token is {next} after {token}");
    let cut_off = deadline(&one)?;
    two.sees("the holder's end", |model| model.downs_of(&one.me) == [DownReason::Failed]).await?;

    world.reconnect(&one).await?;
    let still = one.try_acquire("claim/a").await?;
    ensure!(!matches!(still, Ok(ClaimOutcome::Held { .. })), "the former holder gets {still:?}");
    Ok((connected, cut_off, granted))
}

pub(crate) fn deadline(member: &Member) -> Outcome<Timestamp> {
    member
        .presence
        .lease_deadline()
        .ok_or_else(|| Failure::new("the session has no lease deadline"))
}

pub(crate) async fn claim_is_not_freed_before_the_deadline_of_its_holder(world: &World) -> Outcome {
    let (connected, _, granted) = isolate_holder(world).await?;
    ensure!(
        connected <= granted,
        "granted {:?} before the deadline that the holder was given",
        connected.since(granted)
    );
    Ok(())
}

pub(crate) async fn holder_that_is_cut_off_passes_its_deadline_first(world: &World) -> Outcome {
    let (_, cut_off, granted) = isolate_holder(world).await?;
    ensure!(
        cut_off <= granted,
        "granted {:?} before the deadline in which the holder believes",
        cut_off.since(granted)
    );
    Ok(())
}

pub(crate) async fn refusal_names_the_holder(world: &World) -> Outcome {
    let [one, two, three] = world.members(["one", "two", "three"]).await?;
    for holder in [&one, &two] {
        let token = holds(holder, "claim/a").await?;
        is_refused(&three, "claim/a", holder, token).await?;
        // A release by another member must have no effect.
        three.release("claim/a").await?;
        is_refused(&three, "claim/a", holder, token).await?;
        holder.release("claim/a").await?;
    }
    Ok(())
}

pub(crate) async fn holder_that_asks_again_keeps_its_token(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    let token = holds(&one, "claim/a").await?;
    for _ in 0..5 {
        let again = holds(&one, "claim/a").await?;
        ensure!(again == token, "the token was {token} and is {again}");
    }
    is_refused(&two, "claim/a", &one, token).await?;
    // The token must also be unchanged when the claim is part of a batch.
    let claims = one.claims.as_ref().ok_or_else(|| Failure::new("the session has no claims"))?;
    let outcomes = claims.acquire(&["claim/b", "claim/a", "claim/c"].map(Key::new)).await?;
    ensure!(
        outcomes.len() == 3 && outcomes.get(1) == Some(&ClaimOutcome::Held { token }),
        "the outcomes are {outcomes:?}"
    );
    Ok(())
}

pub(crate) async fn backend_without_claims_says_so(world: &World) -> Outcome {
    let one = world.join("one").await?;
    ensure!(world.promises.claims == Guarantee::None, "claims are {}", world.promises.claims);
    ensure!(one.claims.is_none(), "the session has claims although none are advertised");
    Ok(())
}

pub(crate) async fn lease_deadline_never_goes_back_and_stands_when_cut_off(
    world: &World,
) -> Outcome {
    let [one, _two] = world.members(["one", "two"]).await?;
    let ttl = world.lease();
    let mut last = deadline(&one)?;
    let mut sample = |what: &str| -> Outcome<Timestamp> {
        let now = world.now();
        let next = deadline(&one)?;
        ensure!(next >= last, "{what}: the lease deadline moved back by {:?}", last.since(next));
        // A safety margin may shorten the deadline, but it must never exceed one TTL.
        ensure!(
            next <= now + ttl,
            "{what}: the deadline is {:?} ahead with a lease of {ttl:?}",
            next.since(now)
        );
        last = next;
        Ok(next)
    };
    let first = sample("at first")?;
    let mut renewed = first;
    world
        .eventually("the lease is renewed", async || {
            renewed = sample("while it is connected")?;
            Ok((renewed > first).then_some(()))
        })
        .await?;
    let before = sample("before the cut")?;
    let alive = before > world.now();
    ensure!(alive, "a connected member has a deadline in the past");

    world.cut_off(&one).await?;
    // A renewal sent before the isolation may still be acknowledged.
    let cut = world.now();
    world
        .eventually("the deadline passes", async || {
            let next = sample("while it is cut off")?;
            ensure!(
                next <= cut + ttl,
                "the lease deadline still advances, to {:?} after the isolation",
                next.since(cut)
            );
            Ok((world.now() > next).then_some(()))
        })
        .await?;
    let passed = world.now().since(cut);
    ensure!(
        passed <= ttl + ttl / 10 + world.slack + Duration::from_secs(1),
        "the lease expired only after {passed:?}"
    );
    Ok(())
}
