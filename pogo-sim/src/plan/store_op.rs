//! Store faults in a plan, each written as one line that starts with `store`.

use std::{fmt, time::Duration};

use pogo_core::id::{ChildId, MemberName};

use super::{PlanError, millis, op::Words, parse_millis};

/// A fault of the store or of a member's connection to it. Other backends ignore it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreOp {
    /// Begins (`true`) or ends (`false`) an outage of the whole store.
    Outage(bool),
    /// Multiplies all store latencies by this factor.
    Slow(u32),
    /// Disconnects (`true`) or reconnects (`false`) a member.
    CutOff(MemberName, bool),
    /// Rejects (`true`) or accepts (`false`) a member's credentials.
    Denied(MemberName, bool),
    /// Drops the events in flight to a member, which then reads a new snapshot.
    Gap(MemberName),
    /// Discards the store's change log.
    Compact,
    /// Delays a member's event stream by this time.
    Stale(MemberName, Duration),
    /// Expires a member's lease and claims early. Only fencing tokens protect a strict child from
    /// this.
    Expire(MemberName),
    /// Deletes the claim of a child, as an operator might.
    Unclaim(ChildId),
    /// Leaves the store without a leader for 2 to 4 s. A best-effort store also loses this many
    /// recent writes.
    Failover(u64),
    /// Restarts the store with no data.
    Wipe,
    /// Takes a backup of all data.
    BackUp,
    /// Restores the last backup, if there is one.
    Restore,
    /// Restores the last backup under the store's old id, with a revision above all earlier ones.
    RestoreAbove,
    /// Turns a member's server into a deposed leader with a hung disk. It acknowledges lease
    /// renewals that have no effect. The member's next connection goes to a healthy server.
    Hang(MemberName),
    /// Fills (`true`) or frees (`false`) the store's space. A full store rejects writes but still
    /// serves reads and lease renewals.
    Full(bool),
    /// Ends a member's session as its watchers would, whether or not it is alive. Does nothing if it holds a claim.
    Expel(MemberName),
    /// Like [`Wipe`](Self::Wipe), but the rows of sharded entities are lost too.
    WipeWithRows,
    /// Like [`Restore`](Self::Restore), but the rows of sharded entities go back to the backup too.
    RestoreWithRows,
}

impl fmt::Display for StoreOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Outage(true) => f.write_str("outage"),
            Self::Outage(false) => f.write_str("back"),
            Self::Slow(factor) => write!(f, "slow {factor}"),
            Self::CutOff(member, true) => write!(f, "cut-off {member}"),
            Self::CutOff(member, false) => write!(f, "let-back {member}"),
            Self::Denied(member, true) => write!(f, "deny {member}"),
            Self::Denied(member, false) => write!(f, "allow {member}"),
            Self::Gap(member) => write!(f, "gap {member}"),
            Self::Compact => f.write_str("compact"),
            Self::Stale(member, by) => write!(f, "stale {member} {}", millis(*by)),
            Self::Expire(member) => write!(f, "expire {member}"),
            Self::Unclaim(child) => write!(f, "unclaim {child}"),
            Self::Failover(lost) => write!(f, "failover {lost}"),
            Self::Wipe => f.write_str("wipe"),
            Self::BackUp => f.write_str("back-up"),
            Self::Restore => f.write_str("restore"),
            Self::RestoreAbove => f.write_str("restore-above"),
            Self::Hang(member) => write!(f, "hang {member}"),
            Self::Full(true) => f.write_str("full"),
            Self::Full(false) => f.write_str("room"),
            Self::Expel(member) => write!(f, "expel {member}"),
            Self::WipeWithRows => f.write_str("wipe-with-rows"),
            Self::RestoreWithRows => f.write_str("restore-with-rows"),
        }
    }
}

impl StoreOp {
    /// Parses the words that follow `store`.
    pub(super) fn read(words: &mut Words<'_>) -> Result<Self, PlanError> {
        Ok(match words.next()? {
            "outage" => Self::Outage(true),
            "back" => Self::Outage(false),
            "slow" => Self::Slow(words.id()?),
            "cut-off" => Self::CutOff(words.id()?, true),
            "let-back" => Self::CutOff(words.id()?, false),
            "deny" => Self::Denied(words.id()?, true),
            "allow" => Self::Denied(words.id()?, false),
            "gap" => Self::Gap(words.id()?),
            "compact" => Self::Compact,
            "stale" => Self::Stale(words.id()?, parse_millis(words.next()?)?),
            "expire" => Self::Expire(words.id()?),
            "unclaim" => Self::Unclaim(words.id()?),
            "failover" => Self::Failover(words.id()?),
            "wipe" => Self::Wipe,
            "back-up" => Self::BackUp,
            "restore" => Self::Restore,
            "restore-above" => Self::RestoreAbove,
            "hang" => Self::Hang(words.id()?),
            "full" => Self::Full(true),
            "room" => Self::Full(false),
            "expel" => Self::Expel(words.id()?),
            "wipe-with-rows" => Self::WipeWithRows,
            "restore-with-rows" => Self::RestoreWithRows,
            other => return Err(PlanError::word(other)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Op, *};

    #[test]
    fn every_operation_round_trips_through_text() {
        let m = || MemberName::new("m0").unwrap();
        let all = [
            StoreOp::Outage(true),
            StoreOp::Outage(false),
            StoreOp::Slow(20),
            StoreOp::CutOff(m(), true),
            StoreOp::CutOff(m(), false),
            StoreOp::Denied(m(), true),
            StoreOp::Denied(m(), false),
            StoreOp::Gap(m()),
            StoreOp::Compact,
            StoreOp::Stale(m(), Duration::from_millis(300)),
            StoreOp::Expire(m()),
            StoreOp::Unclaim(ChildId::new("c0").unwrap()),
            StoreOp::Failover(3),
            StoreOp::Wipe,
            StoreOp::BackUp,
            StoreOp::Restore,
            StoreOp::RestoreAbove,
            StoreOp::Hang(m()),
            StoreOp::Full(true),
            StoreOp::Full(false),
            StoreOp::Expel(m()),
            StoreOp::WipeWithRows,
            StoreOp::RestoreWithRows,
        ];
        for op in all.map(Op::Store) {
            assert_eq!(op.to_string().parse::<Op>().unwrap(), op);
        }
        assert!("store".parse::<Op>().is_err());
        assert!("store gap".parse::<Op>().is_err());
        assert!("store explode".parse::<Op>().is_err());
    }
}
