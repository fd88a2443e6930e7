//! What the node writes into records, and the keys that it writes under.
//!
//! Specs, strikes and member records are JSON, so that an operator can read them in a store;
//! owned records and state are
//! postcard behind a version byte, because there are many and they are large. Garbage is an error
//! that the caller counts and drops.

mod spec_record;

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub(super) use self::spec_record::{Encoding, SpecRecord};
use crate::{
    id::{BootId, ChildId, FencingToken, IdError, Kind, Lineage, MemberName},
    record::{Key, Version},
    spec::Finding,
};

/// The first byte of every packed record.
const PACKED_VERSION: u8 = 1;

/// A record that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Garbage {
    #[error("not the expected JSON: {0}")]
    Json(String),
    #[error("not the expected bytes: {0}")]
    Bytes(String),
    #[error("format {0} is not known here")]
    Format(u8),
    #[error(transparent)]
    Id(#[from] IdError),
    #[error("key is not one of this version's")]
    Key,
}

/// A shared record's subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SharedKey {
    /// `spec/<id>`: what is desired.
    Spec(ChildId),
    /// `state/<id>`: state being handed over.
    State(ChildId),
    /// `strikes/<id>`: members that died while the child started (R11).
    Strikes(ChildId),
    /// `member/<name>`: cordon and drain asked for from elsewhere.
    Member(MemberName),
}

impl SharedKey {
    pub(super) fn parse(key: &Key) -> Result<Self, Garbage> {
        let (family, rest) = key.as_str().split_once('/').ok_or(Garbage::Key)?;
        Ok(match family {
            "spec" => Self::Spec(rest.parse()?),
            "state" => Self::State(rest.parse()?),
            "strikes" => Self::Strikes(rest.parse()?),
            "member" => Self::Member(rest.parse()?),
            _ => return Err(Garbage::Key),
        })
    }
}

pub(super) fn spec_key(id: &ChildId) -> Key {
    Key::joined("spec/", id.as_str())
}

pub(super) fn state_key(id: &ChildId) -> Key {
    Key::joined("state/", id.as_str())
}

pub(super) fn strikes_key(id: &ChildId) -> Key {
    Key::joined("strikes/", id.as_str())
}

pub(super) fn member_key(name: &MemberName) -> Key {
    Key::joined("member/", name.as_str())
}

pub(super) fn claim_key(id: &ChildId) -> Key {
    Key::new(id.as_str())
}

/// An owned record's subject. In key order reports come before the view (R6): what a member
/// started before it knew another is told no later than that it knows it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OwnedKey {
    /// `r/<id>`: a report.
    Report(ChildId),
    /// `v`: the view.
    View,
    /// `w/<id>`: a want (R7).
    Want(ChildId),
}

impl OwnedKey {
    pub(super) fn parse(key: &Key) -> Result<Self, Garbage> {
        if key.as_str() == "v" {
            return Ok(Self::View);
        }
        match key.as_str().split_once('/') {
            Some(("r", id)) => Ok(Self::Report(id.parse()?)),
            Some(("w", id)) => Ok(Self::Want(id.parse()?)),
            _ => Err(Garbage::Key),
        }
    }

    /// The id in the key of a report or a want, unchecked; of another key, any text.
    pub(super) fn child_in(key: &Key) -> &str {
        key.as_str().get("r/".len()..).unwrap_or_default()
    }

    pub(super) fn to_key(&self) -> Key {
        match self {
            Self::Report(id) => Key::joined("r/", id.as_str()),
            Self::View => Key::new("v"),
            Self::Want(id) => Key::joined("w/", id.as_str()),
        }
    }
}

/// The value of `state/<id>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StateRecord {
    /// Whose state it is: a child of another kind has no use for it.
    pub(super) kind: Kind,
    pub(super) lineage: Lineage,
    /// Given to a running instance of this process (R8), not to the next start.
    pub(super) absorb_by: Option<BootId>,
    pub(super) state: Bytes,
    /// Whether it stays when the next instance is ready, as the child keeps its state with the cluster
    /// (R9). Members of 617b2b3 do not look at this: it travels behind the rest, where it is so.
    #[serde(skip)]
    pub(super) is_kept: bool,
}

