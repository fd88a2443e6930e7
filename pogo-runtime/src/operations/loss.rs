//! Records a known loss of data, and keeps sharded kinds closed until an operator restores them or accepts it (R51).
//! Also reports and accepts the loss that the backend suspects after a failover.

use std::{collections::BTreeMap, fmt, time::Duration};

use bytes::Bytes;
use pogo_core::{
    id::Kind,
    membership::rows::{FailoverVerdict, Loss, RowRequest, RowResponse},
    mutant::is_mutated,
    record::{Key, Record, Stamp},
    stored::LOSS_KEY,
};
use serde::{Deserialize, Serialize};

use super::{
    shards::own_homes,
    snapshot::{
        SnapshotError,
        row_targets::{close_kinds, open_kinds},
    },
};
use crate::{
    LOG,
    handle::{
        access::{Access, AccessError, rows::mismatch},
        supervisor::Supervisor,
    },
};

/// The record names this many of the latest losses.
const REMEMBERED_LOSSES: usize = 16;
/// Takes the place of the kind in a loss that can affect every child.
const WHOLE_STORE: &str = "@store";
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// What a loss means for the entities of one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Consequence {
    /// They do not run.
    Closed,
    /// They run, but a restore has combined two instants.
    Mixed,
    /// They run, but a restore has left out saved entities.
    Incomplete,
    /// They run, but an operator can no longer choose a fork.
    LostForks,
    /// A failover may have lost writes, so this member uses no state and acquires no claim.
    #[serde(skip)]
    Withheld,
    /// A failover may have lost writes, but this member has the waiver.
    #[serde(skip)]
    Suspected,
    /// They run with what the store has kept.
    #[serde(other)]
    RolledBack,
}

/// The losses of a scope.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LossRecord {
    /// The store generations that have lost data, so that a member that returns late does not report its loss again.
    generations: Vec<u64>,
    /// The affected kinds. It is empty once the loss is repaired or accepted.
    pub(super) kinds: BTreeMap<Kind, Consequence>,
    /// Whether the restore that has begun since the loss leaves only the snapshot's instant. `None` if none has begun.
    pub(super) is_restore_exact: Option<bool>,
}

impl LossRecord {
    pub(super) fn decode(record: Option<&Record>) -> Self {
        let value = record.and_then(|record| record.value.as_ref());
        value.and_then(|value| serde_json::from_slice(value).ok()).unwrap_or_default()
    }

    pub(super) fn closed_kinds(&self) -> Vec<Kind> {
        let closed = self.kinds.iter().filter(|(_, state)| **state == Consequence::Closed);
        closed.map(|(kind, _)| kind.clone()).collect()
    }

    fn add(&mut self, generation: u64, kinds: &BTreeMap<Kind, Consequence>) {
        if kinds.is_empty() || self.generations.contains(&generation) {
            return;
        }

        self.generations.insert(0, generation);
        self.generations.truncate(REMEMBERED_LOSSES);
        self.is_restore_exact = None;

        let closed = self.closed_kinds();
        let others = kinds.iter().filter(|(kind, _)| !closed.contains(kind));
        self.kinds.extend(others.map(|(kind, consequence)| (kind.clone(), *consequence)));
    }

    pub(super) fn clear(&mut self) {
        self.kinds.clear();
        self.is_restore_exact = None;
    }
}

/// A kind whose entities are affected by a loss of data in the store, or by its restore. Its `Display` has the consequence and the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataLoss {
    kind: Kind,
    consequence: Consequence,
}

impl DataLoss {
    /// Describes a suspected loss, if the verdict has one.
    fn of_failover(verdict: FailoverVerdict) -> Option<Self> {
        let FailoverVerdict::Suspected { is_withholding } = verdict else { return None };
        let consequence =
            if is_withholding { Consequence::Withheld } else { Consequence::Suspected };
        Some(Self { kind: Kind::new(WHOLE_STORE).ok()?, consequence })
    }

    /// Returns the kind. It is `@store` for a failover that may have lost writes of any kind.
    pub const fn kind(&self) -> &Kind {
        &self.kind
    }

    /// Returns whether the loss keeps the kind's entities from running.
    pub fn is_closed(&self) -> bool {
        matches!(self.consequence, Consequence::Closed | Consequence::Withheld)
    }
}

