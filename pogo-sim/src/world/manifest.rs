//! The stored form of the declared set's manifest (R33). Releases share this format, and a test compares it with the
//! record that a supervisor writes.

use std::sync::Arc;

use bytes::Bytes;
use pogo_core::{
    id::BootId,
    membership::{Expect, Put},
    record::{Key, Record, Stage, Stamp, Version},
    spec::ChildSpec,
};
use xxhash_rust::xxh3::xxh3_64;

/// The name of the only set in a plan.
pub(super) const SET: &str = "app";
/// The first byte of the record.
const FORMAT: u8 = 1;
/// The number of low bits in a manifest's `author` that count its writes.
const COUNTER_BITS: u32 = 32;

pub(super) fn key() -> Key {
    Key::new(format!("set/{SET}"))
}

/// Returns the position of a manifest in the order of its set. A manifest that prunes follows one that does not.
pub(super) fn rank(revision: u32, prunes: bool) -> u128 {
    u128::from(revision) << 1 | u128::from(prunes)
}

pub(super) const fn rank_of(stored: Stamp) -> u128 {
    stored.version.author.bits() >> COUNTER_BITS
}

/// Returns the write that replaces the manifest `stored`, which has a lower rank.
pub(super) fn put(
    revision: u32,
    prunes: bool,
    specs: &[Arc<ChildSpec>],
    stored: Option<Stamp>,
) -> Option<Put> {
    let digest = |bytes: &[u8]| xxh3_64(bytes).to_le_bytes();
    let entries = specs.iter().map(|spec| {
        let json = serde_json::to_vec(&spec.without_defaults()).ok()?;
        Some((digest(spec.id.as_str().as_bytes()), digest(&json)))
    });
    let mut entries = entries.collect::<Option<Vec<_>>>()?;
    entries.sort_unstable();
    let value = Bytes::from(
        postcard::to_extend(&(u64::from(revision), prunes, entries), vec![FORMAT]).ok()?,
    );
    let author = BootId::from_random(rank(revision, prunes) << COUNTER_BITS);
    let stamp = Stamp { version: Version::of(0, author, Some(&value)), stage: Stage::Live };
    let expect = stored.map_or(Expect::Absent, Expect::Exactly);
    Some(Put { key: key(), record: Record { stamp, value: Some(value) }, expect })
}

#[cfg(all(test, feature = "kit"))]
mod tests {
    use pogo_core::{
        memory::{HubConfig, MemoryBackend},
        runtime::{MemoryOnly, Supervisor},
    };

    use super::*;
    use crate::plan::{ChildPlan, KIND};

    #[tokio::test]
    async fn record_equals_that_of_a_supervisor() {
        let spec = |id: &str| ChildPlan::default().spec(id.parse().unwrap(), KIND.parse().unwrap());
        let specs = [spec("a"), spec("b").spread("group")];
        let builder = Supervisor::<MemoryOnly>::builder("test").name("m0");
        let supervisor = builder
            .membership(Arc::new(MemoryBackend::with_config(HubConfig::default())))
            .start()
            .await
            .unwrap();
        supervisor.ready().await.unwrap();
        supervisor.apply_set(SET, 7, specs.clone()).await.unwrap();
        let snapshot = supervisor.save_snapshot().await.unwrap().to_bytes();
        let record = put(7, true, &specs.map(Arc::new), None).unwrap().record;
        let record = postcard::to_stdvec(&record).unwrap();
        assert!(snapshot.windows(record.len()).any(|it| it == record));
    }
}