impl StateRecord {
    /// Returns whether a new instance may inherit this state. A checkpoint addressed to a running
    /// instance qualifies too, because it has replaced the only other copy.
    pub(super) const fn is_inheritable(&self) -> bool {
        self.absorb_by.is_none() || self.is_kept
    }

    pub(super) fn pack(&self) -> Result<Bytes, Garbage> {
        let record = to_packed(self)?;
        Ok(if self.is_kept { [&record[..], &[1]].concat().into() } else { record })
    }

    pub(super) fn unpack(bytes: &[u8]) -> Result<Self, Garbage> {
        let (record, rest) = take_packed::<Self>(bytes)?;
        Ok(Self { is_kept: rest.first() == Some(&1), ..record })
    }
}

/// The value of `strikes/<id>`: the processes that died while the child started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StrikesRecord {
    /// The write that they died of.
    pub(super) version: Version,
    pub(super) boots: BTreeSet<BootId>,
}

/// The value of `member/<name>`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct MemberRecord {
    pub(super) cordoned: bool,
    /// A drain asked of one process, so that its successor under the name is not drained too.
    pub(super) drain: Option<DrainOrder>,
}

/// A drain asked for from elsewhere.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct DrainOrder {
    pub(super) boot: BootId,
    pub(super) deadline_ms: u64,
}

/// A member's report of one instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) version: Version,
    pub(super) phase: ReportPhase,
    /// Restarts of this spec after failures.
    pub(super) restarts: u32,
    /// Failures that still count (R11).
    pub(super) failures: u32,
    pub(super) token: Option<FencingToken>,
    pub(super) endpoint: Option<String>,
    /// What members of 617b2b3 do not look at: it travels behind the rest, where there is any.
    #[serde(skip)]
    pub(super) more: Option<Box<More>>,
}

/// What a report has said since 617b2b3. A later field gets a struct of its own behind this one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct More {
    /// What the child tells of what it does.
    pub(super) finding: Option<Finding>,
    /// Of a completed or released one: what it failed of, where it did. Of one that starts: why it gets no claim.
    pub(super) failure: Option<String>,
}

impl Report {
    pub(super) fn pack(&self) -> Result<Bytes, Garbage> {
        let report = to_packed(self)?;
        let Some(more) = &self.more else { return Ok(report) };
        postcard::to_extend(more, Vec::from(report))
            .map(Bytes::from)
            .map_err(|e| Garbage::Bytes(e.to_string()))
    }

    pub(super) fn unpack(bytes: &[u8]) -> Result<Self, Garbage> {
        let (mut report, rest) = take_packed::<Self>(bytes)?;
        if !rest.is_empty() {
            let more = postcard::from_bytes(rest).map_err(|e| Garbage::Bytes(e.to_string()))?;
            report.more = Some(more);
        }
        Ok(report)
    }

    /// See [`More::failure`].
    pub(super) fn failure(&self) -> Option<&String> {
        self.more.as_ref()?.failure.as_ref()
    }

    /// Whether a run may just be beginning: not one that says why it gets no claim (R11).
    pub(super) fn may_be_starting(&self) -> bool {
        self.phase == ReportPhase::Starting && self.failure().is_none()
    }

    /// Whom the child is released to.
    pub(super) const fn released_to(&self) -> Option<BootId> {
        let ReportPhase::Released { to, .. } = self.phase else { return None };
        Some(to)
    }
}

/// What a reported instance does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ReportPhase {
    Starting,
    Running,
    Stopping,
    Moving {
        to: MemberName,
    },
    Backoff {
        last: String,
    },
    Quarantined {
        last: String,
    },
    Stuck,
    /// Given up for this process to take, its state under this lineage (R7).
    Released {
        to: BootId,
        lineage: Option<Lineage>,
    },
    /// Complete; the mark is on its way (R4).
    Done,
}

