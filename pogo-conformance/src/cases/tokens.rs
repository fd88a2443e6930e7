//! Cases for claims across sessions, scopes, data loss and epochs (R18).

use pogo_core::{
    id::{ClusterName, Scope},
    membership::MembershipError,
};

use super::{
    claims::{acquire_eventually, deadline, holds, is_refused},
    faults::rejoin_after_loss,
};
use crate::{
    case_environment::{World, new_boot},
    failure::{Outcome, ensure},
    ground_truth::Fate,
    harness::HarnessError,
    member::Member,
};

/// The number of bits below the epoch in a fencing token.
const EPOCH_SHIFT: u32 = 48;

/// Checks that the loss of a claim's record does not free the claim of an isolated holder.
async fn claim_outlasts(
    world: &World,
    [holder, successor]: [Member; 2],
    lose_data: impl Future<Output = Result<(), HarnessError>>,
) -> Outcome {
    let before = holds(&holder, "claim/a").await?;
    let witness = world.record(&holder, b"lost");
    holder.writes("spec/a", &witness).await?;
    successor.sees_record("spec/a", &witness).await?;

    world.cut_off(&holder).await?;
    world.truth.set_fate(&successor.me, Fate::Harmed);
    lose_data.await?;

    let successor = rejoin_after_loss(world, successor).await?;
    let after = acquire_eventually(world, &successor, "claim/a").await?;
    let overlap = deadline(&holder)?.since(world.now());
    ensure!(overlap.is_zero(), "after the data loss, the claim has two holders for {overlap:?}");
    ensure!(after > before, "after the data loss, token {after} follows {before}");
    Ok(())
}

pub(crate) async fn isolated_holder_keeps_its_claim_after_a_wipe(world: &World) -> Outcome {
    let members = world.members(["one", "two"]).await?;
    claim_outlasts(world, members, world.cluster.wipe()).await
}

pub(crate) async fn isolated_holder_keeps_its_claim_after_a_restore(world: &World) -> Outcome {
    let members = world.members(["one", "two"]).await?;
    world.cluster.back_up().await?;
    claim_outlasts(world, members, world.cluster.restore()).await
}

pub(crate) async fn claim_lasts_as_long_as_its_session(world: &World) -> Outcome {
    let [former, two] = world.members(["one", "two"]).await?;
    let before = holds(&former, "claim/a").await?;

    let window = world.lease().max(world.detection()) * 5 / 4;
    let is_up = || two.view(|model| model.is_up(&former.me));
    world.holds_throughout(window, "the holder is up", is_up).await?;
    is_refused(&two, "claim/a", &former, before).await?;

    world.truth.set_fate(&former.me, Fate::Replaced);
    let second = world.join_with(world.joining("one", former.me.boot)?).await?;
    let after = acquire_eventually(world, &second, "claim/a").await?;
    ensure!(after > before, "the next session gets token {after} after {before}");

    // The response does not matter, as long as the claim of the new session remains.
    drop(former.release("claim/a").await);
    is_refused(&two, "claim/a", &second, after).await
}

pub(crate) async fn claims_of_other_clusters_and_scopes_do_not_conflict(world: &World) -> Outcome {
    let one = world.join("one").await?;
    holds(&one, "claim/a").await?;

    let mut other_cluster = world.joining("two", new_boot())?;
    other_cluster.cluster = ClusterName::new(format!("{}-b", world.name))?;
    let mut other_scope = world.joining("three", new_boot())?;
    other_scope.scope = Scope::new("other")?;

    for join in [other_cluster, other_scope] {
        let outsider = world.join_with(join).await?;
        // Tokens of different scopes are not comparable.
        world.truth.forget_grants();
        holds(&outsider, "claim/a").await?;
    }
    Ok(())
}

pub(crate) async fn raised_epoch_applies_to_later_tokens(world: &World) -> Outcome {
    let one = world.join("one").await?;
    let claims = one.claims()?;
    let current = holds(&one, "claim/a").await?.get() >> EPOCH_SHIFT;

    let reported = one.bounded("epoch", claims.epoch(0)).await??;
    ensure!(
        reported.is_none_or(|epoch| epoch.number == current),
        "the epoch is reported as {reported:?}, but a token has {current}"
    );

    // Raising the epoch may end the session.
    world.truth.set_fate(&one.me, Fate::Harmed);
    let raised = current + 5;
    match one.bounded("epoch", claims.epoch(raised)).await? {
        Err(MembershipError::Unsupported { .. }) => return Ok(()),
        response => response?,
    };
    one.crash().await;

    let two = world.join("two").await?;
    // A lower value must change nothing.
    two.bounded("epoch", two.claims()?.epoch(raised - 1)).await??;
    let epoch = acquire_eventually(world, &two, "claim/b").await?.get() >> EPOCH_SHIFT;
    ensure!(epoch >= raised, "the epoch was raised to {raised}, but a later token has {epoch}");
    Ok(())
}
