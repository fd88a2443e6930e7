//! Keeps the tenants, their events and the fenced offsets in PostgreSQL.

use pogo::prelude::*;
use sqlx::{PgPool, query, query_as, query_scalar, raw_sql};

use crate::database::{Database, Result};

/// Fences all earlier workers. A restart on the same member can keep its token, so an equal one is accepted.
const SUBSCRIBE: &str = "
INSERT INTO offsets (tenant, token) VALUES ($1, $2::numeric)
ON CONFLICT (tenant) DO UPDATE SET token = excluded.token WHERE offsets.token <= excluded.token
RETURNING position";

const READ: &str = "
SELECT position, cents FROM events WHERE tenant = $1 AND position > $2 ORDER BY position LIMIT $3";

/// This is a single statement, because a worker that froze in a transaction would block its successor.
const ADVANCE: &str = "
UPDATE offsets SET position = $4, total = total + $5
WHERE tenant = $1 AND token = $2::numeric AND position = $3";

pub(crate) struct Subscription {
    tenant: String,
    token: String,
}

pub(crate) async fn connect(url: &str) -> Result<PgPool> {
    let pool = PgPool::connect(url).await?;
    raw_sql(include_str!("migration.sql")).execute(&pool).await?;
    Ok(pool)
}

impl Database for PgPool {
    type State = ();
    type Subscription = Subscription;

    async fn tenants(self) -> Result<Vec<(String, u16)>> {
        let rows: Vec<(String, i16)> =
            query_as("SELECT name, cost FROM tenants").fetch_all(&self).await?;
        Ok(rows.into_iter().map(|(name, cost)| (name, cost.unsigned_abs())).collect())
    }

    async fn digests(self) -> Result<Vec<(String, String)>> {
        Ok(query_as("SELECT tenant, schedule FROM digests").fetch_all(&self).await?)
    }

    async fn batch(&self, tenant: &str) -> Result<i64> {
        let batch = query_scalar("SELECT batch FROM tenants WHERE name = $1").bind(tenant);
        Ok(batch.fetch_one(self).await?)
    }

    async fn subscribe(&self, tenant: &str, cx: &ChildContext) -> Result<(Subscription, i64)> {
        // Gossip and libp2p have no tokens. The comparison of positions still counts each event once.
        let token = cx.token().map_or(0, FencingToken::get).to_string();

        let offset = query_scalar(SUBSCRIBE).bind(tenant).bind(&token).fetch_optional(self).await?;
        let offset = offset.ok_or(
            "another worker has stored a higher token; after a change of backend, set `offsets.token` to 0",
        )?;
        Ok((Subscription { tenant: tenant.to_owned(), token }, offset))
    }

    async fn process(&self, subscription: &Subscription, offset: i64, batch: i64) -> Result<i64> {
        let Subscription { tenant, token } = subscription;
        let events: Vec<(i64, i32)> =
            query_as(READ).bind(tenant).bind(offset).bind(batch).fetch_all(self).await?;

        let Some(&(next, _)) = events.last() else { return Ok(offset) };
        let sum: i64 = events.iter().map(|&(_, cents)| i64::from(cents)).sum();

        let advance = query(ADVANCE).bind(tenant).bind(token).bind(offset).bind(next).bind(sum);
        if advance.execute(self).await?.rows_affected() == 0 {
            return Err(
                "the write was rejected: another run has changed the token or offset".into()
            );
        }
        Ok(next)
    }
}
