//! Reads snapshots and the change log, which is a Redis stream.

use std::time::Duration;

use async_trait::async_trait;
use pogo_backend::store::{
    FeedRecord, Segment,
    log_store::{Change, Entry, LogReader, SnapshotPage, StoreError},
};
use pogo_core::{id::MemberId, node::StateSummary, record::Key};
use redis::{Cmd, Value, cmd};
use tokio::time::{Instant, sleep};

use crate::{
    connect::Connection,
    error::Failure,
    keys::Keys,
    pacing::Pacing,
    records::{in_order, parts, record},
    reply::{Reply, bytes, only_stream, pairs},
    scripts::SCAN,
};

/// How long `XREAD` blocks. Proxies may close a connection that is idle for longer.
const BLOCK_FOR: Duration = Duration::from_secs(10);
/// The server reads state that it does not send. That costs it about this many times less.
const UNSENT_DISCOUNT: usize = 4;

/// A connection of its own, because a blocking `XREAD` delays all later commands.
#[derive(Debug)]
pub(crate) struct Reader {
    connection: Connection,
    keys: Keys,
    pacing: Pacing,
    /// The pause before the next `XREAD`.
    pause: Option<Duration>,
}

impl Reader {
    pub(crate) fn new(connection: Connection, keys: Keys) -> Self {
        Self { connection, keys, pacing: Pacing::new(Instant::now()), pause: None }
    }

    async fn query(&self, command: &Cmd) -> Result<Value, Failure> {
        self.connection.query(command, Duration::ZERO).await
    }

    /// Returns a revision and its record from the first and last bytes. `end` is empty if `start` is the whole record.
    async fn resolve(
        &self,
        key: &Key,
        mut start: Vec<u8>,
        end: &[u8],
    ) -> Result<Option<(i64, FeedRecord)>, Failure> {
        if !end.is_empty() {
            if let Some((revision, start)) = parts(&start)
                && let Some(summary) = StateSummary::of_ends(start, end)
            {
                return Ok(Some((revision, FeedRecord::Summary(summary))));
            }
            let whole = self.query(cmd("HGET").arg(self.keys.shared()).arg(key.as_str())).await?;
            start = bytes(whole)?.unwrap_or_default();
        }

        Ok(record(key, &start).map(|(revision, record)| (revision, FeedRecord::of(key, record))))
    }
}

#[async_trait]
impl LogReader for Reader {
    async fn members(&self) -> Result<(i64, Vec<Vec<u8>>), StoreError> {
        let entry = self.query(cmd("HGET").arg(&self.keys.script_keys[2]).arg("seq")).await?;
        let entry = bytes(entry)?.and_then(|text| String::from_utf8(text).ok()?.parse().ok());
        let members = pairs(self.query(cmd("HGETALL").arg(self.keys.members())).await?)?;
        Ok((entry.unwrap_or_default(), members.into_iter().map(|(_, value)| value).collect()))
    }

    async fn segments(&self, member: &MemberId) -> Result<Vec<Segment>, StoreError> {
        Ok(in_order(pairs(self.query(cmd("HGETALL").arg(self.keys.segments(member))).await?)?))
    }

    async fn scan(
        &self,
        cursor: Option<Vec<u8>>,
        limit: usize,
    ) -> Result<SnapshotPage, StoreError> {
        let arguments = [cursor.unwrap_or_else(|| b"0".to_vec()), limit.to_string().into_bytes()];
        let mut reply = self.connection.run(&SCAN, &self.keys, arguments).await?;
        let next = reply.bytes()?.filter(|cursor| cursor != b"0");
        let newest = reply.number()?;
        let stored = usize::try_from(reply.number()?).unwrap_or_default();

        let mut records = Vec::new();
        let mut sent = 0;
        while let Some(key) = reply.bytes()? {
            let key = Key::new(String::from_utf8_lossy(&key));
            let start = reply.bytes()?.unwrap_or_default();
            let end = reply.bytes()?.unwrap_or_default();
            sent += start.len() + end.len();
            if let Some((revision, record)) = self.resolve(&key, start, &end).await? {
                records.push((key, revision, record));
            }
        }
        Ok(SnapshotPage { records, next, newest, bytes: sent.max(stored / UNSENT_DISCOUNT) })
    }

