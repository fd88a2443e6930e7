//! What a node knows of a child beyond its spec, its owner and that it runs there. Of most children of others that is
//! nothing.

use std::sync::Arc;

use super::{reports::Seen, strikes::Strikes};
use crate::{
    id::{BootId, FencingToken, Lineage, MemberName},
    node::runs::{Former, Local},
    record::Stamp,
    spec::ChildSpec,
    time::{Timestamp, WallTime},
};

/// Transitions kept for `explain`.
const HISTORY: usize = 10;

/// What not every child has.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(in crate::node) struct Detail {
    /// Who else reports it, by boot id, unless that is the usual report alone.
    pub(super) reports: Vec<Seen>,
    /// This member's instance, or what is left of it.
    pub(in crate::node) local: Option<Box<Local>>,
    /// A handed-over state that no instance has used yet, by the feed.
    pub(in crate::node) state: Option<Lineage>,
    pub(super) state_stamp: Option<Box<Stamp>>,
    /// Whether an instance here has used the state of that stamp.
    pub(in crate::node) is_state_used: bool,
    /// Whether the backend has refused the mark of that.
    pub(in crate::node) is_mark_refused: bool,
    /// Whether its last holder may have stopped it, and no report names its state: it was released to nobody, the
    /// release went before its taker was heard of, or only its claim has told of that holder (R9).
    pub(in crate::node) was_put_down: bool,
    /// The highest lineage seen, so that the next is newer.
    pub(in crate::node) last_lineage: Lineage,
    pub(in crate::node) strikes: Strikes,
    /// The token of the claim, while this member holds it.
    pub(in crate::node) claim: Option<FencingToken>,
    /// Whether it may have passed on, and is asked for again.
    pub(in crate::node) claim_in_doubt: bool,
    /// Whether it is being given back; it must not be asked for before that is done.
    pub(in crate::node) claim_releasing: bool,
    /// Whether this member asks for it (R7).
    pub(in crate::node) wanted_here: bool,
    pub(in crate::node) history: Vec<(WallTime, &'static str)>,
    /// Its deadline in the table, while it has one.
    pub(in crate::node) due: Option<Timestamp>,
    pub(super) rare: Option<Box<Rare>>,
}

impl Detail {
    pub(super) const fn new() -> Self {
        Self {
            reports: Vec::new(),
            local: None,
            state: None,
            state_stamp: None,
            is_state_used: false,
            is_mark_refused: false,
            was_put_down: false,
            last_lineage: Lineage::new(0),
            strikes: Strikes::NONE,
            claim: None,
            claim_in_doubt: false,
            claim_releasing: false,
            wanted_here: false,
            history: Vec::new(),
            due: None,
            rare: None,
        }
    }

    /// Whether it is as a new one is.
    pub(super) fn is_empty(&self) -> bool {
        matches!(
            self,
            Self {
                local: None,
                state: None,
                state_stamp: None,
                is_state_used: false,
                is_mark_refused: false,
                was_put_down: false,
                claim: None,
                claim_in_doubt: false,
                claim_releasing: false,
                wanted_here: false,
                due: None,
                rare: None,
                reports,
                last_lineage,
                strikes,
                history,
            } if reports.is_empty()
                && *last_lineage == Lineage::default()
                && strikes.is_untouched()
                && history.is_empty()
        )
    }

    /// Whether a run may begin on its claim (R25).
    pub(in crate::node) const fn is_sure_of_its_claim(&self) -> bool {
        self.claim.is_some() && !self.claim_in_doubt
    }

    /// The newest state that no instance has used, or that one would have to be newer than.
    pub(in crate::node) fn unused_state(&self) -> Option<Lineage> {
        self.state.max(self.local.as_ref().and_then(|local| local.missing))
    }

    /// What a release names that has no state to name. Where a used one still stands that is the next, which nobody
    /// wrote: the successor is to take nothing older (R9).
    pub(in crate::node) fn above_used_state(&self) -> Option<Lineage> {
        self.is_mark_refused.then(|| self.last_lineage.next())
    }

    /// Whether the state of this stamp has been used here, or something newer is known.
    pub(in crate::node) fn is_past_state(&self, stamp: Stamp) -> bool {
        let known = self.state_stamp.as_deref();
        known.is_some_and(|known| *known > stamp || (*known == stamp && self.is_state_used))
    }

    /// Whether the handed-over state that stands is what this process wrote.
    pub(in crate::node) fn has_state_by(&self, author: BootId) -> bool {
        self.state_stamp.as_ref().is_some_and(|stamp| stamp.version.author == author)
    }

    pub(in crate::node) fn note(&mut self, wall: WallTime, what: &'static str) {
        match self.history.len() {
            // Most are prepared, started and ready, and no more.
            0 => self.history.reserve_exact(3),
            HISTORY => drop(self.history.remove(0)),
            _ => {}
        }
        self.history.push((wall, what));
    }
}

/// What few children have.
#[derive(Debug, Clone)]
pub(in crate::node) struct Rare {
    /// What a terminated child was, until its last run has ended.
    pub(in crate::node) terminated: Option<Arc<ChildSpec>>,
    /// Failures of a dropped instance of this member, which its next one is charged with.
    pub(in crate::node) former: Option<Box<Former>>,
    /// Its crashed member is waited for until then (R14).
    pub(in crate::node) not_before: Option<Timestamp>,
    /// Who was released it last by a report that is gone, and since when (R7).
    pub(in crate::node) passed_on: Option<(BootId, Timestamp)>,
    /// The member that holds its claim, when asked last.
    pub(in crate::node) claim_held_by: Option<MemberName>,
}

impl Rare {
    pub(super) const NONE: Self = Self {
        terminated: None,
        former: None,
        not_before: None,
        passed_on: None,
        claim_held_by: None,
    };

    pub(super) const fn is_empty(&self) -> bool {
        matches!(
            self,
            Self {
                terminated: None,
                former: None,
                not_before: None,
                passed_on: None,
                claim_held_by: None
            }
        )
    }
}
