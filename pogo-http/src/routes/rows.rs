//! Adds the entities of sharded kinds to a listing. They are in the store, so a request must say which ones it wants.

use axum::http::StatusCode;
use pogo_core::{
    id::Kind,
    node::{ChildInfo, Listing},
};
use pogo_runtime::{
    Supervisor,
    internal::sharding::{self, RowListing},
};

use super::filter::Filter;
use crate::error::ApiError;

/// The most rows of one kind that a request without a limit returns, and that any request may pass over.
const MAX_ROWS: usize = 10_000;
/// The statuses that have an index.
const FLAGGED: [&str; 3] = ["backoff", "paused", "quarantined"];

/// Adds the rows that match `filter` to `children`, which stays sorted and within the limit.
pub(super) async fn add(
    member: &Supervisor<()>,
    filter: &Filter,
    children: &mut Vec<ChildInfo>,
) -> Result<(), ApiError> {
    let kinds = sharding::sharded_kinds(member);
    // Rows have no labels, and are not local to a member.
    if kinds.is_empty() || filter.listing != Listing::Global || !filter.labels.is_empty() {
        return Ok(());
    }

    if filter.ids.is_empty() {
        for listing in kinds.into_iter().flat_map(|kind| listings(filter, &kind)) {
            children.extend(read(member, filter, listing).await?);
        }
    } else {
        let ids = filter.ids.iter().filter_map(|id| id.parse().ok());
        for id in ids.filter(|id| sharding::is_row(member, id) && filter.paging.includes(id)) {
            children.extend(member.lookup(&id).await?.filter(|it| filter.matches(it)));
        }
    }

    children.sort_by(|a, b| a.id.cmp(&b.id));
    children.dedup_by(|a, b| a.id == b.id);
    children.truncate(filter.paging.limit());
    Ok(())
}

/// Returns the ranges of `kind` that the filter asks for. A search matches only the start of a name or an id.
fn listings(filter: &Filter, kind: &Kind) -> Vec<RowListing> {
    let start = format!("{kind}/");
    let given = filter.paging.prefix.as_deref().unwrap_or_default();
    let is_flagged =
        !filter.statuses.is_empty() && filter.statuses.iter().all(|it| FLAGGED.contains(&&**it));

    let is_named = given.starts_with(&start) || filter.kinds.contains(kind.as_str());
    let is_excluded = !filter.kinds.is_empty() && !filter.kinds.contains(kind.as_str());
    if is_excluded || !(is_named || is_flagged) {
        return Vec::new();
    }

    let with_start = |text: &String| {
        if text.starts_with(&start) { text.clone() } else { format!("{start}{text}") }
    };
    let mut prefixes: Vec<_> = filter.searches.iter().map(with_start).collect();
    if prefixes.is_empty() {
        prefixes.push(start.clone());
    }

    let narrowed = prefixes.into_iter().filter_map(|prefix| {
        if given.starts_with(&prefix) {
            Some(given.to_owned())
        } else {
            prefix.starts_with(given).then_some(prefix)
        }
    });
    let after = &filter.paging.after;
    narrowed
        .map(|prefix| RowListing { kind: kind.clone(), prefix, after: after.clone(), is_flagged })
        .collect()
}

async fn read(
    member: &Supervisor<()>,
    filter: &Filter,
    mut listing: RowListing,
) -> Result<Vec<ChildInfo>, ApiError> {
    let limit = filter.paging.limit();
    let mut found = Vec::new();
    let mut passed = 0;

    while found.len() < limit {
        let (last, page) = sharding::list(member, listing.clone()).await?;
        if last.is_none() {
            break;
        }
        listing.after = last;

        let (matching, others): (Vec<_>, Vec<_>) =
            page.into_iter().partition(|it| filter.matches(it));
        found.extend(matching);
        passed += others.len();

        if passed > MAX_ROWS || (limit == usize::MAX && found.len() > MAX_ROWS) {
            let error = format!(
                "the sharded kind {:?} has more than {MAX_ROWS} entities here: give a limit, or a longer prefix",
                listing.kind
            );
            return Err(ApiError::new(StatusCode::BAD_REQUEST, "too_many", error));
        }
    }
    Ok(found)
}
