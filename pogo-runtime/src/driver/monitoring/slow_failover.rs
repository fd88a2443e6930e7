//! Reports that a member with `failover` would not be replaced in that time (R50).
//!
//! A signal carries the reason to all members, because the operator may query any of them.

use std::time::Duration;

use pogo_core::{
    id::MemberName,
    membership::Capabilities,
    node::{Input, Inspect},
    time::Timestamp,
};

use crate::{LOG, operations::member_report::MemberReport};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct SlowFailover {
    /// `None` unless the member has `failover` on a store.
    next_check: Option<Timestamp>,
    had_obstacle: bool,
    reported: Option<&'static str>,
}

impl SlowFailover {
    pub(crate) fn new(capabilities: &Capabilities) -> Self {
        let has_hold = capabilities.failover.is_some() && capabilities.lease_ttl.is_some();
        let next_check = has_hold.then_some(Timestamp::ZERO);
        Self { next_check, had_obstacle: false, reported: None }
    }

    /// Returns when to call [`check`](Self::check).
    pub(crate) const fn next_check(&self) -> Option<Timestamp> {
        self.next_check
    }

    /// Reads the obstacle if that is due. Returns the node's inputs if the report has changed.
    pub(crate) fn check(
        &mut self,
        now: Timestamp,
        me: &MemberName,
        read_obstacle: impl FnOnce() -> Option<&'static str>,
    ) -> Vec<Input> {
        if self.next_check.is_none_or(|due| now < due) {
            return Vec::new();
        }
        self.next_check = Some(now + CHECK_INTERVAL);

        // A change of guardian is routine, so only an obstacle at two checks in a row counts.
        let obstacle = read_obstacle();
        let is_lasting = std::mem::replace(&mut self.had_obstacle, obstacle.is_some());
        let reason = obstacle.filter(|_| is_lasting);
        let former = std::mem::replace(&mut self.reported, reason);
        if former == reason {
            return Vec::new();
        }

        if let (None, Some(reason)) = (former, reason) {
            tracing::info!(target: LOG, member = %me, reason, "a failover of this member would wait for its lease");
        }

        let input = |(reason, is_raised): (Option<&str>, bool)| {
            let signal = MemberReport::SlowFailover(reason?).encode(me)?;
            Some(Input::Signal { signal, is_raised })
        };
        [(former, false), (reason, true)].into_iter().filter_map(input).collect()
    }
}

/// Returns a notice for each live member that reports an obstacle.
pub fn failover_notices(node: Inspect<'_>) -> Vec<String> {
    let signals = node.signals();

    let describe = |name: MemberName| {
        let reason = MemberReport::about(&name, &signals).into_iter().find_map(|report| {
            if let MemberReport::SlowFailover(reason) = report { Some(reason) } else { None }
        })?;
        Some(format!("member {name} has `failover`, but would wait for its lease: {reason}"))
    };
    node.members().into_iter().filter_map(|member| describe(member.id.name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_obstacle_is_reported() {
        let next_check = Some(Timestamp::ZERO);
        let mut monitor = SlowFailover { next_check, had_obstacle: false, reported: None };
        let me = MemberName::new("m").unwrap();

        for (obstacle, expected) in [
            (Some("a"), vec![]),
            (None, vec![]),
            (Some("a"), vec![]),
            (Some("a"), vec![("a", true)]),
            (Some("a"), vec![]),
            (Some("b"), vec![("a", false), ("b", true)]),
            (None, vec![("b", false)]),
        ] {
            let inputs = monitor.check(monitor.next_check().unwrap(), &me, || obstacle);
            let changes = inputs.iter().map(|input| {
                let Input::Signal { signal, is_raised } = input else { panic!("{input:?}") };
                let Some(MemberReport::SlowFailover(reason)) = MemberReport::parse(signal) else {
                    panic!("{signal:?}")
                };
                (reason, *is_raised)
            });
            assert_eq!(changes.collect::<Vec<_>>(), expected);
        }
    }
}
