//! Cases for network failures, store outages, data loss and authentication.

use std::time::Duration;

use pogo_core::{
    membership::{Guarantee, MembershipError, PutOutcome},
    record::{Key, Record},
};

use super::claims::{acquire_eventually, holds};
use crate::{
    case_environment::{World, new_boot, put},
    failure::{Failure, Outcome, ensure},
    ground_truth::Fate,
    member::Member,
    member_view::Model,
};

pub(crate) async fn short_cut_kills_nobody(world: &World) -> Outcome {
    let [one, two, three] = world.members(["one", "two", "three"]).await?;
    // Keep the disconnection well below the detection window.
    let cut = Duration::from_secs(1).min(world.detection() / 4);
    world.cluster.cut_off(&three.me.name).await?;
    let record = world.record(&one, b"meanwhile");
    world.holds_throughout(cut, "no member is reported down", || true).await?;
    world.cluster.reconnect(&three.me.name).await?;
    one.writes("spec/a", &record).await?;
    three.sees_record("spec/a", &record).await?;
    three.publish("r", Some(b"after")).await?;
    for reader in [&one, &two] {
        reader.sees_owned(&three.me, "r", Some(b"after")).await?;
    }
    world
        .holds_throughout(world.detection() + world.slack, "all are up", || {
            [&one, &two, &three].into_iter().all(|it| it.view(|model| model.downs.is_empty()))
        })
        .await
}

pub(crate) async fn outage_of_the_store_degrades_and_kills_nobody(world: &World) -> Outcome {
    let members = world.members(["one", "two", "three"]).await?;
    let [one, two, ..] = &members;
    one.publish("r", Some(b"before")).await?;
    two.sees_owned(&one.me, "r", Some(b"before")).await?;
    // A feed that resumes must not repeat its last write.
    let last = world.record(one, b"before");
    one.writes("spec/last", &last).await?;
    two.sees_record("spec/last", &last).await?;

    world.cluster.set_outage(true).await?;
    all_see(&members, "that the store is unavailable", Model::is_degraded).await?;
    is_refused(one).await?;
    let length = world.detection().max(world.lease()) * 2;
    let length = if world.is_paused { length.max(Duration::from_secs(60)) } else { length };
    world.holds_throughout(length, "no member is reported down", || true).await?;
    world.cluster.set_outage(false).await?;
    all_see(&members, "that the store is back", |model| !model.is_degraded()).await?;
    let record = world.record(one, b"value");
    one.writes("spec/a", &record).await?;
    two.sees_record("spec/a", &record).await?;
    // Failure timeouts must start over after an outage.
    let all_are_up = |model: &Model| model.downs.is_empty() && model.members.len() == members.len();
    world
        .holds_throughout(world.detection() + world.slack, "all are up", || {
            members.iter().all(|it| it.view(all_are_up))
        })
        .await
}

async fn all_see(members: &[Member], what: &str, condition: impl Fn(&Model) -> bool) -> Outcome {
    for member in members {
        member.sees(what, &condition).await?;
    }
    Ok(())
}

async fn is_refused(member: &Member) -> Outcome {
    match member.records.get(&[Key::new("spec/a")]).await {
        Err(error) if error.is_retryable() => Ok(()),
        other => Err(Failure::new(format!("a read during the outage gets {other:?}"))),
    }
}

/// Waits for the member to detect data loss. If it was evicted, rejoins as a supervisor would.
pub(crate) async fn rejoin_after_loss(world: &World, member: Member) -> Outcome<Member> {
    let is_told = |model: &Model| {
        model.evicted || model.ended || (model.resets.iter().any(|it| *it) && model.is_synced())
    };
    member.sees("that the store has lost data", is_told).await?;
    if member.view(|model| !model.evicted && !model.ended) {
        return Ok(member);
    }
    let name = member.me.name.clone();
    let boot = member.me.boot;
    world.truth.set_fate(&member.me, Fate::Harmed);
    member.crash().await;
    world.join_with(world.joining(name.as_str(), boot)?).await
}

/// Checks that the rollback was reported, then writes a lost record back.
async fn put_back(member: &Member, key: &str, record: &Record) -> Outcome {
    let rolled_back = member.view(|model| model.resets.iter().any(|it| *it));
    ensure!(
        rolled_back,
        "{} knew {key:?} and is not notified that the store was rolled back",
        member.me.name
    );
    let outcome = member.put(key, record).await?;
    ensure!(
        outcome == PutOutcome::Applied,
        "{} puts back {key:?} and gets {outcome:?}",
        member.me.name
    );
    Ok(())
}

