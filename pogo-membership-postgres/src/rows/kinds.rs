//! The requests that concern all rows of a kind.

use pogo_backend::store::log_store::StoreError;
use pogo_core::{
    id::Kind,
    membership::rows::{COUNT_LIMIT, Census, RowResponse},
    time::WallTime,
};

use super::{Session, homes};
use crate::values::{Argument, bigint, column};

impl Session<'_> {
    pub(super) async fn close(&self, kinds: &[Kind]) -> Result<RowResponse, StoreError> {
        let lane = &self.connection.rows.bulk;
        self.call(lane, "close_kinds_v2", &[&column(kinds, Kind::as_str)]).await?;
        Ok(RowResponse::Done)
    }

    pub(super) async fn census(&self, overdue_before: WallTime) -> Result<RowResponse, StoreError> {
        let arguments: &[&dyn Argument] =
            &[&bigint(overdue_before.as_millis()), &i64::from(COUNT_LIMIT)];
        let reply = self.call(&self.connection.rows.scans, "census_v2", arguments).await?;

        let closed: Vec<bool> = reply.get("out_closed")?;
        let totals: Vec<i64> = reply.get("totals")?;
        let overdue: Vec<i64> = reply.get("overdue")?;
        let fields =
            homes::parse(&reply)?.into_iter().zip(closed).zip(totals.into_iter().zip(overdue));
        let mut kinds: Vec<_> = fields
            .map(|((home, is_closed), (rows, overdue))| Census {
                home,
                is_closed,
                rows: rows.unsigned_abs(),
                flagged: Vec::new(),
                overdue: overdue.unsigned_abs(),
            })
            .collect();

        let positions: Vec<i32> = reply.get("flag_kinds")?;
        let flags: Vec<i32> = reply.get("out_flags")?;
        let counts: Vec<i64> = reply.get("flag_counts")?;
        for (position, (flags, count)) in positions.into_iter().zip(flags.into_iter().zip(counts)) {
            if let Some(kind) = kinds.get_mut(position.unsigned_abs() as usize) {
                kind.flagged.push((flags.try_into().unwrap_or_default(), count.unsigned_abs()));
            }
        }
        Ok(RowResponse::Census(kinds))
    }

    pub(super) async fn erase(&self, kind: &Kind) -> Result<RowResponse, StoreError> {
        let lane = &self.connection.rows.scans;
        let limit = &self.limits.erasures;
        let size = limit.get();
        let arguments: &[&dyn Argument] =
            &[&kind.as_str(), &bigint(size.items), &bigint(size.bytes)];
        let reply = limit.measure(size, self.call(lane, "erase_rows_v3", arguments)).await?;

        Ok(RowResponse::Erased(reply.get::<i64>("erased")?.unsigned_abs()))
    }
}
