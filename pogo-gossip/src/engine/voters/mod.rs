//! This peer's part in the [list of voters](crate::voter_list): what its members publish, and the copies that they make (R42).

mod copying;
mod survey;

use std::{collections::BTreeMap, num::NonZeroU32};

use pogo_core::{membership::QuorumHealth, time::Timestamp};
use serde::{Deserialize, Serialize};

pub(super) use self::{
    copying::{Copying, Reply, Transfer},
    survey::{health, survey},
};
use super::SessionId;
use crate::voter_list::{Candidacy, DiskId};

/// The trailer of a membership record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Standing {
    pub(super) candidacy: Option<Candidacy>,
    pub(super) defect: Option<Defect>,
    /// Whether the member was admitted although a quorum of disks was gone.
    pub(super) may_have_lost_writes: bool,
}

/// Why a live member cannot store writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Defect {
    /// The member keeps its vote and its children, because the other voters' disks can store its writes.
    Disk,
    /// The member cannot write at all, so it gives up its vote and its quorum children.
    Clock,
}

/// The settings of a peer with `quorum=N`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    pub(super) size: NonZeroU32,
    pub(super) disk: DiskId,
}

/// The state of one session.
#[derive(Debug, Default)]
pub(super) struct Seeker {
    /// From when a bare quorum may found a cluster. `None` means never.
    pub(super) founds_at: Option<Timestamp>,
    pub(super) copying: Option<Copying>,
    pub(super) may_have_lost_writes: bool,
    /// The last value that the session has received.
    pub(super) health: Option<QuorumHealth>,
}

/// Numbers the requests to make all records durable.
#[derive(Debug, Default)]
pub(super) struct Flushes {
    pub(super) requested: u64,
    /// `None` if no driver delays the changes on their way to a disk.
    pub(super) completed: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Voters {
    pub(super) settings: Option<Settings>,
    pub(super) seekers: BTreeMap<SessionId, Seeker>,
    pub(super) flushes: Flushes,
    /// Whether an input may have changed a member's next step, or the quorum's health.
    pub(super) needs_review: bool,
    /// Whether a candidate or a voter has appeared that the last quorum probes have missed.
    pub(super) needs_probes: bool,
}

impl Voters {
    /// Passes a reply to the transfer that `matches`.
    pub(super) fn on_reply(&mut self, reply: Reply, matches: impl Fn(&Transfer) -> bool) {
        let mut copies = self.seekers.values_mut().filter_map(|seeker| seeker.copying.as_mut());
        self.needs_review |= copies.any(|copying| copying.on_reply(reply, &matches));
    }
}
