//! Reads rows by id, by due time and in pages.

use std::time::Duration;

use pogo_backend::store::{BatchSize, log_store::StoreError};
use pogo_core::{
    id::ChildId,
    membership::rows::{
        Contents, DueQuery, Expected, LoadedRow, PageQuery, RESPONSE_BYTES, RowEpoch, RowHead,
        RowResponse, RowStatus, Tag,
    },
    time::WallTime,
};

use super::Session;
use crate::{
    error::broken,
    values::{Argument, Reply, bigint, column},
};

impl Session<'_> {
    pub(super) async fn load(
        &self,
        ids: &[ChildId],
        confirm: bool,
        new_tag: Option<Tag>,
    ) -> Result<RowResponse, StoreError> {
        // A new tag may wait for a row lock, which must not delay other entities.
        let lanes = &self.connection.rows;
        let lane = if new_tag.is_some() { &lanes.bulk } else { &lanes.loads };

        // The caller requests the rest again. An edit needs its row and its fork in one response.
        let limit = &self.limits.loads;
        let ids = ids.get(..limit.get().items.max(2)).unwrap_or(ids);

        let new_tag = new_tag.map(|tag| tag.0.cast_signed());
        let arguments: &[&dyn Argument] =
            &[&column(ids, ChildId::as_str), &confirm, &bigint(RESPONSE_BYTES), &new_tag];
        let request = self.call(lane, "load_rows_v2", arguments);
        let reply = limit.measure(BatchSize::items(ids.len()), request).await?;

        let missing = Expected::Missing(RowEpoch(reply.get::<i64>("out_epoch")?.unsigned_abs()));
        let tags: Vec<Option<i64>> = reply.get("out_tags")?;
        let holds: Vec<Option<i64>> = reply.get("held_ms")?;
        let closed: Vec<&str> = reply.get("closed_kinds")?;

        let fields = tags.into_iter().zip(holds).zip(statuses(&reply)?.zip(contents(&reply)?));
        let rows = fields.zip(ids).map(|(((tag, held_ms), (status, contents)), id)| LoadedRow {
            expected: tag.map_or(missing, |tag| Expected::Tag(Tag(tag.cast_unsigned()))),
            status,
            contents,
            held_for: held_ms.map(|ms| Duration::from_millis(ms.unsigned_abs())),
            is_closed: id.as_str().split_once('/').is_some_and(|(kind, _)| closed.contains(&kind)),
        });
        Ok(RowResponse::Loaded { rows: rows.collect(), now: wall_time(reply.get("time_ms")?) })
    }

    pub(super) async fn due(&self, queries: &[DueQuery]) -> Result<RowResponse, StoreError> {
        let shards = column(queries, |query| bitmap(&query.shards));
        let arguments: &[&dyn Argument] = &[
            &column(queries, |query| query.kind.as_str()),
            &column(&shards, Vec::as_slice),
            &column(queries, |query| bigint(query.until.as_millis())),
            &column(queries, |query| {
                query.after.as_ref().map_or(0, |(due, _)| bigint(due.as_millis()))
            }),
            &column(queries, |query| query.after.as_ref().map_or("", |(_, id)| id.as_str())),
            &column(queries, |query| i64::from(query.limit)),
        ];
        let reply = self.call(&self.connection.rows.scans, "due_rows_v2", arguments).await?;

        let positions: Vec<i32> = reply.get("out_queries")?;
        let mut results = vec![Vec::new(); queries.len()];
        for (position, head) in positions.into_iter().zip(heads(&reply)?) {
            if let Some(result) = results.get_mut(position.unsigned_abs() as usize) {
                result.push(head);
            }
        }
        Ok(RowResponse::Due(results))
    }

    pub(super) async fn page(&self, query: &PageQuery) -> Result<RowResponse, StoreError> {
        // No id has a control character, and the server refuses this one.
        if query.prefix.contains('\0') {
            return Ok(RowResponse::Page(Vec::new()));
        }

        // The range begins after the cursor, and ends with the greatest id that has the prefix.
        let successor = query.after.as_ref().map_or_default(|id| format!("{id}\u{1}"));
        let first = successor.as_str().max(query.prefix.as_str());
        let padding = char::MAX.to_string().repeat(ChildId::MAX_BYTES / char::MAX.len_utf8());
        let last = format!("{}{padding}", query.prefix);

        let limit = &self.limits.pages;
        let size = BatchSize::items(limit.get().items.min(query.limit as usize));

        let shards = query.shards.as_deref().map(bitmap);
        let arguments: &[&dyn Argument] = &[
            &query.kind.as_str(),
            &first,
            &last,
            &shards.as_deref(),
            &i64::from(query.flags),
            &query.with_values,
            &bigint(size.items),
            &bigint(RESPONSE_BYTES),
        ];
        let request = self.call(&self.connection.rows.scans, "page_rows_v2", arguments);
        rows(&limit.measure(size, request).await?).map(RowResponse::Page)
    }
}

/// Decodes a page of rows.
pub(super) fn rows(reply: &Reply) -> Result<Vec<(RowHead, Contents)>, StoreError> {
    let contents = contents(reply)?.map(Option::unwrap_or_default);
    Ok(heads(reply)?.into_iter().zip(contents).collect())
}

/// Encodes shards for `has_shard_v2`.
fn bitmap(shards: &[u16]) -> Vec<u8> {
    let mut bytes = vec![0; shards.iter().max().map_or(0, |last| usize::from(last / 8) + 1)];
    for shard in shards {
        if let Some(byte) = bytes.get_mut(usize::from(shard / 8)) {
            *byte |= 1 << (shard % 8);
        }
    }
    bytes
}

fn wall_time(millis: i64) -> WallTime {
    WallTime::from_millis(millis.try_into().unwrap_or_default())
}

fn heads(reply: &Reply) -> Result<Vec<RowHead>, StoreError> {
    let ids: Vec<&str> = reply.get("out_ids")?;
    let tags: Vec<i64> = reply.get("out_tags")?;

    let heads = ids.into_iter().zip(tags).zip(statuses(reply)?).map(|((id, tag), status)| {
        let id = id.parse().map_err(|why| {
            broken(format!("the table `entity_rows` has an invalid row ({why}): delete it"))
        })?;
        Ok(RowHead { id, tag: Tag(tag.cast_unsigned()), status })
    });
    heads.collect()
}

fn statuses(reply: &Reply) -> Result<impl Iterator<Item = RowStatus>, StoreError> {
    let dues: Vec<Option<i64>> = reply.get("out_dues")?;
    let flags: Vec<Option<i32>> = reply.get("out_flags")?;
    let strikes: Vec<Option<i16>> = reply.get("out_strikes")?;

    Ok(dues.into_iter().zip(flags).zip(strikes).map(|((due, flags), strikes)| RowStatus {
        due: due.map(wall_time),
        flags: flags.and_then(|flags| flags.try_into().ok()).unwrap_or_default(),
        strikes: strikes.and_then(|strikes| strikes.try_into().ok()).unwrap_or_default(),
    }))
}

fn contents(reply: &Reply) -> Result<impl Iterator<Item = Option<Contents>>, StoreError> {
    let values: Vec<Option<Vec<u8>>> = reply.get("out_values")?;
    let notes: Vec<Option<Vec<u8>>> = reply.get("out_notes")?;

    let pairs = values.into_iter().zip(notes);
    Ok(pairs.map(|(value, notes)| Some(Contents { value: value?.into(), notes: notes?.into() })))
}
