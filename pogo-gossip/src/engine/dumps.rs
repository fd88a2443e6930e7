//! Copies the records of a scope as of one instant, for an exact snapshot.
//!
//! A dump has three steps. In each, this peer sends an empty read with a [reserved id](crate::request_id), and waits for the responses:
//!
//! 1. `Sync`: each voter sends the records in which it differs. This leaves little for the next step.
//! 2. `Hold`: enough voters to block every quorum delay their acknowledgements, and send their differences again. This peer
//!    then copies its replica.
//! 3. `Release`: those voters resume, and confirm that their hold had not expired.
//!
//! Every write in the copy began before the release. Every write that was complete by then has been acknowledged by one of
//! those voters before its hold, so the copy has it too. Without a quorum, all live peers take part.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{id::Scope, membership::DumpPage};

use super::{CallId, quorum::Quorum, view::View};
use crate::{peer::PeerId, request_id::DumpStep};

/// A dump that this peer takes.
#[derive(Debug)]
pub(super) struct Dump {
    pub(super) call: CallId,
    pub(super) scope: Scope,
    pub(super) quorum: Option<Quorum>,
    pub(super) step: DumpStep,
    /// The peers that have not responded in this step.
    pub(super) missing: BTreeSet<PeerId>,
    /// The other peers that have completed the first step.
    pub(super) holders: BTreeSet<PeerId>,
    pub(super) copy: Option<DumpPage>,
}

impl Dump {
    /// Returns whether no write can complete without this peer or a holder.
    pub(super) fn blocks_writes(&self, view: &View) -> bool {
        let holds = |peer: PeerId| peer == view.me() || self.holders.contains(&peer);
        // A cluster has fewer than twice as many voters, so a quorum of holders also outnumbers those that are not visible.
        self.quorum.as_ref().map_or(self.missing.is_empty(), |quorum| {
            quorum.is_hosted_by(view, holds) && !quorum.is_hosted_by(view, |peer| !holds(peer))
        })
    }

    /// Returns why the current step has failed.
    pub(super) const fn failure(&self) -> &'static str {
        match self.step {
            DumpStep::Sync if self.quorum.is_some() => "too few voters have responded",
            DumpStep::Sync => "a member has not responded",
            DumpStep::Hold | DumpStep::Release => {
                "the members did not sync within a quarter of a detection window"
            }
        }
    }
}

/// The dumps that this peer takes, by number.
#[derive(Debug, Default)]
pub(super) struct Dumps {
    pub(super) open: BTreeMap<u64, Dump>,
    last: u64,
}

impl Dumps {
    /// Returns a number that no dump will have.
    pub(super) const fn reserve_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    pub(super) fn add(&mut self, dump: Dump) -> u64 {
        self.last += 1;
        self.open.insert(self.last, dump);
        self.last
    }
}
