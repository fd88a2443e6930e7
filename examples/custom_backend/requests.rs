//! A session's presence, shared records and claims. Each write is one transaction.

use std::num::NonZeroU32;

use async_trait::async_trait;
use bytes::Bytes;
use pogo::backend::{
    id::{FencingToken, MemberId},
    membership::{
        ClaimOutcome, Claims, DumpCursor, DumpPage, MemberInfo, MemberStatus, MembershipError,
        OwnedUpdate, Presence, Put, PutOutcome, SharedRecords,
    },
    record::{Key, Record, Stamp},
    time::Timestamp,
};

use super::{
    lease::Lease,
    store::{Result, Revision},
    table::{CLAIMS, Change, RECORDS, decode, member_key, owned_prefix, prefixed},
};

/// Maximum size of a record's value.
pub(crate) const MAX_VALUE_BYTES: usize = 2 * 1024 * 1024;

#[async_trait]
impl Presence for Lease {
    async fn set_status(&self, status: MemberStatus) -> Result<()> {
        let write = self.write(&[], |transaction| {
            let info = self.info(transaction)?;
            if info.status != status {
                let info = MemberInfo { status, ..info };
                transaction.set(&member_key(&self.me.name), &info)?;
                transaction.log(Change::Up(info));
            }
            Ok(())
        });
        write.await.map(drop)
    }

    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<()> {
        check_sizes(batch.iter().map(|update| &update.value))?;
        let prefix = owned_prefix(&self.me);

        let write = self.write(&[], |transaction| {
            for update in &batch {
                let row = prefixed(&prefix, &update.key);
                match update.value {
                    Some(_) => transaction.set(&row, &(&self.me, update))?,
                    None => transaction.delete(&row),
                }
            }
            transaction.log(Change::Owned(self.me.clone(), batch.clone()));
            Ok(())
        });
        write.await.map(drop)
    }

    async fn owned(&self, member: &MemberId, keys: &[Key]) -> Result<Vec<Option<Bytes>>> {
        let rows = row_keys(&owned_prefix(member), keys);
        let transaction = self.read(&rows).await?;

        let value = |(_, update): (MemberId, OwnedUpdate)| update.value;
        rows.iter().map(|row| Ok(transaction.get(row)?.and_then(value))).collect()
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        Some(self.deadline())
    }

    async fn leave(&self) -> Result<()> {
        self.end().await
    }
}

#[async_trait]
impl SharedRecords for Lease {
    async fn put(&self, batch: Vec<Put>) -> Result<Vec<PutOutcome>> {
        check_sizes(batch.iter().map(|put| &put.record.value))?;
        let rows = row_keys(RECORDS, batch.iter().map(|put| &put.key));

        let write = self.write(&rows, |transaction| {
            let mut outcomes = Vec::new();
            for (put, row) in batch.iter().zip(&rows) {
                let decided = put.judge(transaction.get(row)?.as_ref());
                if decided.is_none() {
                    transaction.set(row, &put.record)?;
                    transaction.log(Change::Shared(put.key.clone(), put.record.clone()));
                }
                outcomes.push(decided.unwrap_or(PutOutcome::Applied));
            }
            Ok(outcomes)
        });
        write.await.map(|(outcomes, _)| outcomes)
    }

    async fn get(&self, keys: &[Key]) -> Result<Vec<Option<Record>>> {
        let rows = row_keys(RECORDS, keys);
        let transaction = self.read(&rows).await?;
        rows.iter().map(|row| transaction.get(row)).collect()
    }

    async fn collect(&self, batch: Vec<(Key, Stamp)>) -> Result<Vec<Option<Record>>> {
        let rows = row_keys(RECORDS, batch.iter().map(|(key, _)| key));

        let write = self.write(&rows, |transaction| {
            for ((key, stamp), row) in batch.iter().zip(&rows) {
                if transaction.get::<Record>(row)?.is_some_and(|stored| stored.stamp == *stamp) {
                    transaction.delete(row);
                    transaction.log(Change::Collected(key.clone()));
                }
            }
            rows.iter().map(|row| transaction.get(row)).collect()
        });
        write.await.map(|(remaining, _)| remaining)
    }

    async fn dump(&self, _: Option<DumpCursor>, _: Option<NonZeroU32>) -> Result<DumpPage> {
        // Like every request, a dump must fail after the session has ended.
        self.read(&[]).await?;

        let rows = self.table.list(RECORDS).await?;
        let records = rows.into_iter().map(|(key, row)| Ok((key, decode(&row.value)?)));
        Ok(DumpPage::whole(records.collect::<Result<Vec<_>>>()?))
    }
}

#[async_trait]
impl Claims for Lease {
    async fn acquire(&self, keys: &[Key]) -> Result<Vec<ClaimOutcome>> {
        let rows = row_keys(CLAIMS, keys);

        let write = self.write(&rows, |transaction| {
            let mut holders = Vec::new();
            for row in &rows {
                let holder = transaction.get(row)?.zip(transaction.revision(row));
                if holder.is_none() {
                    transaction.set(row, &self.me)?;
                }
                holders.push(holder);
            }
            Ok(holders)
        });
        let (holders, committed) = write.await?;

        let outcome = |holder: Option<(MemberId, Revision)>| {
            // A claim that was free now belongs to this session, and this commit's revision is its token.
            let (owner, granted) = holder.unwrap_or_else(|| (self.me.clone(), committed));
            let token = FencingToken::new(granted.unsigned_abs());
            if owner == self.me {
                ClaimOutcome::Held { token }
            } else {
                ClaimOutcome::HeldBy { owner, token }
            }
        };
        Ok(holders.into_iter().map(outcome).collect())
    }

    async fn release(&self, keys: &[Key]) -> Result<()> {
        let rows = row_keys(CLAIMS, keys);

        let write = self.write(&rows, |transaction| {
            for (key, row) in keys.iter().zip(&rows) {
                if transaction.get::<MemberId>(row)?.is_some_and(|owner| owner == self.me) {
                    transaction.delete(row);
                    transaction.log(Change::ClaimFree(key.clone()));
                }
            }
            Ok(())
        });
        write.await.map(drop)
    }
}

fn row_keys<'a>(prefix: &str, keys: impl IntoIterator<Item = &'a Key>) -> Vec<String> {
    keys.into_iter().map(|key| prefixed(prefix, key)).collect()
}

/// Rejects the whole batch if any value is too large.
fn check_sizes<'a>(values: impl Iterator<Item = &'a Option<Bytes>>) -> Result<()> {
    match values.flatten().map(Bytes::len).find(|len| *len > MAX_VALUE_BYTES) {
        Some(len) => Err(MembershipError::TooLarge { len, max: MAX_VALUE_BYTES }),
        None => Ok(()),
    }
}
