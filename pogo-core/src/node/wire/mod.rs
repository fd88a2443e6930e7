//! The keys and formats of the node's records.
//!
//! Specs, crash counts and member records are JSON, so that operators can read them in a store.
//! Reports, views and state are numerous or large, so they use postcard after a version byte.
//! Callers report and drop records that cannot be decoded.

mod activation;
mod alarm_record;
mod crashes_record;
mod declaration;
mod drain_record;
mod failures_record;
pub(crate) mod fuzz;
pub(super) mod manifest;
mod metadata_record;
mod offer;
pub(super) mod reasons;
mod spec_record;
mod timing_record;
mod trial_record;
mod view_record;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub(super) use self::activation::{Activation, Suspension};
pub(super) use self::alarm_record::AlarmRecord;
pub(super) use self::crashes_record::{CrashesRecord, Measure, Suspicion};
pub use self::declaration::Declaration;
pub(super) use self::drain_record::DrainRecord;
pub(super) use self::failures_record::FailuresRecord;
pub use self::metadata_record::ListId;
pub(super) use self::metadata_record::{AllowListRecord, MetadataRecord};
pub(super) use self::offer::{MoveReason, Offer};
pub(super) use self::spec_record::{Encoding, SpecRecord};
pub(super) use self::timing_record::{Millis, TimingRecord};
pub use self::trial_record::TrialStage;
pub(super) use self::trial_record::{Fault, TrialRecord};
pub(super) use self::view_record::{LossesView, QuorumView, ViewRecord};
use super::{LastFailure, StopDelay};
use crate::{
    history::Branch,
    id::{BootId, ChildId, FencingToken, MemberName, SetName, StateSequence},
    packed::{ENCODE_BUFFER_BYTES, take_packed},
    record::{Key, Record, Version},
    spec::AppStatus,
};
pub(super) use crate::{
    history::{fork_key, state_key},
    packed::{RecordError, from_packed, to_packed},
};

/// The key under which a backend without claims keeps the fencing epoch of a restored snapshot.
pub(super) const EPOCH_KEY: &str = "snapshot/epoch";

/// The parsed key of a shared record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SharedKey {
    /// `spec/<id>`: the desired spec of a child.
    Spec(ChildId),
    /// `state/<id>`: a child's handed-over state or checkpoint.
    State(ChildId),
    /// `fork/<branch>/<id>`: state of a child that lost to other state (R9).
    Fork(ChildId, Branch),
    /// `strikes/<id>`: the member crashes that are attributed to the child (R11).
    Crashes(ChildId),
    /// `alarm/<id>`: the time at which the child wants to run (R35).
    Alarm(ChildId),
    /// `member/<name>`: cordon, drain and forget requests for a member.
    Member(MemberName),
    /// `set/<name>`: the manifest of a declared set (R33).
    Set(SetName),
    /// [`EPOCH_KEY`], which only snapshots use, or `deploy/<name>`, which deploys and restores use. The node decodes neither.
    Foreign,
}

impl SharedKey {
    pub(super) fn parse(key: &Key) -> Result<Self, RecordError> {
        let (family, rest) = key.as_str().split_once('/').ok_or(RecordError::Key)?;
        Ok(match family {
            "spec" => Self::Spec(rest.parse()?),
            "state" => Self::State(rest.parse()?),
            "fork" => {
                let (branch, id) = rest.split_once('/').ok_or(RecordError::Key)?;
                Self::Fork(id.parse()?, Branch::parse(branch).ok_or(RecordError::Key)?)
            }
            "strikes" => Self::Crashes(rest.parse()?),
            "alarm" => Self::Alarm(rest.parse()?),
            "deploy" => Self::Foreign,
            _ if key.as_str() == EPOCH_KEY => Self::Foreign,
            "set" => Self::Set(rest.parse()?),
            "member" => Self::Member(rest.parse()?),
            _ => return Err(RecordError::Key),
        })
    }
}

/// Returns the key of a child's spec record.
pub fn spec_key(id: &ChildId) -> Key {
    Key::joined("spec/", id.as_str())
}

/// Returns whether `key` is that of a child's spec.
pub fn is_spec_key(key: &Key) -> bool {
    key.as_str().starts_with("spec/")
}