    async fn generation(&self) -> Result<Vec<u8>, StoreError> {
        Ok(bytes(self.query(cmd("GET").arg(&self.keys.script_keys[0])).await?)?.unwrap_or_default())
    }

    async fn entries(&self, after: i64, limit: usize) -> Result<Vec<Entry>, StoreError> {
        let mut command = cmd("XRANGE");
        command.arg(self.keys.log()).arg(format!("{after}-2")).arg("+").arg("COUNT").arg(limit);
        Ok(parse_entries(self.query(&command).await?)?)
    }

    async fn next_entries(&mut self, after: i64, limit: usize) -> Result<Vec<Entry>, StoreError> {
        if let Some(pause) = self.pause {
            sleep(pause).await;
        }

        let mut command = cmd("XREAD");
        command.arg("COUNT").arg(limit).arg("BLOCK").arg(BLOCK_FOR.as_millis().to_string());
        command.arg("STREAMS").arg(self.keys.log()).arg(format!("{after}-2"));
        let reply = self.connection.query(&command, BLOCK_FOR).await?;
        let entries = parse_entries(only_stream(reply)?)?;

        let is_routine = entries.len() < limit && entries.iter().all(Entry::is_routine);
        self.pause = self.pacing.after_read(Instant::now(), is_routine);
        Ok(entries)
    }
}

fn parse_entries(reply: Value) -> Result<Vec<Entry>, Failure> {
    let mut parts = Reply::of(reply)?;
    let mut entries = Vec::new();
    while let Some(entry) = parts.next() {
        let mut entry = Reply::of(entry)?;
        let id = entry.text()?.unwrap_or_default();
        let number = id.split('-').next().and_then(|number| number.parse().ok());
        let mut fields = pairs(entry.next().unwrap_or_default())?.into_iter();
        let label = fields.next().map(|(_, label)| String::from_utf8_lossy(&label).into_owned());

        entries.push(Entry {
            number: number.unwrap_or_default(),
            label: label.unwrap_or_default(),
            bytes: fields.as_slice().iter().map(|(field, value)| field.len() + value.len()).sum(),
            changes: fields.filter_map(|(field, value)| change(&field, &value)).collect(),
        });
    }
    Ok(entries)
}

fn change(field: &[u8], value: &[u8]) -> Option<Change> {
    // The revision before a record repeats the number of its entry.
    let has_revision = matches!(field.first(), Some(b'/' | b'~'));
    Change::decode(field, if has_revision { parts(value)?.1 } else { value })
}

#[cfg(test)]
mod tests {
    use pogo_backend::store::log_store::is_consecutive;

    use super::*;

    /// Returns the entries of an `XREAD` reply, or `None` if there is a gap.
    fn parse_xread(reply: Value, after: i64) -> Result<Option<Vec<Entry>>, Failure> {
        let entries = parse_entries(only_stream(reply)?)?;
        Ok(is_consecutive(&entries, after).then_some(entries))
    }

    fn text(text: &str) -> Value {
        Value::BulkString(text.into())
    }

    fn stream(ids: &[&str]) -> Value {
        let entry =
            |id: &&str| Value::Array(vec![text(id), Value::Array(vec![text("at"), text("1.2")])]);
        let entries = Value::Array(ids.iter().map(entry).collect());
        Value::Array(vec![Value::Array(vec![text("log"), entries])])
    }

    #[test]
    fn gap_in_the_log_is_detected() {
        let read =
            |ids: &[&str], after| parse_xread(stream(ids), after).unwrap().map(|it| it.len());
        assert_eq!(read(&["8-1", "9-1"], 7), Some(2));
        assert_eq!(read(&["9-1"], 7), None, "the next entry was trimmed");
        assert_eq!(read(&["8-1", "10-1"], 7), None);
        assert_eq!(
            parse_xread(Value::Nil, 7).unwrap().map(|it| it.len()),
            Some(0),
            "a nil reply has no entries"
        );
    }

    #[test]
    fn invalid_log_fields_are_ignored() {
        for what in [&b""[..], b"+", b"-a", b"/k", b"~k", b">a", b"?x"] {
            assert!(change(what, b"hello").is_none() || what == b"-a", "{what:?}");
        }
    }
}