impl fmt::Display for DataLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.consequence {
            Consequence::Closed => {
                "the store has lost data, so its entities do not run; restore them with `pogo snapshot restore FILE`, or \
                 continue with what is left"
            }
            Consequence::Withheld => {
                "the database has failed over without synchronous replication and may have lost acknowledged writes, so \
                 entities and singletons wait; keep the members running, and continue with what is left"
            }
            Consequence::Suspected => {
                "the database has failed over without synchronous replication and may have lost acknowledged writes; check \
                 rules such as totals, and then acknowledge the loss"
            }
            Consequence::RolledBack => {
                "the store has lost recent writes, so a message can be lost or applied twice; check rules such as totals, \
                 and then acknowledge the loss"
            }
            Consequence::Incomplete => {
                "a restore has skipped saved entities, which were created or deleted in the meantime; restore them with \
                 `--id ID --overwrite` if necessary, and then acknowledge the loss"
            }
            Consequence::LostForks => {
                "the store has lost forks that were not yet chosen or discarded; restore a snapshot if you need their states, \
                 and then acknowledge the loss"
            }
            Consequence::Mixed => {
                "a restore has combined lost entities with others from another time, so a message can be lost or applied \
                 twice; check rules such as totals, and then acknowledge the loss"
            }
        })?;
        f.write_str(" with `pogo snapshot restore --accept-loss`")
    }
}

/// # Lost data
impl<B> Supervisor<B> {
    /// Returns the kinds that are affected by a loss of data in the store, until it is repaired or [accepted](Self::accept_loss).
    ///
    /// Only a member that was running before a loss can detect it. It then records the loss for all members. On PostgreSQL,
    /// every member also reports a failover for which there is no evidence that it has kept all writes.
    ///
    /// # Errors
    /// Returns [`SnapshotError`] if the supervisor has stopped or is disconnected, or if a request fails.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn data_losses(&self) -> Result<Vec<DataLoss>, SnapshotError> {
        let member = &self.access();
        member.check_synced().await?;
        record_loss(member).await?;

        let stored = member.get_records(vec![Key::new(LOSS_KEY)]).await?.pop().flatten();
        let kinds = LossRecord::decode(stored.as_ref()).kinds.into_iter();
        let known = kinds.map(|(kind, consequence)| DataLoss { kind, consequence });

        let suspected = DataLoss::of_failover(failover_verdict(member).await?);
        Ok(suspected.into_iter().chain(known).collect())
    }

    /// Accepts the [reported losses](Self::data_losses), and returns their kinds. Closed kinds run again with the rows that
    /// the store has, and their lost entities start empty. A kind stays closed if its restore is unfinished.
    ///
    /// # Errors
    /// Returns [`SnapshotError`] if the supervisor has stopped, or if a request keeps failing for 30 s.
    ///
    /// # Cancel safety
    /// If the future is dropped, the loss may or may not be accepted. Repeat the call.
    pub async fn accept_loss(&self) -> Result<Vec<Kind>, SnapshotError> {
        let member = &self.access();
        member.retrying(|| record_loss(member)).await?;

        let before = change_loss_record(member, LossRecord::clear).await?;
        if self.unfinished_restore().await?.is_none() {
            open_kinds(member).await?;
        }

        let suspected =
            DataLoss::of_failover(member.retrying(|| ask_failover(member, true)).await?);
        Ok(suspected.map(|loss| loss.kind).into_iter().chain(before.kinds.into_keys()).collect())
    }
}

pub(super) async fn failover_verdict(member: &Access) -> Result<FailoverVerdict, AccessError> {
    ask_failover(member, false).await
}

async fn ask_failover(member: &Access, accept: bool) -> Result<FailoverVerdict, AccessError> {
    if !member.homes().has_rows() {
        return Ok(FailoverVerdict::Safe);
    }

    let response = member.ask_rows(RowRequest::Failover { accept }).await?;
    if let RowResponse::Failover(verdict) = response { Ok(verdict) } else { Err(mismatch()) }
}