/// The value of `v`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ViewRecord {
    pub(super) members: Vec<BootId>,
    pub(super) digest: u64,
    /// How often this member has begun to refuse new children, or ceased to: odd while it does. Its
    /// own word, not the record that asked for it: only so do others learn of its last start before
    /// they stop counting on it. A count, so that a view from before a cordon that was taken back is
    /// not taken for one from after it (R6).
    pub(super) cordons: u32,
    /// Who else is seen, and is not active (R17).
    pub(super) inactive: Vec<BootId>,
}

impl ViewRecord {
    /// Whether this member refuses new children.
    pub(super) const fn is_cordoned(&self) -> bool {
        self.cordons % 2 == 1
    }

    /// Whether it names nobody but these, which are in ascending order as its own are.
    pub(super) fn is_within(&self, boots: &[BootId]) -> bool {
        let mut rest = boots.iter();
        self.members.iter().all(|boot| rest.any(|it| it == boot))
            && self.inactive.iter().all(|boot| boots.contains(boot))
    }

    /// Whether this member is seen.
    pub(super) fn names(&self, boot: BootId) -> bool {
        self.members.binary_search(&boot).is_ok() || self.inactive.contains(&boot)
    }
}

pub(super) fn to_json<T: Serialize>(value: &T) -> Result<Bytes, Garbage> {
    let bytes = serde_json::to_vec(value).map_err(|e| Garbage::Json(e.to_string()))?;
    Ok(bytes.into_boxed_slice().into())
}

pub(super) fn from_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Garbage> {
    // At once: the reader of bytes would check each text in them by itself.
    let text = str::from_utf8(bytes).map_err(|e| Garbage::Json(e.to_string()))?;
    serde_json::from_str(text).map_err(|e| Garbage::Json(e.to_string()))
}

pub(super) fn to_packed<T: Serialize>(value: &T) -> Result<Bytes, Garbage> {
    postcard::to_extend(value, vec![PACKED_VERSION])
        .map(|bytes| bytes.into_boxed_slice().into())
        .map_err(|e| Garbage::Bytes(e.to_string()))
}

/// What stands behind the value is a later release's, and passed over.
pub(super) fn from_packed<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Garbage> {
    take_packed(bytes).map(|(value, _)| value)
}