/// Returns whether the spec `newer` lacks a pause or resume that `older` has. A member that knows both combines them (R32).
pub fn lacks_pause_of(newer: &Record, older: &Record) -> bool {
    let activation =
        |record: &Record| Some(SpecRecord::read(record.value.as_ref()?).ok()?.activation);

    let Some(at) = activation(older).and_then(|it| it.toggled_at) else { return false };
    activation(newer).is_some_and(|it| it.toggled_at < Some(at))
}

pub(super) fn crashes_key(id: &ChildId) -> Key {
    Key::joined("strikes/", id.as_str())
}

/// Returns the key under which older releases stored a child's alarm.
pub fn alarm_key(id: &ChildId) -> Key {
    Key::joined("alarm/", id.as_str())
}

pub(super) fn member_key(name: &MemberName) -> Key {
    Key::joined("member/", name.as_str())
}

/// Returns whether an operator has forgotten a member, according to the shared records that `read` returns.
pub fn is_forgotten<'a>(name: &MemberName, read: impl FnOnce(Key) -> Option<&'a Record>) -> bool {
    let value = read(member_key(name)).and_then(|it| it.value.as_ref());
    value.is_some_and(|it| from_json::<MemberRecord>(it).is_ok_and(|it| it.forgotten))
}

/// Returns the key of a set's manifest.
pub fn set_key(name: &SetName) -> Key {
    Key::joined("set/", name.as_str())
}

pub(super) fn claim_key(id: &ChildId) -> Key {
    Key::new(id.as_str())
}

/// The parsed key of a record that one member publishes. Reports sort before the view, so a new
/// peer learns of existing instances before it sees agreement (R6).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OwnedKey {
    /// `m`: the member's features, allow-lists and HTTP URL (R28).
    Metadata,
    /// `f`: the member failures that the member knows of (R11, R17).
    Failures,
    /// `r/<id>`: the status of an instance.
    Report(ChildId),
    /// `u/<id>`: the reason why the member is unable to run a child (R31).
    Rejection(ChildId),
    /// `s`: the signals that the member has raised.
    Signals,
    /// `v`: the member's membership view.
    View,
    /// `w/<id>`: a handover request (R7).
    Want(ChildId),
    /// `b`: the rounds that order announced stops (R30). It follows the reports that announce them.
    Barrier,
    /// `d`: the result of the member's drain, published just before it leaves (R23).
    Drained,
}

impl OwnedKey {
    pub(super) fn parse(key: &Key) -> Result<Self, RecordError> {
        match key.as_str().split_once('/') {
            None if key.as_str() == "b" => Ok(Self::Barrier),
            None if key.as_str() == "d" => Ok(Self::Drained),
            None if key.as_str() == "f" => Ok(Self::Failures),
            None if key.as_str() == "m" => Ok(Self::Metadata),
            None if key.as_str() == "s" => Ok(Self::Signals),
            None if key.as_str() == "v" => Ok(Self::View),
            Some(("r", id)) => Ok(Self::Report(id.parse()?)),
            Some(("u", id)) => Ok(Self::Rejection(id.parse()?)),
            Some(("w", id)) => Ok(Self::Want(id.parse()?)),
            _ => Err(RecordError::Key),
        }
    }

    /// Returns the child id in a key without validating it. The result is meaningless for keys that
    /// have no id.
    pub(super) fn child_in(key: &Key) -> &str {
        key.as_str().get("r/".len()..).unwrap_or_default()
    }

    pub(super) fn to_key(&self) -> Key {
        match self {
            Self::Barrier => Key::new("b"),
            Self::Drained => Key::new("d"),
            Self::Failures => Key::new("f"),
            Self::Metadata => Key::new("m"),
            Self::Report(id) => Key::joined("r/", id.as_str()),
            Self::Rejection(id) => Key::joined("u/", id.as_str()),
            Self::Signals => Key::new("s"),
            Self::View => Key::new("v"),
            Self::Want(id) => Key::joined("w/", id.as_str()),
        }
    }
}

/// The value of `member/<name>`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct MemberRecord {
    pub(super) cordoned: bool,
    /// Whether the member is excluded from quorums (R17). It is then cordoned too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) forgotten: bool,
    /// A drain request. It names one process, so that a restarted member is not drained again.
    pub(super) drain: Option<DrainOrder>,
}

