//! Decides which kinds are sharded.

use std::num::NonZeroU16;

use pogo_backend::store::log_store::{Intent, StoreError};
use pogo_core::{
    id::Kind,
    membership::{
        MembershipError,
        rows::{Home, RowResponse},
    },
};

use crate::{
    error::broken,
    requests::{Shared, request},
    values::{Reply, column},
};

/// Uses the lanes of records, so that a member without sharded kinds opens no further connection.
pub(super) async fn decide(
    shared: &Shared,
    wishes: &[Home],
) -> Result<RowResponse, MembershipError> {
    let kinds = column(wishes, |home| home.kind.as_str());
    let shards = column(wishes, |home| i64::from(home.shards.get()));
    let intent = if wishes.is_empty() { Intent::Read } else { Intent::Write };
    request(shared, intent, "homes_v2", &[&kinds, &shards], parse).await.map(RowResponse::Homes)
}

pub(super) async fn remove(shared: &Shared, kind: &Kind) -> Result<RowResponse, MembershipError> {
    request(shared, Intent::Write, "remove_home_v2", &[&kind.as_str()], |_| Ok(())).await?;
    decide(shared, &[]).await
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