/// The value, and what stands behind it.
fn take_packed<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), Garbage> {
    match bytes.split_first() {
        Some((&PACKED_VERSION, rest)) => {
            postcard::take_from_bytes(rest).map_err(|e| Garbage::Bytes(e.to_string()))
        }
        Some((format, _)) => Err(Garbage::Format(*format)),
        None => Err(Garbage::Bytes("empty".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{FindingError, limits};

    #[test]
    fn reports_survive_the_wire_and_garbage_does_not_pass() {
        let report = Report {
            version: Version::of(7, BootId::from_random(1), Some(b"x")),
            phase: ReportPhase::Released {
                to: BootId::from_random(2),
                lineage: Some(Lineage::new(3)),
            },
            restarts: 4,
            failures: 1,
            token: Some(FencingToken::new(9)),
            endpoint: Some("http://a".to_owned()),
            more: None,
        };
        let bytes = report.pack().unwrap();
        assert_eq!(Report::unpack(&bytes), Ok(report));
        assert_eq!(Report::unpack(&[9, 9]), Err(Garbage::Format(9)));
        assert!(Report::unpack(&bytes[..bytes.len() / 2]).is_err());
        assert!(Report::unpack(&[]).is_err());
    }

    #[test]
    fn members_of_617b2b3_read_reports_that_say_more_and_are_read() {
        /// The report as it was.
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Former {
            version: Version,
            phase: ReportPhase,
            restarts: u32,
            failures: u32,
            token: Option<FencingToken>,
            endpoint: Option<String>,
        }
        let finding = Finding::new(&serde_json::json!({"up": true})).unwrap();
        let more = More { finding: Some(finding), failure: Some("x".to_owned()) };
        let version = Version::of(7, BootId::from_random(1), Some(b"x"));
        let report = Report {
            version,
            phase: ReportPhase::Running,
            restarts: 4,
            failures: 1,
            token: None,
            endpoint: None,
            more: Some(Box::new(more)),
        };
        let bytes = report.pack().unwrap();
        assert_eq!(Report::unpack(&bytes), Ok(report.clone()));
        let former: Former = postcard::from_bytes(&bytes[1..]).unwrap();
        assert_eq!((former.version, &former.phase), (version, &ReportPhase::Running));
        let bytes = to_packed(&former).unwrap();
        let plain = Report { more: None, ..report };
        assert_eq!(plain.pack().unwrap(), bytes);
        assert_eq!(Report::unpack(&bytes), Ok(plain));
    }

    #[test]
    fn members_of_617b2b3_read_state_that_is_kept_and_are_read() {
        /// The record as it was.
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Former {
            kind: Kind,
            lineage: Lineage,
            absorb_by: Option<BootId>,
            state: Bytes,
        }
        let (kind, lineage) = (Kind::new("k").unwrap(), Lineage::new(3));
        let state = Bytes::from_static(b"41");
        let record = StateRecord { kind, lineage, absorb_by: None, state, is_kept: true };
        let bytes = record.pack().unwrap();
        assert_eq!(StateRecord::unpack(&bytes), Ok(record.clone()));
        let former: Former = postcard::from_bytes(&bytes[1..]).unwrap();
        assert_eq!((former.lineage, &former.state), (lineage, &record.state));
        let handed_over = StateRecord { is_kept: false, ..record };
        let bytes = to_packed(&former).unwrap();
        assert_eq!(handed_over.pack().unwrap(), bytes);
        assert_eq!(StateRecord::unpack(&bytes), Ok(handed_over));
    }

    pub(super) fn nested(depth: usize) -> serde_json::Value {
        (0..depth).fold(serde_json::Value::Null, |inner, _| serde_json::json!([inner]))
    }

    #[test]
    fn deepest_finding_is_read_and_a_deeper_one_refused() {
        let finding = Some(Finding::new(&nested(limits::FINDING_DEPTH)).unwrap());
        let more = More { finding, failure: None };
        assert_eq!(from_packed(&to_packed(&more).unwrap()), Ok(more));
        let refusal = FindingError::TooDeep { depth: 101, max: limits::FINDING_DEPTH };
        assert_eq!(Finding::new(&nested(101)), Err(refusal));
    }

    #[test]
    fn finding_that_would_make_its_report_unreadable_is_refused() {
        const RESERVED: &str = "$serde_json::private::RawValue";
        let finding = Finding::new(&std::collections::BTreeMap::from([(RESERVED, "{")]));
        assert!(matches!(finding, Err(FindingError::NotJson { .. })), "{finding:?}");
        let more = More { finding: Some(Finding::new(RESERVED).unwrap()), failure: None };
        assert_eq!(from_packed(&to_packed(&more).unwrap()), Ok(more));
    }

    #[test]
    fn keys_parse_back_and_reports_sort_before_the_view() {
        let id = ChildId::new("a/b").unwrap();
        assert_eq!(SharedKey::parse(&spec_key(&id)), Ok(SharedKey::Spec(id.clone())));
        assert_eq!(SharedKey::parse(&Key::new("other/x")), Err(Garbage::Key));
        for key in [OwnedKey::Report(id.clone()), OwnedKey::View, OwnedKey::Want(id.clone())] {
            assert_eq!(OwnedKey::parse(&key.to_key()), Ok(key));
        }
        assert!(OwnedKey::Report(id) < OwnedKey::View);
    }
}