/// A drain requested by another member.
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
    /// Recent failures that count towards quarantine (R11).
    pub(super) failures: u32,
    pub(super) token: Option<FencingToken>,
    pub(super) endpoint: Option<String>,
    /// Optional fields, encoded after the rest.
    #[serde(skip)]
    pub(super) more: Option<Box<More>>,
}

/// The optional fields of a report. Future fields need a further struct appended after this one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct More {
    /// The application-defined status.
    #[serde(rename = "finding")]
    pub(super) app_status: Option<AppStatus>,
    /// The last failure of a completed or released child, or the reason why a starting child cannot
    /// get its claim.
    pub(super) failure: Option<String>,
    /// The voluntary stop that has not begun (R30). Encoded after `unhealthy`, and only if present. The byte after `failure` repeats
    /// whether the wait is open-ended. Readers skip it.
    #[serde(skip)]
    pub(super) stop: PendingStop,
    /// The member to which a balanced child should move (R21). Encoded after that byte.
    #[serde(skip)]
    pub(super) offer: Option<Offer>,
    /// The reason why the run is unhealthy. Encoded after the offer, and only if present.
    #[serde(skip)]
    pub(super) unhealthy: Option<String>,
    /// Whether all recent failures were on other members (R31). Encoded after `stop`, and only if true.
    #[serde(skip)]
    pub(super) are_failures_inherited: bool,
    /// The number of successive failures if it exceeds the report's count, and otherwise 0 (R30). Encoded next, and only if not 0.
    #[serde(skip)]
    pub(super) successive_failures: u32,
    /// The latest failure. Encoded last, and only if present.
    #[serde(skip)]
    pub(super) last_failure: Option<LastFailure>,
}

/// After this many recent or successive failures, a child no longer holds up its group (R30).
pub(super) const REPEATED_FAILURE: u32 = 2;

/// A voluntary stop that the holder has not begun yet (R30).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PendingStop {
    /// Whether the stop takes a place in the budget of the child's group.
    pub(super) is_announced: bool,
    pub(super) delay: Option<StopDelay>,
}

impl PendingStop {
    /// Returns whether the wait can be long, so that it must not hold up other moves.
    const fn is_open_ended(self) -> bool {
        matches!(
            self.delay,
            Some(StopDelay::Busy | StopDelay::Request | StopDelay::Storage | StopDelay::Group)
        )
    }
}

impl Report {
    pub(super) fn pack(&self) -> Result<Bytes, RecordError> {
        let report = to_packed(self)?;
        let Some(more) = &self.more else { return Ok(report) };
        let mut report = Vec::from(report);
        let head = (more, more.stop.is_open_ended(), more.offer);
        let failures = (more.are_failures_inherited, more.successive_failures);
        let appended = if let Some(last) = &more.last_failure {
            postcard::to_extend(&(head, &more.unhealthy, more.stop, failures, last), &mut report)
        } else if more.successive_failures > 0 {
            postcard::to_extend(&(head, &more.unhealthy, more.stop, failures), &mut report)
        } else if more.are_failures_inherited {
            postcard::to_extend(&(head, &more.unhealthy, more.stop, true), &mut report)
        } else if more.stop != PendingStop::default() {
            postcard::to_extend(&(head, &more.unhealthy, more.stop), &mut report)
        } else if more.unhealthy.is_some() {
            postcard::to_extend(&(head, &more.unhealthy), &mut report)
        } else if more.offer.is_some() {
            postcard::to_extend(&head, &mut report)
        } else {
            postcard::to_extend(more, &mut report)
        };
        appended.map_err(|e| RecordError::Bytes(e.to_string()))?;
        Ok(report.into())
    }

