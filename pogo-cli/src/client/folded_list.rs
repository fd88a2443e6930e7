//! The default table of `pogo children`, in which a sharded kind is one row and working pollers are omitted.

use std::collections::{BTreeMap, BTreeSet};

use hyper::Method;
use pogo::{ChildInfo, cluster::MemberView};
use pogo_http::folding::{Role, Roles, ShardedItem, is_folded, unhealthy_entity};

use super::{
    api::Client,
    children::COLUMN_LIMITS,
    display, groups,
    outcome::{Answered, ClientError},
    paging::Paging,
    printing::print,
    table::table_with_limits,
};
use crate::text::segment;

pub(super) async fn show(
    client: &Client,
    query: &str,
    paging: &Paging,
) -> Result<Answered, ClientError> {
    let members: Vec<MemberView> = client.agent.request(Method::GET, "/v1/members", None).await?;
    let roles = Roles::new(&members);

    let is_listed = |child: &ChildInfo| !is_folded(&roles, child) || paging.names_kind(&child.kind);
    let page = paging.fetch_counting(client, query, is_listed).await?;
    let (mut listed, folded): (Vec<_>, Vec<_>) = page.children.iter().cloned().partition(is_listed);
    listed.extend(folded.iter().filter_map(unhealthy_entity));

    let notes = groups::mixed_specs(client, &listed).await;
    let mut rows = BTreeMap::new();
    for child in &listed {
        rows.insert(child.id.clone(), display::child_with_note(child, notes.get(&child.id)));
    }

    let kinds = sharded_kinds(client, &roles, &folded).await?;
    let rows: Vec<_> = kinds.iter().map(display::sharded_kind).chain(rows.into_values()).collect();
    print(&table_with_limits(display::CHILD, &rows, COLUMN_LIMITS))?;

    page.report_cut();
    Ok(Answered::Done)
}

/// Returns the kinds that have shards among `folded`. The shares need all shards, including those that a filter has omitted.
async fn sharded_kinds(
    client: &Client,
    roles: &Roles,
    folded: &[ChildInfo],
) -> Result<Vec<ShardedItem>, ClientError> {
    let shards = folded.iter().filter(|child| roles.of(&child.kind) == Some(Role::Shard));
    let kinds: BTreeSet<_> = shards.map(|shard| segment(shard.kind.as_str())).collect();
    if kinds.is_empty() {
        return Ok(Vec::new());
    }

    let path = format!("/v1/children?kind={}", Vec::from_iter(kinds).join("&kind="));
    let shards: Vec<ChildInfo> = client.agent.request(Method::GET, &path, None).await?;
    Ok(ShardedItem::all(&shards))
}
