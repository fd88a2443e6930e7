//! Decides in which home each saved entity is restored, and keeps sharded kinds closed until all their data is back (R49).
//!
//! The target decides: a kind becomes rows if the store has its home, and children otherwise. Only if no member runs a kind
//! yet does it keep the home that it had.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use pogo_core::{
    id::{ChildId, Kind},
    membership::rows::{Home, PageQuery, RowRequest},
    mutant::is_mutated,
    node::features::snapshot::{ClusterSnapshot, Coverage, SavedHome},
};

use super::{
    SnapshotError, file::IndexedChild, restore::RestoreOptions, source::Source, spool::Slot,
};
use crate::{
    handle::access::{Access, AccessError},
    operations::{
        loss::{loss_record, record_loss},
        rows::census::read_census,
    },
};

/// The saved entities that are restored as rows.
pub(super) struct RowTargets {
    /// Their kinds.
    pub(super) homes: BTreeMap<Kind, Home>,
    /// The homes that the store lacks so far.
    new_homes: Vec<Home>,
    /// The chunks of the snapshot. They can also have rows that become children.
    pub(super) chunks: Vec<Slot<Bytes>>,
    /// The saved children that become rows.
    pub(super) children: Vec<IndexedChild>,
    pub(super) count: usize,
    /// Whether the kinds are empty and closed while their rows are written.
    pub(super) is_bulk: bool,
    /// Whether an earlier attempt has written all rows and opened their kinds.
    pub(super) are_restored: bool,
}

pub(super) fn kind_of(id: &ChildId) -> &str {
    id.as_str().split_once('/').map_or("", |(kind, _)| kind)
}

/// Returns the error for the `count` entities of `kind`.
fn refusal(kind: &Kind, count: usize, reason: String) -> SnapshotError {
    match ChildId::new(format!("{kind}/")) {
        Ok(id) => SnapshotError::CannotRun { count, id, reason },
        Err(error) => SnapshotError::File { reason: error.to_string() },
    }
}

impl RowTargets {
    /// Divides a snapshot between the homes, without changing the cluster. Returns what is restored as children too.
    ///
    /// `has_all_rows` means that an earlier attempt has written the rows.
    pub(super) async fn plan(
        member: &Access,
        outline: &ClusterSnapshot,
        (children, chunks): (Vec<IndexedChild>, Vec<Slot<Bytes>>),
        source: &Source,
        options: RestoreOptions,
        has_all_rows: bool,
    ) -> Result<(Self, Vec<IndexedChild>), SnapshotError> {
        member.retrying(|| member.check_synced()).await?;
        member.retrying(|| record_loss(member)).await?;
        let mut homes = member.stored_homes().await?;

        let mut new_homes = Vec::new();
        for saved in
            outline.homes.iter().filter(|saved| homes.iter().all(|home| home.kind != saved.kind))
        {
            if let Some(shards) = member.homes().new_count()
                && !is_used(member, &saved.kind).await?
            {
                new_homes.push(Home { kind: saved.kind.clone(), shards });
            }
        }
        if let Some(Home { kind, .. }) = new_homes.first().filter(|_| !options.allow_pending) {
            let reason =
                "no member runs its kind (add a suitable member, or use the allow-pending option)";
            return Err(refusal(kind, saved_rows(outline, kind), reason.to_owned()));
        }
        homes.extend(new_homes.iter().cloned());

        let is_row = |id: &ChildId| homes.iter().any(|home| home.kind.as_str() == kind_of(id));
        let (converted, mut children): (Vec<_>, Vec<_>) =
            children.into_iter().partition(|child| is_row(&child.stateless.id));

        let kinds: BTreeSet<_> =
            converted.iter().map(|child| kind_of(&child.stateless.id)).collect();
        homes.retain(|home| {
            kinds.contains(home.kind.as_str()) || saved_rows(outline, &home.kind) > 0
        });
        let count = converted.len()
            + homes.iter().map(|home| saved_rows(outline, &home.kind)).sum::<usize>();

        let mut targets = Self {
            homes: homes.into_iter().map(|home| (home.kind.clone(), home)).collect(),
            new_homes,
            chunks,
            children: converted,
            count,
            is_bulk: outline.coverage != Coverage::Selection && !options.overwrite,
            are_restored: false,
        };
        if targets.is_bulk && has_all_rows {
            let closed = closed_kinds(member).await?;
            targets.are_restored = targets.homes.keys().all(|kind| !closed.contains(kind));
        }

        targets.check_kinds()?;
        targets.check_sizes(source).await?;
        targets.check_empty(member).await?;

        children.extend(targets.rows_as_children(member, &outline.homes, source).await?);
        Ok((targets, children))
    }

    /// Refuses a child that has the id of a sharded entity, but another kind.
    fn check_kinds(&self) -> Result<(), SnapshotError> {
        let is_foreign = |child: &&IndexedChild| {
            let spec = child.stateless.runnable_spec();
            spec.is_some_and(|spec| spec.kind.as_str() != kind_of(&spec.id))
        };

        let mut foreign = self.children.iter().filter(is_foreign);
        let Some(first) = foreign.next() else { return Ok(()) };
        let reason = "its id belongs to a sharded kind".to_owned();
        Err(SnapshotError::CannotRun {
            count: 1 + foreign.count(),
            id: first.stateless.id.clone(),
            reason,
        })
    }

