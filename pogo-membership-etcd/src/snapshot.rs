//! Reads a consistent snapshot of the scope at one revision.

use std::collections::{BTreeMap, BTreeSet};

use etcd_client::{GetOptions, KeyValue, Txn, TxnOp, TxnOpResponse};
use pogo_backend::store::{
    FeedRecord, JoinProgress, PageSize, Presence, Seal, SnapshotRecords, Witnesses, decode,
};
use pogo_core::{
    id::{MemberId, MemberName},
    membership::Event,
    record::Key,
};

use crate::{
    connect::{Connection, revision},
    error::Failure,
    keys::{Keys, ParsedKey},
    older_data::is_current_mirror,
    ranges::{Pages, end_of},
    records::MAX_BATCH,
};

/// The server loads values even for a read of keys only. That costs it about this many times less than sending them.
const UNSENT_DISCOUNT: usize = 16;
/// The assumed size of a value that has no mirror.
const UNKNOWN_BYTES: usize = 64 * 1024;

/// The contents of the scope at one revision.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) revision: i64,
    /// The encoded store generation record.
    pub(crate) life: Option<Vec<u8>>,
    pub(crate) seal: Option<Seal>,
    /// The key and revision of the most recently written shared record.
    pub(crate) newest: Option<(Vec<u8>, i64)>,
    /// The events to emit between `Reset` and `Synced`.
    pub(crate) events: Vec<Event>,
    pub(crate) members: BTreeMap<MemberName, MemberId>,
    /// The lease id of each member.
    pub(crate) leases: BTreeMap<MemberName, i64>,
    pub(crate) successors: BTreeSet<MemberName>,
    pub(crate) records: SnapshotRecords,
}

impl Snapshot {
    /// Reads all pages at a single revision. Fails if the server is behind revision `seen`.
    pub(crate) async fn read(
        connection: &Connection,
        keys: &Keys,
        me: &MemberId,
        seen: i64,
        progress: Option<&JoinProgress>,
    ) -> Result<Self, Failure> {
        let mut snapshot = Self::default();
        let life = connection.get(keys.epoch(), None).await?;
        snapshot.revision = revision(life.header());
        snapshot.life = life.kvs().first().map(|kv| kv.value().to_vec());
        if snapshot.revision < seen {
            return Err(Failure::Broken(
                "the server is behind a revision that this member has already seen".to_owned(),
            ));
        }

        let pages = Pages { connection, revision: snapshot.revision, progress };
        let key = |text: &str| format!("{}{text}", keys.scope()).into_bytes();
        // Registrations sort before the segments that belong to them.
        for range in [
            (key("h/"), key("m0")),
            (key("o/"), key("o0")),
            (key("s/"), keys.first_mirrored().into()),
        ] {
            pages.read(range, GetOptions::new(), |kv| snapshot.take(keys, me, kv)).await?;
        }
        snapshot.read_mirrored(pages, keys, me).await?;

        snapshot.seal = snapshot.records.shared.get(&Seal::key()).and_then(Seal::read_from_feed);
        let records = snapshot.records.take_events(snapshot.members.values());
        snapshot.events.extend(records);
        Ok(snapshot)
    }

    /// Reads the records that have mirrors. If a mirror is missing, empty or outdated, reads the record itself.
    async fn read_mirrored(
        &mut self,
        pages: Pages<'_>,
        keys: &Keys,
        me: &MemberId,
    ) -> Result<(), Failure> {
        let prefix = format!("{}d/", keys.scope()).into_bytes();
        let mut mirrors = BTreeMap::<Key, (i64, FeedRecord)>::new();
        let take_mirror = |kv: &KeyValue| {
            if let Some(ParsedKey::Mirror(key)) =
                keys.parse(kv.key()).filter(|_| !kv.value().is_empty())
                && let Some(record) = decode(kv.key(), kv.value())
            {
                mirrors.insert(key, (kv.mod_revision(), record));
            }
            size(kv)
        };
        pages.read((prefix.clone(), end_of(&prefix)), GetOptions::new(), take_mirror).await?;

        let mut unmirrored = Vec::new();
        let take_key = |kv: &KeyValue| {
            let Some(ParsedKey::Shared(key)) = keys.parse(kv.key()) else { return size(kv) };
            let Some((_, record)) =
                mirrors.remove(&key).filter(|(at, _)| is_current_mirror(*at, kv.mod_revision()))
            else {
                unmirrored.push(kv.key().to_vec());
                return UNKNOWN_BYTES / UNSENT_DISCOUNT;
            };
            Witnesses::note(&mut self.newest, kv.key(), kv.mod_revision());
            let bytes = size(kv) + record.stored_bytes() / UNSENT_DISCOUNT;
            self.records.shared.insert(key, record);
            bytes
        };
        let range = (keys.first_mirrored().into(), end_of(keys.scope().as_bytes()));
        pages.read(range, GetOptions::new().with_keys_only(), take_key).await?;

        self.read_each(pages, keys, me, &unmirrored).await
    }

    async fn read_each(
        &mut self,
        pages: Pages<'_>,
        keys: &Keys,
        me: &MemberId,
        mut unread: &[Vec<u8>],
    ) -> Result<(), Failure> {
        let mut page = PageSize::up_to(MAX_BATCH);
        let mut kv = pages.connection.kv.clone();
        while !unread.is_empty() {
            let (some, rest) = unread.split_at(page.get().min(unread.len()));
            let get = |key: &Vec<u8>| {
                TxnOp::get(key.clone(), Some(GetOptions::new().with_revision(pages.revision)))
            };
            let reads = Txn::new().and_then(some.iter().map(get).collect::<Vec<_>>());

            let response = match pages.connection.with_timeout(kv.txn(reads)).await {
                Err(Failure::TimedOut(_)) if page.shrink() => continue,
                response => response?,
            };
            pages.progress.inspect(|progress| progress.note());

            let mut bytes = 0;
            for response in response.op_responses() {
                if let TxnOpResponse::Get(found) = response {
                    bytes += found.kvs().iter().map(|kv| self.take(keys, me, kv)).sum::<usize>();
                }
            }

            page.adapt(some.len(), bytes);
            unread = rest;
        }
        Ok(())
    }

    /// Adds a key, and returns its size in bytes.
    fn take(&mut self, keys: &Keys, me: &MemberId, kv: &KeyValue) -> usize {
        match keys.parse(kv.key()) {
            Some(ParsedKey::Successor(name)) => {
                self.successors.insert(name);
            }
            Some(ParsedKey::Member(_)) => {
                if let Some(Presence::Here(info)) = decode(kv.key(), kv.value()) {
                    self.members.insert(info.id.name.clone(), info.id.clone());
                    self.leases.insert(info.id.name.clone(), kv.lease());
                    self.events.push(Event::MemberUp(info));
                }
            }
            Some(ParsedKey::Segment(name, incarnation)) => {
                if name != me.name
                    && self.members.get(&name).is_some_and(|id| id.incarnation == incarnation)
                    && let Some(segment) = decode(kv.key(), kv.value())
                {
                    self.records.add_segment(&name, segment);
                }
            }
            Some(ParsedKey::Shared(key)) => {
                Witnesses::note(&mut self.newest, kv.key(), kv.mod_revision());
                if let Some(record) = decode(kv.key(), kv.value()) {
                    self.records.shared.insert(key.clone(), FeedRecord::of(&key, record));
                }
            }
            Some(ParsedKey::Mirror(_) | ParsedKey::Claim(_)) | None => {}
        }
        size(kv)
    }
}

fn size(kv: &KeyValue) -> usize {
    kv.key().len() + kv.value().len()
}
