//! Cases for garbage collection (R19).

use pogo_core::record::{Key, Record, Stage};

use crate::{
    case_environment::World,
    failure::{Outcome, ensure},
    member::Member,
};

/// Collects a record, retrying while the backend waits for it to reach every replica.
async fn collect(world: &World, member: &Member, key: &str, record: &Record) -> Outcome {
    let attempt = async || Ok(member.collect(key, record).await?.is_none().then_some(()));
    world.eventually(&format!("{key:?} is collected"), attempt).await
}

async fn sees_gone(member: &Member, key: &str) -> Outcome {
    member.sees(&format!("{key:?} removed"), |it| !it.shared.contains_key(&Key::new(key))).await
}

pub(crate) async fn collected_records_disappear_for_all_members(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    let mut finished = world.record(&one, b"job");
    finished.stamp.stage = Stage::Done;
    let garbage = [
        ("spec/a", world.tombstone(&one)),
        ("spec/b", finished),
        ("state/c", world.record(&one, b"orphan")),
    ];
    for (key, record) in &garbage {
        one.writes(key, record).await?;
        two.sees_record(key, record).await?;
    }
    for (key, record) in &garbage {
        collect(world, &one, key, record).await?;
    }
    for (key, record) in &garbage {
        sees_gone(&two, key).await?;
        ensure!(two.read(key).await?.is_none(), "{key:?} is still readable");
        ensure!(
            two.collect(key, record).await?.is_none(),
            "{key:?} is back after a second collection"
        );
    }
    let three = world.join("three").await?;
    ensure!(three.view(|it| it.shared.is_empty()), "a new member receives collected records");
    let again = world.record(&one, b"again");
    one.writes("spec/a", &again).await?;
    three.sees_record("spec/a", &again).await
}

pub(crate) async fn collection_spares_a_newer_record(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    let tombstone = world.tombstone(&one);
    let newer = world.record(&two, b"newer");
    one.writes("spec/a", &tombstone).await?;
    two.writes("spec/a", &newer).await?;
    one.sees_record("spec/a", &newer).await?;
    // Once a later record can be collected, the backend no longer waits for replication.
    one.writes("spec/b", &tombstone).await?;
    collect(world, &one, "spec/b", &tombstone).await?;
    let remaining = one.collect("spec/a", &tombstone).await?;
    ensure!(remaining.as_ref() == Some(&newer), "the newer record became {remaining:?}");
    ensure!(two.read("spec/a").await? == Some(newer), "the newer record is no longer readable");
    Ok(())
}

pub(crate) async fn collection_is_not_mistaken_for_data_loss(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    let tombstone = world.tombstone(&one);
    one.writes("spec/a", &tombstone).await?;
    two.sees_record("spec/a", &tombstone).await?;
    collect(world, &one, "spec/a", &tombstone).await?;
    sees_gone(&two, "spec/a").await?;
    two.leave().await?;
    // The same process rejoins, and the latest record that it saw no longer exists.
    let two = world.join_with(world.joining("two", two.me.boot)?).await?;
    ensure!(two.view(|it| !it.resets.contains(&true)), "a rollback is reported after a collection");
    one.sees_up(&two).await
}

pub(crate) async fn collection_has_one_outcome_for_each_record(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    let tombstone = world.tombstone(&two);
    let newer = world.record(&two, b"newer");
    for (key, record) in [("spec/a", &tombstone), ("spec/b", &newer)] {
        two.writes(key, record).await?;
        one.sees_record(key, record).await?;
    }

    let batch = ["spec/a", "spec/absent", "spec/b"].map(|key| (Key::new(key), tombstone.stamp));
    let attempt = async || {
        let remaining = one.bounded("collect", one.records.collect(batch.to_vec())).await??;
        let is_postponed = remaining.iter().flatten().any(|record| *record == tombstone);
        Ok((!is_postponed).then_some(remaining))
    };
    let remaining = world.eventually("the tombstone is collected", attempt).await?;
    ensure!(remaining == [None, None, Some(newer)], "a collection returns {remaining:?}");

    // The collector must receive the event too.
    sees_gone(&one, "spec/a").await
}