/// Has both members restore the lost records, and checks that a new member sees them.
async fn restore_records(
    world: &World,
    [one, two]: [Member; 2],
    known: &[(&str, &Record)],
) -> Outcome<Member> {
    let members: [Member; 2] =
        tokio::try_join!(rejoin_after_loss(world, one), rejoin_after_loss(world, two))?.into();
    for member in &members {
        for (key, record) in known {
            put_back(member, key, record).await?;
        }
    }
    // A new process must not be notified of a rollback.
    let three = world.join("three").await?;
    ensure!(
        three.view(|model| model.resets == [false]),
        "a new process must receive one snapshot, without a rollback"
    );
    for (key, record) in known {
        three.sees_record(key, record).await?;
    }
    for member in &members {
        three.sees_up(member).await?;
    }
    Ok(three)
}

/// Marks the members as faulted, so that reporting them as down is not a violation.
fn mark_faulted(world: &World, members: [&Member; 2]) {
    for member in members {
        world.truth.set_fate(&member.me, Fate::Harmed);
    }
}

pub(crate) async fn wiped_store_is_filled_again_from_memory(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    let record = world.record(&one, b"kept");
    let tombstone = world.tombstone(&two);
    one.writes("spec/a", &record).await?;
    two.writes("spec/b", &tombstone).await?;
    let has_claims = world.promises.claims > Guarantee::None;
    let before = if has_claims { Some(holds(&one, "claim/a").await?) } else { None };
    mark_faulted(world, [&one, &two]);
    world.cluster.wipe().await?;
    let known = [("spec/a", &record), ("spec/b", &tombstone)];
    let three = restore_records(world, [one, two], &known).await?;
    if let Some(before) = before {
        let token = acquire_eventually(world, &three, "claim/a").await?;
        ensure!(token > before, "after the wipe the token is {token}, before it was {before}");
    }
    Ok(())
}

pub(crate) async fn older_backup_is_noticed_and_made_good(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    one.writes("spec/a", &world.record(&one, b"old")).await?;
    world.cluster.back_up().await?;
    let newer = world.record(&one, b"newer");
    let new = world.record(&two, b"new");
    one.writes("spec/a", &newer).await?;
    two.writes("spec/b", &new).await?;
    two.sees_record("spec/a", &newer).await?;
    one.sees_record("spec/b", &new).await?;
    mark_faulted(world, [&one, &two]);
    world.cluster.restore().await?;
    restore_records(world, [one, two], &[("spec/a", &newer), ("spec/b", &new)]).await.map(drop)
}

pub(crate) async fn wrong_credentials_are_denied(world: &World) -> Outcome {
    let one = world.join("one").await?;
    let intruder = world.cluster.intruder().await?;
    let asked = intruder.join(world.joining("intruder", new_boot())?);
    let answer = tokio::time::timeout(world.step_timeout(), asked).await;
    match answer {
        Ok(Err(MembershipError::Denied { reason, .. })) if !reason.is_empty() => {}
        other => return Err(Failure::new(format!("a join with wrong credentials gets {other:?}"))),
    }
    one.writes("spec/a", &world.record(&one, b"still works")).await?;
    let up = one.view(|model| model.members.len());
    ensure!(up <= 1, "{up} members are up");
    Ok(())
}

pub(crate) async fn works_encrypted_and_plain(world: &World) -> Outcome {
    let other = world.with_cluster(world.cluster.other_wire().await?);
    for world in [world, &other] {
        let [one, two] = world.members(["one", "two"]).await?;
        let record = world.record(&one, b"value");
        one.writes("spec/a", &record).await?;
        two.sees_record("spec/a", &record).await?;
        two.publish("r", Some(b"runs")).await?;
        one.sees_owned(&two.me, "r", Some(b"runs")).await?;
        one.leave().await?;
        two.sees_down(&one.me, pogo_core::membership::DownReason::Left).await?;
    }
    Ok(())
}

pub(crate) async fn full_store_serves_reads_and_recovers(world: &World) -> Outcome {
    let members = world.members(["one", "two"]).await?;
    let [one, two] = &members;
    let before = world.record(one, b"before");
    one.writes("spec/a", &before).await?;

    let record = world.record(one, b"needs space");
    let write = async || {
        let outcomes = world.attempt(one.records.put(vec![put("spec/b", record.clone())])).await?;
        Ok(outcomes.filter(|outcomes| *outcomes == [PutOutcome::Applied]))
    };
    world.cluster.set_full(true).await?;
    let refused: Outcome<_> = write().await;
    ensure!(refused?.is_none(), "a full store acknowledges a write");

    let keys = [Key::new("spec/a")];
    let read = async || world.attempt(one.records.get(&keys)).await;
    let read = world.eventually("a full store serves a read", read).await?;
    ensure!(read == [Some(before)], "a full store returns {read:?}");

    world.cluster.set_full(false).await?;
    let is_writable = |model: &Model| !model.is_read_only && !model.is_degraded();
    all_see(&members, "that the store is writable again", is_writable).await?;
    world.eventually("a write succeeds again", write).await?;
    two.sees_record("spec/b", &record).await
}
