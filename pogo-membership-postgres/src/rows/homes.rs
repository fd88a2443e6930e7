//! Decides which kinds are sharded.

use std::num::NonZeroU16;

use pogo_core::{
    id::Kind,
    membership::{
        MembershipError,
        rows::{Home, RowResponse},
    },
    store::log_store::{Intent, StoreError},
};

use super::SCHEMA_VERSION;
use crate::{
    NAME,
    error::broken,
    requests::{Shared, request},
    values::{Reply, column},
};

/// Uses the lanes of records, so that a member without sharded kinds opens no further connection.
pub(super) async fn decide(
    shared: &Shared,
    wishes: &[Home],
) -> Result<RowResponse, MembershipError> {
    let config = &shared.store.config;
    let has_tables = has_tables(shared).await?;

    if let Some(Home { kind, .. }) = wishes.first() {
        let needs = |what: &str| MembershipError::Misconfigured {
            backend: NAME,
            reason: format!("the sharded kind {kind:?} needs {what}"),
        };
        if !has_tables {
            let remedy = config.schema.remedy(&shared.store.cluster);
            return Err(needs(&format!("version {SCHEMA_VERSION} of the schema: {remedy}")));
        }
        if !config.is_lossless && !config.accepts_lost_rows {
            return Err(needs(
                "a server whose failovers lose no commit, because members cannot repair lost rows: declare that with \
                 `lossless=yes` in the URL, or accept such losses with `accept_lost_rows=yes`",
            ));
        }
    }
    if !has_tables {
        return Ok(RowResponse::Homes(Vec::new()));
    }

    let kinds = column(wishes, |home| home.kind.as_str());
    let shards = column(wishes, |home| i64::from(home.shards.get()));
    let intent = if wishes.is_empty() { Intent::Read } else { Intent::Write };
    request(shared, intent, "homes_v2", &[&kinds, &shards], parse).await.map(RowResponse::Homes)
}

pub(super) async fn remove(shared: &Shared, kind: &Kind) -> Result<RowResponse, MembershipError> {
    request(shared, Intent::Write, "remove_home_v2", &[&kind.as_str()], |_| Ok(())).await?;
    decide(shared, &[]).await
}

async fn has_tables(shared: &Shared) -> Result<bool, MembershipError> {
    let (connection, link) = shared.link.connection()?;
    let schema = &shared.store.config.schema;

    let has_tables = connection.has_schema(&connection.reads, schema, SCHEMA_VERSION).await;
    has_tables.map_err(|failure| shared.failed(link, failure, Intent::Read))
}

pub(super) fn parse(reply: &Reply) -> Result<Vec<Home>, StoreError> {
    let kinds: Vec<&str> = reply.get("out_kinds")?;
    let shards: Vec<i32> = reply.get("out_shards")?;

    let home = |(kind, shards): (&str, i32)| {
        Some(Home { kind: kind.parse().ok()?, shards: NonZeroU16::new(shards.try_into().ok()?)? })
    };
    let homes: Option<_> = kinds.into_iter().zip(shards).map(home).collect();
    homes.ok_or_else(|| broken("the table `homes` has an invalid row: restore it"))
}
