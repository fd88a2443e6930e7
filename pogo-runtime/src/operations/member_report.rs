//! Encodes a report about a member as a [`Signal`], which reaches all members. The operator may query any of them.
//!
//! The signal's recipient is not a real child, but the text of the report. Its number is the hash of the member's name.

use pogo_core::{
    id::{ChildId, MemberName},
    node::Signal,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::child::reason::shorten;

const UNREACHABLE: &str = "@unreachable/";
/// These two precede the caller and the reason in a report that begins with [`UNREACHABLE`].
const CALLER: &str = "calls from ";
const REASON: &str = " fail: ";
const BLOCKED: &str = "@blocked";
const SLOW_FAILOVER: &str = "@slow-failover/";
const MISSING_PROOF: &str = "@no-proof/";

/// A problem of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberReport<'a> {
    /// The member cannot be called, for this cause (R29).
    Unreachable(&'a str),
    /// Calls to the member fail. This is only a symptom, whereas `Unreachable` names a cause.
    FailedCalls { caller: &'a str, reason: &'a str },
    /// The runtime of its children is blocked (R24).
    Blocked,
    /// It has `failover`, but would wait for its lease, for this reason (R50).
    SlowFailover(&'a str),
    /// No peer could prove its death, for this reason (R53).
    MissingProof(&'a str),
}

impl<'a> MemberReport<'a> {
    /// Returns the signal that reports this about `member`. A long text is truncated.
    pub(crate) fn encode(self, member: &MemberName) -> Option<Signal> {
        let text = match self {
            Self::Unreachable(cause) => format!("{UNREACHABLE}{cause}"),
            Self::FailedCalls { caller, reason } => {
                format!("{UNREACHABLE}{CALLER}{caller}{REASON}{reason}")
            }
            Self::Blocked => BLOCKED.to_owned(),
            Self::SlowFailover(reason) => format!("{SLOW_FAILOVER}{reason}"),
            Self::MissingProof(reason) => format!("{MISSING_PROOF}{reason}"),
        };

        let child = ChildId::new(shorten(text.replace(char::is_control, " "))).ok()?;
        Some(Signal { child, number: number(member) })
    }

    /// Returns `None` if `signal` is not a report about a member.
    pub(crate) fn parse(signal: &'a Signal) -> Option<Self> {
        let text = signal.child.as_str();

        if let Some(description) = text.strip_prefix(UNREACHABLE) {
            let calls = description.strip_prefix(CALLER).and_then(|rest| rest.split_once(REASON));
            let failed_calls = calls.map(|(caller, reason)| Self::FailedCalls { caller, reason });
            return Some(failed_calls.unwrap_or(Self::Unreachable(description)));
        }
        if let Some(reason) = text.strip_prefix(SLOW_FAILOVER) {
            return Some(Self::SlowFailover(reason));
        }
        if let Some(reason) = text.strip_prefix(MISSING_PROOF) {
            return Some(Self::MissingProof(reason));
        }
        (text == BLOCKED).then_some(Self::Blocked)
    }

    /// Returns the reports about `member` that are among `signals`.
    pub(crate) fn about(member: &MemberName, signals: &'a [Signal]) -> Vec<Self> {
        let number = number(member);
        signals.iter().filter(|signal| signal.number == number).filter_map(Self::parse).collect()
    }
}

fn number(member: &MemberName) -> u64 {
    xxh3_64(member.as_str().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The XXH3 hash of the name `a`.
    const NUMBER: u64 = 0xe6c6_32b6_1e96_4e1f;

    fn signal(recipient: &str) -> Signal {
        Signal { child: ChildId::new(recipient).unwrap(), number: NUMBER }
    }

    /// 0.8.0 does not know `@no-proof/`, and ignores it.
    #[test]
    fn encoding_is_that_of_0_8_0() {
        let member = MemberName::new("a").unwrap();

        for (report, recipient) in [
            (MemberReport::Unreachable("no port"), "@unreachable/no port"),
            (
                MemberReport::FailedCalls { caller: "b", reason: "refused" },
                "@unreachable/calls from b fail: refused",
            ),
            (MemberReport::Blocked, "@blocked"),
            (MemberReport::SlowFailover("no guardian"), "@slow-failover/no guardian"),
            (MemberReport::MissingProof("no marker"), "@no-proof/no marker"),
        ] {
            assert_eq!(report.encode(&member), Some(signal(recipient)));
            assert_eq!(MemberReport::parse(&signal(recipient)), Some(report));
        }
    }

    #[test]
    fn other_signals_and_members_are_ignored() {
        let signals = ["report", "@mode/cart", "@blocked/x", "@blocked"].map(signal);
        let about = |name: &str| MemberReport::about(&MemberName::new(name).unwrap(), &signals);

        assert_eq!(about("a"), [MemberReport::Blocked]);
        assert!(about("b").is_empty());
    }
}
