//! Cases for the atomicity and the order of events.

use std::{cell::Cell, time::Duration};

use pogo_core::{membership::MemberStatus, record::Key};
use tokio::time::sleep;

use super::owned::update;
use crate::{
    case_environment::World,
    failure::{Outcome, ensure},
    member_view::Model,
    stepper::Stepper,
};

pub(crate) async fn owned_batch_arrives_in_one_event(world: &World) -> Outcome {
    let one = world.join("one").await?;
    let mut reader = Stepper::join(world, "reader").await?;

    for (round, records) in [(1, 2), (2, 1_000)] {
        let value = [round; 300];
        let batch = (0..records).map(|nth| update(format!("r/{nth}"), &value));
        one.publish_all(batch.collect()).await??;

        let count = |model: &Model| {
            let owned = model.owned.get(&one.me.boot).into_iter().flatten();
            owned.filter(|(_, received)| received.as_ref() == value).count()
        };
        let arrived = count(reader.read_until(world, "a batch", |model| count(model) > 0).await?);
        ensure!(
            arrived == records,
            "{arrived} of {records} updates of a batch arrive before the rest"
        );
    }
    Ok(())
}

pub(crate) async fn status_does_not_overtake_owned_records(world: &World) -> Outcome {
    let one = world.join("one").await?;
    let mut reader = Stepper::join(world, "reader").await?;

    one.publish("r", Some(b"runs")).await?;
    one.set_status(MemberStatus::Draining).await?;

    let is_draining = |model: &Model| {
        model.members.get(&one.me.boot).is_some_and(|info| info.status == MemberStatus::Draining)
    };
    let model = reader.read_until(world, "the new status", is_draining).await?;
    let has_record = model.owned_value(&one.me, &Key::new("r")).is_some();
    ensure!(has_record, "a status arrives before a record that was published earlier");
    Ok(())
}

pub(crate) async fn joiner_misses_no_concurrent_write(world: &World) -> Outcome {
    let one = world.join("one").await?;
    let have_joined = Cell::new(false);

    let joins = async {
        let joiners = world.members(["two", "three", "four"]).await;
        have_joined.set(true);
        joiners
    };
    // Each key is written once, so no later write hides one that falls between a snapshot and its feed.
    let writes = async {
        let mut keys = Vec::new();
        while !have_joined.get() {
            let key = format!("spec/{}", keys.len());
            one.writes(&key, &world.record(&one, b"v")).await?;
            one.publish(&key, Some(b"v")).await?;
            keys.push(Key::new(key));
            sleep(Duration::from_millis(1)).await;
        }
        Ok(keys)
    };
    let (keys, joiners) = tokio::try_join!(writes, joins)?;

    let has_all = |model: &Model| {
        keys.iter()
            .all(|key| model.shared.contains_key(key) && model.owned_value(&one.me, key).is_some())
    };
    for joiner in &joiners {
        joiner.sees("every write during its join", has_all).await?;
    }
    Ok(())
}
