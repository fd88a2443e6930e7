//! Finds the entities whose outboxes address a kind, without waking them.
//!
//! Only a receiver knows whether it has applied a message. Without it, a sender can neither finish nor cancel a transfer.

use std::collections::BTreeSet;

use pogo_core::{
    entity_format::Outbox,
    id::{ChildId, Kind},
    membership::rows::{DueQuery, Home, PageQuery, RowRequest, RowResponse},
    node::{ChildInfo, Inspect, Listing, Status, features::snapshot::state_json},
    time::WallTime,
};

use crate::{
    handle::access::{
        Access, AccessError,
        rows::{PAGE_ROWS, mismatch},
    },
    host::row::{FAILING, PAUSED, QUARANTINED},
    operations::snapshot::STATEFUL_BATCH,
};

/// The search ends once it has found this many senders.
const MAX_SENDERS: usize = 5;
/// A row with an outbox and without a flag is due within this time, in milliseconds. Later alarms need not be read.
const DUE_WITHIN_MS: u64 = 15 * 60 * 1_000;
/// The most due rows that one request lists.
const DUE_ROWS: u32 = 4_096;

/// A search for the senders of one kind. It ignores the entities of that kind itself.
pub(super) struct SenderSearch<'a, F> {
    member: &'a Access,
    kind: &'a Kind,
    /// Is called after each response of the backend.
    on_response: F,
    found: BTreeSet<ChildId>,
}

impl<'a, F: FnMut()> SenderSearch<'a, F> {
    pub(super) const fn new(member: &'a Access, kind: &'a Kind, on_response: F) -> Self {
        Self { member, kind, on_response, found: BTreeSet::new() }
    }

    /// Returns the first few senders, in either home.
    pub(super) async fn run(mut self) -> Result<Vec<ChildId>, AccessError> {
        self.search_children().await?;

        for home in self.member.stored_homes().await? {
            if home.kind != *self.kind {
                let due = self.due_rows(&home).await?;
                self.search_rows(&due).await?;
                self.search_flagged_rows(&home.kind).await?;
            }
        }
        Ok(self.found.into_iter().take(MAX_SENDERS).collect())
    }

    async fn search_children(&mut self) -> Result<(), AccessError> {
        let member = self.member;
        let kind = self.kind.clone();
        let ids = member.read(move |node| active_entities(node, &kind)).await?;

        for batch in ids.chunks(STATEFUL_BATCH) {
            if self.has_enough() {
                break;
            }

            let records = member.retrying(|| member.get_children(batch)).await?;
            for (id, stored) in batch.iter().zip(records) {
                if let Some(checkpoint) = stored.state.as_ref().and_then(state_json) {
                    self.examine(id, &checkpoint);
                }
            }
            (self.on_response)();
        }
        Ok(())
    }

    /// Lists all rows before any is read, because each attempt to deliver changes a sender's due time.
    async fn due_rows(&mut self, home: &Home) -> Result<Vec<ChildId>, AccessError> {
        let member = self.member;
        let now = member.clock().now().wall.as_millis();
        let mut query = DueQuery {
            kind: home.kind.clone(),
            shards: (0..home.shards.get()).collect(),
            until: WallTime::from_millis(now.saturating_add(DUE_WITHIN_MS)),
            after: None,
            limit: DUE_ROWS,
        };

        let mut ids = Vec::new();
        loop {
            let list = || member.ask_rows(RowRequest::Due(vec![query.clone()]));
            let RowResponse::Due(mut results) = member.retrying(list).await? else {
                return Err(mismatch());
            };
            (self.on_response)();

            let rows = results.pop().unwrap_or_default();
            query.after = rows.last().and_then(|row| Some((row.status.due?, row.id.clone())));
            ids.extend(rows.into_iter().map(|row| row.id));
            if query.after.is_none() {
                return Ok(ids);
            }
        }
    }

    async fn search_rows(&mut self, mut unread: &[ChildId]) -> Result<(), AccessError> {
        let member = self.member;

        while !unread.is_empty() && !self.has_enough() {
            let ids: Vec<_> = unread.iter().take(PAGE_ROWS as usize).cloned().collect();
            let load = || member.load_rows(RowRequest::Load { ids: ids.clone(), confirm: false });
            let rows = member.retrying(load).await?;
            (self.on_response)();

            unread = unread.get(rows.len()..).unwrap_or_default();
            for (id, row) in ids.iter().zip(rows) {
                self.examine(id, &row.contents.unwrap_or_default().value);
            }
        }
        Ok(())
    }

    async fn search_flagged_rows(&mut self, kind: &Kind) -> Result<(), AccessError> {
        let member = self.member;
        let flags = FAILING | PAUSED | QUARANTINED;
        let mut query = PageQuery { flags, ..PageQuery::new(kind.clone(), PAGE_ROWS) };

        while !self.has_enough() {
            let page = member.retrying(|| member.page_rows(query.clone())).await?;
            (self.on_response)();

            let Some((last, _)) = page.last() else { break };
            query.after = Some(last.id.clone());
            for (head, contents) in page {
                self.examine(&head.id, &contents.value);
            }
        }
        Ok(())
    }

    /// A channel without messages counts too, because its sender waits until the receiver has learned that.
    fn examine(&mut self, id: &ChildId, checkpoint: &[u8]) {
        let is_of_kind = |receiver: &ChildId| {
            receiver.as_str().split_once('/').is_some_and(|(kind, _)| kind == self.kind.as_str())
        };

        if Outbox::of(checkpoint).into_receivers().iter().any(is_of_kind) {
            self.found.insert(id.clone());
        }
    }

    fn has_enough(&self) -> bool {
        self.found.len() >= MAX_SENDERS
    }
}

/// Returns the children that may have an outbox, except those of the kind `excluded`. An entity with an outbox is never idle.
fn active_entities(node: Inspect<'_>, excluded: &Kind) -> Vec<ChildId> {
    let entity_kinds = node.entity_kinds();
    let may_have_outbox = |child: &ChildInfo| {
        // Only its code shows whether a kind has entities.
        let may_be_entity =
            || entity_kinds.contains(&child.kind) || !node.is_kind_offered(&child.kind);
        child.status != Status::Idle && child.kind != *excluded && may_be_entity()
    };

    let children = node.children(Listing::Global).into_iter();
    children.filter(may_have_outbox).map(|child| child.id).collect()
}
