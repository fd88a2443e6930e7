//! Fuzz properties of the node's records: decoding never panics, and decoded values survive a round trip.

use std::{fmt::Debug, sync::Arc};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    CrashesRecord, DrainRecord, Encoding, FailuresRecord, MemberRecord, MetadataRecord, More,
    OwnedKey, Report, ReportPhase, SharedKey, SpecRecord, ViewRecord, from_json, to_json,
};
use crate::{
    history::StateRecord,
    id::{BootId, ChildId, Kind, StateSequence},
    node::DrainReport,
    record::{Key, Version},
    spec::{Args, ChildSpec},
};

/// Decodes `bytes` as a key and as each type of record.
pub(crate) fn check(bytes: &[u8]) {
    if let Ok(key) = str::from_utf8(bytes).map(Key::new) {
        drop(SharedKey::parse(&key));
        if let Ok(owned) = OwnedKey::parse(&key) {
            assert_eq!(OwnedKey::parse(&owned.to_key()), Ok(owned));
        }
    }
    if let Ok(spec) = SpecRecord::read(bytes)
        && spec.round_trips()
    {
        assert_eq!(spec.write(Encoding::Short).and_then(|it| SpecRecord::read(&it)), Ok(spec));
    }
    if let Ok(state) = StateRecord::unpack(&Bytes::copy_from_slice(bytes)) {
        assert_eq!(state.pack().and_then(|it| StateRecord::unpack(&it)), Ok(state));
    }
    if let Ok(report) = Report::unpack(bytes) {
        assert_eq!(report.pack().and_then(|it| Report::unpack(&it)), Ok(report));
    }
    if let Ok(view) = ViewRecord::unpack(bytes) {
        assert_eq!(view.pack().and_then(|it| ViewRecord::unpack(&it)), Ok(view));
    }
    check_json::<CrashesRecord>(bytes);
    check_json::<FailuresRecord>(bytes);
    check_json::<MemberRecord>(bytes);
    drop(MetadataRecord::read(bytes));
    drop(from_json::<DrainRecord>(bytes).map(DrainReport::from));
}

fn check_json<T: Serialize + DeserializeOwned + PartialEq + Debug>(bytes: &[u8]) {
    if let Ok(value) = from_json::<T>(bytes) {
        assert_eq!(to_json(&value).and_then(|it| from_json::<T>(&it)), Ok(value));
    }
}

/// Returns a child's id, and valid values of its spec and state records.
pub(crate) fn sample_child() -> Option<(ChildId, Bytes, Bytes)> {
    let id = ChildId::new("a").ok()?;
    let kind = Kind::new("k").ok()?;
    let spec = ChildSpec::of_kind(id.clone(), kind.clone(), Args::new(&1_u8).ok()?);
    let spec = SpecRecord::of_a_new_child(Arc::new(spec)).write(Encoding::Short).ok()?;
    let lineage = StateSequence::new(3);
    let state = Bytes::from_static(b"[1]");
    let state = StateRecord { kind, lineage, absorb_by: None, state, is_checkpoint: true };
    Some((id, spec, state.pack().ok()?))
}

/// Returns valid keys and records, as a seed corpus.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let boot = BootId::from_random(9);
    let version = Version::of(7, boot, None);
    let more = More { unhealthy: Some("slow".to_owned()), ..More::default() };
    let report = Report {
        version,
        phase: ReportPhase::Released { to: boot, lineage: None },
        restarts: 1,
        failures: 2,
        token: None,
        endpoint: Some("a:1".to_owned()),
        more: Some(Box::new(more)),
    };
    let records = [
        report.pack(),
        ViewRecord {
            members: vec![boot],
            digest: 5,
            cordons: 1,
            inactive: Vec::new(),
            quorum: super::QuorumView {
                non_voters: vec![boot],
                awaits_nobody: true,
                losses: super::LossesView {
                    readmissions: 1,
                    awaited_window: super::Millis::default(),
                },
            },
        }
        .pack(),
        to_json(&CrashesRecord {
            version,
            boots: [boot].into(),
            names: Vec::new(),
            suspicion: None,
        }),
        to_json(&DrainRecord::default()),
        to_json(&FailuresRecord::default()),
        to_json(&MemberRecord::default()),
        to_json(&MetadataRecord { format: MetadataRecord::FORMAT, ..MetadataRecord::default() }),
    ];
    let child = sample_child().into_iter().flat_map(|(_, spec, state)| [spec, state]);
    let keys = ["fork/0000002a/a", "r/a"].map(Bytes::from);
    records.into_iter().flatten().chain(child).chain(keys).map(Vec::from).collect()
}
