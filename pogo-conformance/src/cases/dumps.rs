//! Cases for dumps, from which exact snapshots are saved.

use std::{cell::Cell, collections::BTreeMap, num::NonZeroU32, time::Duration};

use pogo_core::{
    membership::{DumpPage, Put, PutOutcome},
    record::{Key, Record},
};
use tokio::time::{Instant, sleep};

use super::quorum::MAJORITY;
use crate::{
    case_environment::{World, put},
    failure::{Outcome, ensure},
    member::Member,
};

/// Enough records to fill more than one page of a typical size.
const RECORDS: usize = 1_200;
/// The distance between the keys of consecutive writes, so that they fall into different pages.
const STRIDE: usize = 457;
/// The fewest writes that accompany each page.
const WRITES_PER_PAGE: usize = 4;

type Records = BTreeMap<Key, Record>;

fn key(index: usize) -> String {
    format!("spec/{:04}", index % RECORDS)
}

/// Writes records one after another, and remembers their order.
struct Writer<'a> {
    world: &'a World,
    member: &'a Member,
    quorum: Option<NonZeroU32>,
    history: Vec<Put>,
}

impl<'a> Writer<'a> {
    /// Writes every key once. Every tenth record is a tombstone.
    async fn fill(
        world: &'a World,
        member: &'a Member,
        quorum: Option<NonZeroU32>,
    ) -> Outcome<Self> {
        let record = |index: usize| match index % 10 {
            0 => world.tombstone(member),
            _ => world.record(member, b"first"),
        };
        let batch = (0..RECORDS).map(|index| put(&key(index), record(index))).collect();

        let mut writer = Self { world, member, quorum, history: Vec::new() };
        writer.write(batch).await?;
        Ok(writer)
    }

    async fn write(&mut self, batch: Vec<Put>) -> Outcome {
        let request = match self.quorum {
            Some(size) => self.member.records.put_to_quorum(batch.clone(), size),
            None => self.member.records.put(batch.clone()),
        };
        let outcomes = self.member.bounded("put", request).await??;

        let refusal = outcomes.iter().find(|outcome| **outcome != PutOutcome::Applied);
        ensure!(refusal.is_none(), "the write of a newer record gets {refusal:?}");
        self.history.extend(batch);
        Ok(())
    }

    /// Awaits `request`, and writes both during and after it.
    async fn write_during<T>(&mut self, request: impl Future<Output = T>) -> Outcome<T> {
        let is_done = Cell::new(false);
        let request = async {
            let response = request.await;
            is_done.set(true);
            Ok(response)
        };

        let writes = async {
            let fewest = self.history.len() + WRITES_PER_PAGE;
            while !is_done.get() || self.history.len() < fewest {
                let record = self.world.record(self.member, b"later");
                self.write(vec![put(&key(self.history.len() * STRIDE), record)]).await?;
                // A paused clock advances only while every task waits.
                sleep(Duration::from_millis(1)).await;
            }
            Ok(())
        };
        tokio::try_join!(request, writes).map(|(response, ())| response)
    }

    /// Checks that `dump` is the result of a prefix of the history, with at least `acknowledged` writes.
    fn check(&self, dump: &Records, acknowledged: usize) -> Outcome {
        let latest = self.history.iter().rposition(|put| dump.get(&put.key) == Some(&put.record));
        let length = latest.map_or(0, |index| index + 1).max(acknowledged);

        let mut expected = BTreeMap::new();
        for put in self.history.iter().take(length) {
            expected.insert(&put.key, &put.record);
        }

        ensure!(
            dump.len() == expected.len(),
            "the dump has {} of {} records",
            dump.len(),
            expected.len()
        );
        for (key, record) in expected {
            let dumped = dump.get(key);
            ensure!(
                dumped == Some(record),
                "the dump is not of one instant: it has {key:?} as {dumped:?}, but {record:?} was \
                 acknowledged before the dump or before one of its other records"
            );
        }
        Ok(())
    }
}

/// Reads all pages of a dump. Returns `None` if the backend asks for another attempt.
async fn try_dump(
    world: &World,
    reader: &Member,
    mut writer: Option<&mut Writer<'_>>,
) -> Outcome<Option<Records>> {
    let quorum = writer.as_ref().and_then(|writer| writer.quorum);
    let began = Instant::now();
    let mut dump = Records::new();
    let mut cursor = None;

    loop {
        let request = reader.bounded("dump", reader.records.dump(cursor, quorum));
        let response = match &mut writer {
            Some(writer) => writer.write_during(request).await??,
            None => request.await?,
        };
        let DumpPage { records, next, .. } = match response {
            Err(error) if error.is_retryable() => return Ok(None),
            page => page?,
        };

        for (key, record) in records {
            match record {
                Some(record) => dump.insert(key, record),
                None => dump.remove(&key),
            };
        }

        if next.is_none() {
            return Ok(Some(dump));
        }
        ensure!(began.elapsed() < world.step_timeout(), "the dump never ends");
        cursor = next;
    }
}

pub(crate) async fn dump_has_every_acknowledged_record(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    one.publish("r", Some(b"not shared")).await?;
    let mut writer = Writer::fill(world, &one, None).await?;
    writer.write(vec![put("state/a", world.record(&one, &[7; 500]))]).await?;

    for reader in [&two, &one] {
        let attempt = async || try_dump(world, reader, None).await;
        let dump = world.eventually("a dump completes", attempt).await?;
        writer.check(&dump, writer.history.len())?;
    }
    Ok(())
}

pub(crate) async fn dump_during_writes_is_of_one_instant(world: &World) -> Outcome {
    let [one, two, _three] = world.members(["one", "two", "three"]).await?;
    let quorum = world.promises.quorum_records.then_some(MAJORITY);
    let mut writer = Writer::fill(world, &one, quorum).await?;

    for _ in 0..3 {
        let acknowledged = writer.history.len();
        let attempt = async || try_dump(world, &two, Some(&mut writer)).await;
        let dump = world.eventually("a dump completes", attempt).await?;
        writer.check(&dump, acknowledged)?;
    }
    Ok(())
}
