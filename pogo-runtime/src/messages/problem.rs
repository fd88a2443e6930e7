//! The problems of children that a member counts and logs.

use pogo_core::{
    id::{ChildId, MemberName},
    invisible::Escaped,
};

use crate::LOG;

/// A class of problems. Each has its own rate limit, so that one cannot hide another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    RunFailed,
    KeepsReturning,
    Quarantined,
    StateLost,
    LargeState,
    StopUndone,
    Rejected,
    TaskFailed,
    CastsDropped,
    Hung,
    Overloaded,
    InitialDiffers,
    DeadLetter,
    ScanFailed,
    UnknownField,
}

impl Topic {
    /// Returns the messages for a single problem and for a summary.
    const fn messages(self) -> (&'static str, &'static str) {
        match self {
            Self::RunFailed => ("a run failed", "more runs failed"),
            Self::KeepsReturning => (
                "child keeps ending without an error; it is restarted with growing delays",
                "more children keep ending without an error",
            ),
            Self::Quarantined => (
                "child quarantined after repeated failures; it will be retried less often",
                "more children quarantined after repeated failures; they will be retried less often",
            ),
            Self::ScanFailed => (
                "cannot read the due rows; the alarms and messages of idle entities are delayed",
                "more reads of due rows failed",
            ),
            Self::StateLost => ("child state was lost", "more child state was lost"),
            Self::LargeState => (
                "child state is approaching the size limit",
                "the state of more children is approaching the size limit",
            ),
            Self::StopUndone => (
                "child state cannot be stored; the child keeps running on this member",
                "the state of more children cannot be stored; they keep running on this member",
            ),
            Self::Rejected => {
                ("this member cannot run the child", "this member rejected more children")
            }
            Self::TaskFailed => ("a task of the child failed", "more tasks of children failed"),
            Self::Hung => {
                ("child does not read its requests", "more children do not read their requests")
            }
            Self::Overloaded => (
                "child does not keep up with its requests",
                "more children do not keep up with their requests",
            ),
            Self::InitialDiffers => (
                "the spec of an initial child was ignored",
                "the specs of more initial children were ignored",
            ),
            Self::DeadLetter => (
                "a message failed, and no handler receives its result",
                "more messages failed, and no handler receives their results",
            ),
            Self::UnknownField => (
                "child state has a field that this release does not know",
                "the state of more children has fields that this release does not know",
            ),
            Self::CastsDropped => ("casts were dropped", "more casts were dropped"),
        }
    }

    /// Returns the remedy, if neither the message nor the reason has one.
    fn remedy(self) -> Option<&'static str> {
        (self == Self::Quarantined).then_some("fix the cause, then run `pogo restart ID`")
    }
}

/// A problem of one child on this member.
#[derive(Debug)]
pub(crate) struct Problem {
    pub(crate) topic: Topic,
    pub(crate) child: ChildId,
    pub(crate) member: MemberName,
    pub(crate) reason: String,
    /// The number of occurrences. Only dropped casts are reported in bulk.
    pub(crate) count: u64,
}

impl Problem {
    /// Logs the problem without a rate limit.
    pub(crate) fn log(&self) {
        let Self { topic, child, member, reason, count } = self;
        let child = Escaped(child);
        let member = Escaped(member);
        let casts = (*topic == Topic::CastsDropped).then_some(*count);
        let remedy = topic.remedy();
        tracing::warn!(target: LOG, %child, casts, reason, remedy, %member, "{}", topic.messages().0);
    }

    /// Logs the problem as the last of those that a rate limit has suppressed.
    pub(crate) fn log_as_summary(&self) {
        let Self { topic, child, member, reason, count } = self;
        let child = Escaped(child);
        let member = Escaped(member);
        let casts = (*topic == Topic::CastsDropped).then_some(*count);
        let children = casts.is_none().then_some(*count);
        let message = topic.messages().1;
        tracing::warn!(target: LOG, children, casts, last = %child, reason, %member, "{message}");
    }
}