    pub(super) fn unpack(bytes: &[u8]) -> Result<Self, RecordError> {
        let (mut report, rest) = take_packed::<Self>(bytes)?;
        if !rest.is_empty() {
            let (more, rest) = postcard::take_from_bytes::<More>(rest)
                .map_err(|e| RecordError::Bytes(e.to_string()))?;
            let ((_is_open_ended, offer), rest): ((bool, _), _) =
                postcard::take_from_bytes(rest).unwrap_or_default();
            let (unhealthy, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
            let (stop, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
            let (are_failures_inherited, rest) =
                postcard::take_from_bytes(rest).unwrap_or_default();
            let (successive_failures, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
            let last_failure = postcard::from_bytes(rest).ok();

            report.more = Some(Box::new(More {
                stop,
                offer,
                unhealthy,
                are_failures_inherited,
                successive_failures,
                last_failure,
                ..more
            }));
        }
        Ok(report)
    }

    pub(super) fn stop(&self) -> PendingStop {
        self.more.as_ref().map_or_default(|more| more.stop)
    }

    pub(super) fn stop_delay(&self) -> Option<StopDelay> {
        self.stop().delay
    }

    /// Returns whether the holder waits for the child to finish some work.
    pub(super) fn is_busy(&self) -> bool {
        matches!(self.stop_delay(), Some(StopDelay::Busy | StopDelay::Request))
    }

    pub(super) fn offer(&self) -> Option<Offer> {
        self.more.as_ref()?.offer
    }

    /// Returns the failure message. See [`More::failure`].
    pub(super) fn failure(&self) -> Option<&String> {
        self.more.as_ref()?.failure.as_ref()
    }

    /// Returns why a starting child has not been launched, or `None` if nothing holds it up.
    pub(super) fn start_wait(&self) -> Option<reasons::StartWait> {
        let reason = self.failure().filter(|_| self.phase == ReportPhase::Starting)?;
        Some(reasons::StartWait::parse(reason))
    }

    pub(super) fn last_failure(&self) -> Option<&LastFailure> {
        self.more.as_ref()?.last_failure.as_ref()
    }

    /// Returns how often the child has failed, either recently or in succession.
    pub(super) fn successive_failures(&self) -> u32 {
        self.failures.max(self.more.as_ref().map_or(0, |more| more.successive_failures))
    }

    /// Returns whether the child's code may be starting, rather than waiting after a claim error.
    pub(super) fn may_be_starting(&self) -> bool {
        self.phase == ReportPhase::Starting && self.failure().is_none()
    }

    /// Returns the member to which the child is released, if any.
    pub(super) const fn released_to(&self) -> Option<BootId> {
        let ReportPhase::Released { to, .. } = self.phase else { return None };
        Some(to)
    }

    /// Returns the sequence number of the state that a release announces.
    pub(super) const fn released_state(&self) -> Option<StateSequence> {
        if let ReportPhase::Released { lineage, .. } = self.phase { lineage } else { None }
    }
}

/// The phase of a reported instance.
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
    /// Released to the member `to`. `lineage` is the sequence number of the handed-over state (R7).
    Released {
        to: BootId,
        lineage: Option<StateSequence>,
    },
    /// The child is complete, but its spec record may not show that yet (R4).
    Done,
}

pub(super) fn to_json<T: Serialize>(value: &T) -> Result<Bytes, RecordError> {
    let mut bytes = Vec::with_capacity(ENCODE_BUFFER_BYTES);
    serde_json::to_writer(&mut bytes, value).map_err(|e| RecordError::Json(e.to_string()))?;
    Ok(Bytes::copy_from_slice(&bytes))
}

pub(super) fn from_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RecordError> {
    // Validate UTF-8 once. `from_slice` would validate each string separately.
    let text = str::from_utf8(bytes).map_err(|e| RecordError::Json(e.to_string()))?;
    serde_json::from_str(text).map_err(|e| RecordError::Json(e.to_string()))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::spec::{AppStatusError, limits};

    #[test]
    fn reports_round_trip_and_invalid_bytes_are_rejected() {
        let report = Report {
            version: Version::of(7, BootId::from_random(1), Some(b"x")),
            phase: ReportPhase::Released {
                to: BootId::from_random(2),
                lineage: Some(StateSequence::new(3)),
            },
            restarts: 4,
            failures: 1,
            token: Some(FencingToken::new(9)),
            endpoint: Some("http://a".to_owned()),
            more: None,
        };
        let bytes = report.pack().unwrap();
        assert_eq!(Report::unpack(&bytes), Ok(report));
        assert_eq!(Report::unpack(&[9, 9]), Err(RecordError::Format(9)));
        assert!(Report::unpack(&bytes[..bytes.len() / 2]).is_err());
        assert!(Report::unpack(&[]).is_err());
    }

    #[test]
    fn extended_reports_are_compatible_with_early_0_1_0() {
        /// The report format of early 0.1.0.
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Former {
            version: Version,
            phase: ReportPhase,
            restarts: u32,
            failures: u32,
            token: Option<FencingToken>,
            endpoint: Option<String>,
        }
        let app_status = AppStatus::new(&serde_json::json!({"up": true})).unwrap();
        let more =
            More { app_status: Some(app_status), failure: Some("x".to_owned()), ..More::default() };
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
    fn health_is_appended_to_the_report_format_of_0_1_0() {
        let report = |unhealthy: Option<&str>| Report {
            version: Version::of(7, BootId::from_random(1), Some(b"x")),
            phase: ReportPhase::Running,
            restarts: 0,
            failures: 0,
            token: None,
            endpoint: None,
            more: Some(Box::new(More {
                app_status: Some(AppStatus::new(&1).unwrap()),
                unhealthy: unhealthy.map(str::to_owned),
                ..More::default()
            })),
        };
        let healthy = report(None);
        let unhealthy = report(Some("disk full"));
        let short = healthy.pack().unwrap();
        let long = unhealthy.pack().unwrap();
        assert!(long.starts_with(&short));
        let (_, rest) = take_packed::<Report>(&long).unwrap();
        let released: (Option<AppStatus>, Option<String>) = postcard::from_bytes(rest).unwrap();
        assert_eq!(released, (Some(AppStatus::new(&1).unwrap()), None));
        assert_eq!(Report::unpack(&short), Ok(healthy));
        assert_eq!(Report::unpack(&long), Ok(unhealthy));
    }

    #[test]
    fn failure_details_are_appended_to_the_report_format_of_0_6_0() {
        let stop = PendingStop { is_announced: true, delay: None };
        let with_details = |are_failures_inherited, successive_failures| Report {
            version: Version::of(7, BootId::from_random(1), Some(b"x")),
            phase: ReportPhase::Running,
            restarts: 1,
            failures: 1,
            token: None,
            endpoint: None,
            more: Some(Box::new(More {
                stop,
                are_failures_inherited,
                successive_failures,
                ..More::default()
            })),
        };

        let former = with_details(false, 0).pack().unwrap();
        for (are_inherited, successive) in [(false, 0), (true, 0), (false, 2), (true, 2)] {
            let report = with_details(are_inherited, successive);
            let packed = report.pack().unwrap();
            assert!(packed.starts_with(&former));
            assert_eq!(Report::unpack(&packed), Ok(report));
        }
    }

    pub(super) fn nested(depth: usize) -> serde_json::Value {
        (0..depth).fold(serde_json::Value::Null, |inner, _| serde_json::json!([inner]))
    }

    #[test]
    fn finding_is_accepted_up_to_the_depth_limit() {
        let app_status = Some(AppStatus::new(&nested(limits::FINDING_DEPTH)).unwrap());
        let more = More { app_status, ..More::default() };
        assert_eq!(from_packed(&to_packed(&more).unwrap()), Ok(more));
        let refusal = AppStatusError::TooDeep { depth: 101, max: limits::FINDING_DEPTH };
        assert_eq!(AppStatus::new(&nested(101)), Err(refusal));
    }

    #[test]
    fn finding_that_would_make_its_report_unreadable_is_refused() {
        const RESERVED: &str = "$serde_json::private::RawValue";
        let app_status = AppStatus::new(&std::collections::BTreeMap::from([(RESERVED, "{")]));
        assert_matches!(app_status, Err(AppStatusError::NotJson { .. }));
        let more = More { app_status: Some(AppStatus::new(RESERVED).unwrap()), ..More::default() };
        assert_eq!(from_packed(&to_packed(&more).unwrap()), Ok(more));
    }

    #[test]
    fn keys_round_trip_and_reports_sort_before_the_view() {
        let id = ChildId::new("a/b").unwrap();
        assert_eq!(SharedKey::parse(&spec_key(&id)), Ok(SharedKey::Spec(id.clone())));
        assert_eq!(SharedKey::parse(&Key::new("other/x")), Err(RecordError::Key));
        for key in [OwnedKey::Report(id.clone()), OwnedKey::View, OwnedKey::Want(id.clone())] {
            assert_eq!(OwnedKey::parse(&key.to_key()), Ok(key));
        }
        assert!(OwnedKey::Report(id) < OwnedKey::View);
    }
}