    /// Refuses a bulk restore into a kind that is in use. Tags have no order, so nothing shows whether a row is newer.
    async fn check_empty(&self, member: &Access) -> Result<(), SnapshotError> {
        if !self.is_bulk || self.are_restored || self.homes.len() == self.new_homes.len() {
            return Ok(());
        }

        // A closed kind has only the rows of an earlier attempt, or those that a loss of data has left.
        let closed = closed_kinds(member).await?;
        for kind in self.homes.keys().filter(|kind| !closed.contains(kind)) {
            let query = PageQuery { with_values: false, ..PageQuery::new(kind.clone(), 1) };

            if !member.retrying(|| member.page_rows(query.clone())).await?.is_empty() {
                let reason = format!(
                    "the sharded kind {kind:?} already has entities, which may be newer (restore single ids, \
                     or restore into a new scope)"
                );
                return Err(refusal(kind, self.count, reason));
            }
        }
        Ok(())
    }

    /// Returns the saved rows whose kinds are not sharded here.
    async fn rows_as_children(
        &self,
        member: &Access,
        saved: &[SavedHome],
        source: &Source,
    ) -> Result<Vec<IndexedChild>, SnapshotError> {
        let unsharded: Vec<_> =
            saved.iter().filter(|home| !self.homes.contains_key(&home.kind)).collect();
        let mut children = Vec::new();

        for chunk in self.chunks.iter().filter(|_| !unsharded.is_empty()) {
            for (row, location) in source.rows(chunk.clone()).await? {
                let Some(home) = unsharded.iter().find(|home| home.kind.as_str() == row.kind())
                else {
                    continue;
                };

                let settings =
                    member.kinds().code(&home.kind).and_then(|code| code.entity_settings());
                let configured =
                    settings.and_then(|settings| settings.spec(row.id.clone(), &home.kind));
                let spec = configured.unwrap_or_else(|| home.spec_of(row.id.clone()));

                let Some(child) = row.to_child(spec, home.saved_at) else {
                    let reason = "it cannot be stored as a child".to_owned();
                    return Err(SnapshotError::CannotRun { count: 1, id: row.id, reason });
                };
                children.push(IndexedChild::new(&child, location));
            }
        }
        Ok(children)
    }

    /// Creates the homes. In a bulk restore, no entity of these kinds then runs until [`open_kinds`].
    pub(super) async fn prepare(&self, member: &Access) -> Result<(), SnapshotError> {
        if self.are_restored {
            return Ok(());
        }

        if !self.new_homes.is_empty() {
            let stored = member.put_homes(&self.new_homes).await?;
            if let Some(home) = self.new_homes.iter().find(|home| !stored.contains(home)) {
                return Err(refusal(
                    &home.kind,
                    self.count,
                    "its kind has got children".to_owned(),
                ));
            }
        }

        if self.is_bulk && !self.homes.is_empty() && !is_mutated("restore closes no kind") {
            close_kinds(member, self.homes.keys().cloned().collect()).await?;
        }
        Ok(())
    }
}

fn saved_rows(outline: &ClusterSnapshot, kind: &Kind) -> usize {
    outline.homes.iter().find(|home| home.kind == *kind).map_or(0, |home| home.rows)
}

/// Returns whether a kind without a home has members or children.
async fn is_used(member: &Access, kind: &Kind) -> Result<bool, SnapshotError> {
    let name = kind.clone();
    let is_offered = member.read(move |node| node.is_kind_offered(&name)).await?;
    Ok(is_offered || !member.handle().children_page(&format!("{kind}/"), None, 1).await?.is_empty())
}

async fn closed_kinds(member: &Access) -> Result<Vec<Kind>, AccessError> {
    if member.stored_homes().await?.is_empty() {
        return Ok(Vec::new());
    }

    let kinds = member.retrying(|| read_census(member)).await?.into_iter();
    Ok(kinds.filter(|census| census.is_closed).map(|census| census.home.kind).collect())
}

/// Keeps the entities of these kinds from running, in addition to those that are closed already.
pub(in crate::operations) async fn close_kinds(
    member: &Access,
    mut kinds: Vec<Kind>,
) -> Result<(), AccessError> {
    kinds.extend(closed_kinds(member).await?);
    member.retrying(|| member.ask_rows(RowRequest::Close(kinds.clone()))).await.map(drop)
}

/// Opens all kinds, except those that a loss of data keeps closed. Returns whether it has opened any.
pub(in crate::operations) async fn open_kinds(member: &Access) -> Result<bool, AccessError> {
    let closed = closed_kinds(member).await?;
    if closed.is_empty() {
        return Ok(false);
    }

    let lost = loss_record(member).await?.closed_kinds();
    if closed.iter().all(|kind| lost.contains(kind)) {
        return Ok(false);
    }

    member.retrying(|| member.ask_rows(RowRequest::Close(lost.clone()))).await?;
    Ok(true)
}