/// Records the loss that this process has detected, if any. Until then, its backend refuses to serve rows.
pub(super) async fn record_loss(member: &Access) -> Result<(), AccessError> {
    if !member.homes().has_rows() {
        return Ok(());
    }

    let mut recorded = None;
    while let Some(loss) = unrecorded_loss(member, recorded).await? {
        let kinds = affected_kinds(member, loss).await?;
        if !is_mutated("loss closes no kind") {
            change_loss_record(member, |record| record.add(loss.generation, &kinds)).await?;
        }

        // Only a kind with a home can be closed. Without one, reads would find no entities.
        member.put_homes(&own_homes(member)).await?;
        close_lost_kinds(member).await?;
        recorded = Some(loss);
    }
    Ok(())
}

/// Records the kinds whose forks the store has lost. The status has reported those forks until now.
async fn record_lost_forks(member: &Access) -> Result<(), AccessError> {
    let kinds = member.read(|node| node.kinds_with_lost_forks().clone()).await?;
    if kinds.is_empty() {
        return Ok(());
    }

    let add = |record: &mut LossRecord| {
        for kind in &kinds {
            record.kinds.entry(kind.clone()).or_insert(Consequence::LostForks);
        }
    };
    change_loss_record(member, add).await.map(drop)
}

async fn unrecorded_loss(
    member: &Access,
    recorded: Option<Loss>,
) -> Result<Option<Loss>, AccessError> {
    let response = member.ask_rows(RowRequest::Loss { recorded }).await?;
    if let RowResponse::Loss(loss) = response { Ok(loss) } else { Err(mismatch()) }
}

async fn affected_kinds(
    member: &Access,
    loss: Loss,
) -> Result<BTreeMap<Kind, Consequence>, AccessError> {
    // A kind without a home has lost all its rows. That is more than the operator has accepted.
    let own = own_homes(member).into_iter().map(|home| home.kind);
    let known = member.homes().sharded_kinds().into_iter().chain(own);
    let mut kinds: BTreeMap<_, _> = known.map(|kind| (kind, Consequence::Closed)).collect();

    let consequence = if loss.is_accepted { Consequence::RolledBack } else { Consequence::Closed };
    kinds.extend(member.stored_homes().await?.into_iter().map(|home| (home.kind, consequence)));
    Ok(kinds)
}

/// Closes the kinds that the record names as closed. The member that has written it may have crashed before this step.
pub(super) async fn close_lost_kinds(member: &Access) -> Result<(), AccessError> {
    let lost = loss_record(member).await?.closed_kinds();
    if lost.is_empty() || member.stored_homes().await?.is_empty() {
        return Ok(());
    }

    tracing::warn!(target: LOG, kinds = ?lost, "sharded kinds are closed, because the store has lost data; see `pogo status`");
    close_kinds(member, lost).await
}

pub(super) async fn loss_record(member: &Access) -> Result<LossRecord, AccessError> {
    Ok(read_loss_record(member).await?.1)
}

async fn read_loss_record(member: &Access) -> Result<(Option<Stamp>, LossRecord), AccessError> {
    let stored =
        member.retrying(|| member.get_records(vec![Key::new(LOSS_KEY)])).await?.pop().flatten();
    Ok((stored.as_ref().map(|record| record.stamp), LossRecord::decode(stored.as_ref())))
}

/// Applies `change` with a compare-and-set, and returns the previous record.
pub(super) async fn change_loss_record(
    member: &Access,
    change: impl Fn(&mut LossRecord),
) -> Result<LossRecord, AccessError> {
    loop {
        let (stamp, before) = read_loss_record(member).await?;
        let mut after = before.clone();
        change(&mut after);

        let value = Bytes::from(serde_json::to_vec(&after).unwrap_or_default());
        if after == before || member.replace_record(Key::new(LOSS_KEY), stamp, Some(value)).await? {
            return Ok(before);
        }
    }
}

/// Waits for the member's next session, and records the loss that its join has detected, if any.
pub(crate) async fn record_after_rejoin(supervisor: Supervisor<()>) {
    let member = &supervisor.access();
    let record = || async {
        member.check_synced().await?;
        record_loss(member).await?;
        record_lost_forks(member).await
    };

    while let Err(AccessError::Backend(error)) = member.retrying(record).await {
        tracing::debug!(target: LOG, %error, "a loss of data cannot be recorded yet");
        if member.sleep(RETRY_DELAY).await.is_err() {
            return;
        }
    }
}
