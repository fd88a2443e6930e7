//! Cases for requests that reach the store, but whose replies are late or lost.

use std::{collections::BTreeSet, time::Duration};

use pogo_core::{
    membership::{ClaimOutcome, MembershipError, PutOutcome},
    record::Key,
};
use tokio::time::{Instant, sleep};

use super::{claims::deadline, owned::update};
use crate::{
    case_environment::{World, put},
    failure::{Outcome, ensure},
    ground_truth::Fate,
    member::Member,
    member_view::Model,
};

pub(crate) async fn lease_deadline_counts_from_sending(world: &World) -> Outcome {
    let one = world.join("one").await?;
    let ttl = world.lease();
    let delay = world.reply_delay();
    world.cluster.delay_replies(&one.me.name, delay).await?;

    // A later deadline than this one comes from a renewal whose reply was delayed.
    let undelayed = world.now() + ttl;
    let began = Instant::now();
    let mut renewals = BTreeSet::new();

    while renewals.len() < 2 {
        let deadline = deadline(&one)?;
        let remaining = deadline.since(world.now());
        if deadline > undelayed {
            ensure!(
                remaining + delay <= ttl,
                "the deadline does not count from sending: {remaining:?} of {ttl:?} remain, \
                 although the reply took {delay:?}"
            );
            renewals.insert(deadline);
        }

        ensure!(
            began.elapsed() < world.step_timeout(),
            "the lease is not renewed if replies take {delay:?}"
        );
        sleep(delay / 10).await;
    }
    Ok(())
}

/// Awaits a request, and drops its replies as soon as `observer` sees its effect.
///
/// Until then the replies are only delayed, because a backend may read before it writes.
async fn lose_last_reply<T>(
    world: &World,
    [writer, observer]: [&Member; 2],
    request: impl Future<Output = Outcome<T>>,
    is_applied: impl FnMut(&Model) -> bool,
) -> Outcome<T> {
    world.truth.set_fate(&writer.me, Fate::Harmed);
    world.cluster.delay_replies(&writer.me.name, world.reply_delay()).await?;

    let drop_replies = async {
        observer.sees("a write whose reply is delayed", is_applied).await?;
        Ok(world.cluster.drop_replies(&writer.me.name, true).await?)
    };
    tokio::try_join!(request, drop_replies).map(|(response, ())| response)
}

/// Returns whether a response tells the caller that nothing was changed.
const fn denies_any_change<T>(response: &Result<T, MembershipError>) -> bool {
    !matches!(response, Ok(_) | Err(MembershipError::Ambiguous { .. }))
}

async fn put_loses_its_reply(world: &World, observer: &Member, records: usize) -> Outcome {
    let writer = world.join(&format!("writer-{records}")).await?;
    let prefix = format!("batch-{records}/");
    let batch = (0..records).map(|nth| put(&format!("{prefix}{nth}"), world.record(&writer, b"v")));

    let request = writer.put_all(batch.collect());
    let is_applied =
        |model: &Model| model.shared.keys().any(|key| key.as_str().starts_with(&prefix));
    let response = lose_last_reply(world, [&writer, observer], request, is_applied).await?;

    let is_stale = response.iter().flatten().any(|it| matches!(it, PutOutcome::Stale { .. }));
    ensure!(
        !denies_any_change(&response) && !is_stale,
        "a put of {records} has changed the store, but returns {response:?} instead of Ambiguous"
    );
    if response.iter().flatten().any(|it| *it == PutOutcome::Applied) {
        return Ok(());
    }

    // If the session has ended meanwhile, the snapshot of the next one has the records.
    world.cluster.delay_replies(&writer.me.name, Duration::ZERO).await?;
    world.cluster.drop_replies(&writer.me.name, false).await?;
    let is_informed = |model: &Model| is_applied(model) || model.evicted || model.ended;
    writer.sees("its own ambiguous write", is_informed).await
}

async fn publish_loses_its_reply(world: &World, observer: &Member) -> Outcome {
    let writer = world.join("publisher").await?;

    let request = writer.publish_all(vec![update("r", b"runs")]);
    let is_applied = |model: &Model| model.owned_value(&writer.me, &Key::new("r")).is_some();
    let response = lose_last_reply(world, [&writer, observer], request, is_applied).await?;

    ensure!(
        !denies_any_change(&response),
        "a publish was applied, but returns {response:?} instead of Ambiguous"
    );
    Ok(())
}

pub(crate) async fn write_without_a_reply_is_ambiguous(world: &World) -> Outcome {
    let observer = world.join("observer").await?;

    // A backend may split the large batch, and then has written only a part of it.
    tokio::try_join!(
        put_loses_its_reply(world, &observer, 1),
        put_loses_its_reply(world, &observer, 300),
        publish_loses_its_reply(world, &observer),
    )
    .map(drop)
}

pub(crate) async fn grant_without_a_reply_is_ambiguous(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    // The first request may need extra round trips, for example to prepare a statement.
    one.acquire("claim/first").await?;

    world.truth.set_fate(&one.me, Fate::Harmed);
    world.cluster.drop_replies(&one.me.name, true).await?;
    let response = one.try_acquire("claim/a").await?;
    ensure!(response.is_err(), "an acquire without a reply returns {response:?}");

    let is_granted = matches!(two.acquire("claim/a").await?, ClaimOutcome::HeldBy { .. });
    ensure!(
        !(is_granted && denies_any_change(&response)),
        "a claim was granted, but the acquire returns {response:?} instead of Ambiguous"
    );
    Ok(world.cluster.drop_replies(&one.me.name, false).await?)
}
