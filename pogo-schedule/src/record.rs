//! The records of runs, as they are stored and shown.

use std::{
    collections::BTreeMap,
    fmt,
    time::{Duration, SystemTime},
};

use pogo_core::id::MemberName;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// The maximum length of a reason or a line of output, in bytes.
const TEXT_BYTES: usize = 200;

/// The result of a due time, or its progress if it has no result yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Outcome {
    /// The run is due and waits to start.
    Delayed,
    /// The run is in progress.
    Running,
    /// The job returned `Ok`.
    Succeeded,
    /// The job returned an error or panicked.
    Failed,
    /// The run exceeded its time limit.
    TimedOut,
    /// A crash, a stop or the overlap policy ended the run. Its work may be incomplete.
    Interrupted,
    /// The run was not started.
    Skipped,
}

impl Outcome {
    /// Returns whether the outcome will not change any more.
    pub const fn is_final(self) -> bool {
        !matches!(self, Self::Delayed | Self::Running)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Delayed => "delayed",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::TimedOut => "timed out",
            Self::Interrupted => "interrupted",
            Self::Skipped => "skipped",
        })
    }
}

/// One run, or consecutive due times that were skipped for the same reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunRecord {
    /// The due time, or the time at which a trigger arrived.
    #[serde(serialize_with = "write_time", deserialize_with = "read_time")]
    pub due: SystemTime,
    /// The result or progress.
    pub outcome: Outcome,
    /// Why the run has not succeeded, in at most 200 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Why the run did not start on time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delayed: Option<String>,
    /// When the run started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(serialize_with = "write_time", deserialize_with = "read_time")]
    pub began: Option<SystemTime>,
    /// The duration of the run in milliseconds, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
    /// The member that started the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<MemberName>,
    /// The unique id of the trigger that requested the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trigger: Option<String>,
    /// The number of due times in this record. One gap counts as at most 10,000.
    pub count: u64,
    /// The last due time, if there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(serialize_with = "write_time", deserialize_with = "read_time")]
    pub last_due: Option<SystemTime>,
}

impl RunRecord {
    /// Creates the record of a run that has not started.
    pub(crate) const fn new(due: SystemTime) -> Self {
        Self {
            due,
            outcome: Outcome::Delayed,
            reason: None,
            delayed: None,
            began: None,
            took_ms: None,
            member: None,
            trigger: None,
            count: 1,
            last_due: None,
        }
    }
}

/// A run that failed, timed out or was interrupted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Failure {
    /// The run.
    pub run: RunRecord,
    /// Its last 20 lines of [output](crate::Run::log), oldest first.
    pub output: Vec<String>,
}

/// The recent runs of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct History {
    /// The waiting and active runs, then the last 20 final outcomes. In each group, the latest due time
    /// comes first.
    pub runs: Vec<RunRecord>,
    /// The latest failure, even if it is no longer in `runs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<Failure>,
    /// The number of outcomes since the job was created. A delayed run also has a final outcome.
    pub totals: BTreeMap<Outcome, u64>,
}

fn write_time<S: Serializer>(
    time: &(impl Into<Option<SystemTime>> + Copy),
    to: S,
) -> Result<S::Ok, S::Error> {
    (*time).into().map(rfc3339).serialize(to)
}

fn read_time<'de, D: Deserializer<'de>, T: From<SystemTime>>(from: D) -> Result<T, D::Error> {
    humantime::parse_rfc3339(&String::deserialize(from)?).map(T::from).map_err(D::Error::custom)
}

pub(crate) fn rfc3339(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time).to_string()
}

/// Returns the milliseconds since the Unix epoch.
pub(crate) fn to_millis(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn from_millis(millis: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(millis)
}

/// Formats the number of a signal as the id of its trigger.
pub(crate) fn trigger_id(number: u64) -> String {
    format!("{number:016x}")
}

/// Makes a string one line of at most [`TEXT_BYTES`] in JSON, so that it fits the published status.
pub(crate) fn shorten(text: &str) -> String {
    let mut bytes = 0;
    let fits = |it: &char| {
        bytes += it.len_utf8() + usize::from(matches!(it, '"' | '\\'));
        bytes <= TEXT_BYTES
    };
    text.chars().map(|it| if it.is_control() { ' ' } else { it }).take_while(fits).collect()
}
