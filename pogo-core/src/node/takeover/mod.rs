//! Decides whether this member may start or keep a quorum child (R17).
//!
//! # Why two instances cannot overlap
//!
//! Only *voters* run quorum children. The *holder* of a child runs it. The *owner* is the voter to which placement assigns
//! it.
//!
//! Each voter publishes a report of every child that it runs. It also publishes its *view*: the members that it sees. Peers
//! read these records in the order of publication.
//!
//! A voter is *lost* if it disappears without a graceful leave. A lost voter may have crashed, or may still run its
//! children behind a network partition. A voter is *unknown* if this member has no record of it as live, lost or left. A
//! voter is *forgotten* if an operator has excluded it from all quorums.
//!
//! Let H hold a child, and let O want to start it. `size` is the child's quorum size, `grace` is the time that H lets the
//! child take to stop, and `window` is H's failure detection window. Each member publishes its own values.
//!
//! 1. **A holder fences itself** ([`liveness`], [`validity`]). H has a quorum while `size - 1` other voters have answered a
//!    probe that H sent within the last `window`. Without a quorum, H starts nothing and stops its children within `grace`.
//! 2. **A takeover leaves too few voters for a second quorum** ([`voters`]). If a voter has dropped H from its view, H can
//!    no longer renew its quorum through that voter. O waits until enough voters have dropped H. The remaining voters,
//!    including H, must be fewer than `size`.
//! 3. **A successor waits for lost voters** ([`lost_members`], [`absence`], [`waits`]). Once O has read that many views
//!    without H, H cannot renew its quorum. By rule 1, its instance ends within `window + grace`. O waits that long: the
//!    *takeover wait*. The same voters must lack H throughout, and must answer a probe that O sends after `window`.
//! 4. **A successor also waits for unknown voters** ([`unknown_voters`]). H may have joined while O was absent or had no
//!    quorum. O therefore repeats the takeover wait whenever it gains a quorum.
//! 5. **Connected voters agree on one owner** ([`agreement`]). If O does see H, it waits until their views are equal. O has
//!    then read H's reports, and both compute the same owner. A child that H reports moves only after H has stopped it.
//!
//! ```text
//!      last answered probe     quorum ends     instance has ended
//! H ───┼─────── window ────────┼──── grace ────┤
//! O ────────┼─────────── window + grace + 1 % ────────┼───►
//!           enough views lack H                       O starts the child
//! ```
//!
//! Rule 2 relies on the backend: [`Presence::contacts`](crate::membership::Presence::contacts) must not count a response
//! from a member that considers this one down. Otherwise H could renew its quorum through a voter that has dropped it.
//!
//! A view that lists H again can be late, but its publisher's next answer follows it on the same connection.
//!
//! On a store, a renewal of H's lease replaces the probes. The store removes H from the views only after H's last
//! renewal, so the same wait suffices.
//!
//! The argument assumes that clocks run at nearly the same rate, and that H is not paused. With more than
//! `AGREEMENT_MEMBERS` active voters, rule 5 also assumes that the views converge within the settling period.
//!
//! [`waivers`] lists the cases that need no wait. [`prior_grace`] handles a `grace` that changes during a partition.
//!
//! # Releases
//!
//! A holder that has stopped a child may *release* it to a recipient, which need not be the owner (R7). The recipient does
//! not call [`Takeover::start_obstacle`]. It still needs a quorum, and `decision/start_blocker.rs` adds these guards:
//!
//! * The other voters wait for a live recipient until the handover timeout expires, unless the recipient drains.
//! * The recipient uses a release only once, and not during a mass loss (R22).
//! * The recipient must have read the release since it last gained a quorum, and less than half of the timeout ago. The
//!   voters must agree, and no lost voter may still have a quorum ([`Takeover::is_release_valid`]).
//! * If a release is withdrawn, the owner waits for a limited time for the recipient's report.
//!
//! # Interface
//!
//! [`Takeover`] is a state machine without I/O. Only [`Takeover::handle`] changes it: that method takes an [`Event`] and
//! returns [`Effect`]s. A query returns an [`Obstacle`] if a start must wait.
//!
//! A *reading* fetches the current lease and probe results from the backend. One reading updates both the lease and quorum
//! deadlines, so `Takeover` also tracks the lease of strict children (R16).

mod absence;
mod agreement;
mod childless;
mod event;
mod exemptions;
mod liveness;
mod lost_members;
mod obstacle;
mod prior_grace;
mod proofs;
#[cfg(test)]
pub(super) mod tests;
mod unknown_voters;
mod validity;
mod voters;
mod waits;
mod waivers;

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    time::Duration,
};

pub use self::liveness::grace;
pub use self::liveness::{is_long_enough_a_lease, lease_margin};
pub(super) use self::{
    agreement::{disagreement, view_barrier},
    event::{Effect, Event, Facts, QuorumChild},
    liveness::{Liveness, Requirement},
    obstacle::Obstacle,
    prior_grace::GraceChange,
    voters::{Voters, forgotten_names},
};
use self::{
    childless::Childless, exemptions::Exemptions, lost_members::LostMembers,
    prior_grace::PriorGraces, unknown_voters::UnknownVoters,
};
use crate::{
    node::wire::{LossesView, Millis, ViewRecord},
    time::Timestamp,
};

/// The state of this member's quorums, and of the lost or unknown voters that may still run children.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Takeover {
    liveness: Liveness,
    /// The number of local runs that depend on each lease or quorum.
    runs: BTreeMap<Requirement, usize>,
    /// Each quorum size in use, with the time until which this member is known to have that quorum.
    quorums: BTreeMap<NonZeroU32, Timestamp>,
    /// The quorum sizes that the last reading has shown to be expired.
    broken: BTreeSet<NonZeroU32>,
    /// The number of times that this member has gained a quorum.
    gains: u64,
    /// The value of `gains` when this member last gained its vote.
    gains_as_candidate: u64,
    gained_at: Timestamp,
    /// When this member last saw a member join or disappear, including itself.
    members_changed_at: Timestamp,
    /// Whether a start waits for the next reading of the lease and the probes.
    is_reading_awaited: bool,
    voters: Voters,
    lost: LostMembers,
    unknown: UnknownVoters,
    exemptions: Exemptions,
    childless: Childless,
    prior_graces: PriorGraces,
    /// The longest grace period of any quorum child that this member has seen.
    longest_grace: Duration,
    /// How often this member has readmitted a lost voter.
    readmissions: u32,
    /// Whether every takeover wait has ended.
    awaits_nobody: bool,
    /// Whether this process is in its first takeover wait.
    is_newcomer: bool,
    /// The effects of the current event.
    effects: Vec<Effect>,
}

impl Takeover {
    /// Applies all five rules to a child that this member owns, and that no live member reports.
    pub(super) fn start_obstacle(&self, child: &QuorumChild, facts: Facts<'_>) -> Option<Obstacle> {
        self.validity_obstacle(&child.id, Requirement::Quorum { size: child.size }, facts)
            .or_else(|| self.voters.obstacle(child.size))
            .or_else(|| disagreement(facts.members))
            .or_else(|| self.wait_before_start(child, facts))
    }

    /// Applies an event, and returns the effects that the caller must execute in order.
    pub(super) fn handle(&mut self, event: Event<'_>, facts: Facts<'_>) -> Vec<Effect> {
        match event {
            Event::SessionBegan(backend) => self.on_session_began(backend, facts.now),
            Event::SnapshotRead { is_first } => self.on_snapshot_read(is_first, facts),
            Event::ContactRead(contact) => self.on_contact_read(contact, facts),
            Event::HoldRead(deadline) => self.liveness.hold = Some(deadline),
            Event::StartAwaitsContact => self.request_reading(facts.now),
            Event::RunStarted(requirement) => self.on_run_started(requirement, facts),
            Event::RunEnded(requirement) => self.on_run_ended(requirement),

            Event::ChildDeclared { id, size, grace } => {
                self.on_child_declared(id, size, grace, facts);
            }
            Event::QuorumUsed(size) => self.track_quorum(size, facts),
            Event::QuorumUnused(size) => self.untrack_quorum(size),
            Event::SpecChanging(id, change) => self.on_spec_changing(id, change, facts.now),
            Event::EarlierVersionsEnded(id) => self.prior_graces.forget(id),

            Event::MemberChanging => self.update_waits(facts),
            Event::MemberChanged { boot, is_new } => self.on_member_changed(boot, is_new, facts),
            Event::RoleChanged(boot) => self.on_role_changed(boot, facts),
            Event::ViewRead(boot) => self.on_view_read(boot, facts),
            Event::VoterFailing { boot, only_here } => self.exempt(boot, only_here, facts),
            Event::MemberGone { id, role, timing, reason } => {
                self.on_member_gone(id, role, timing, reason, facts);
            }
            Event::LossLearned { id, role, timing } => self.on_loss(id, role, timing, facts),
            Event::DeathProved(boot) => self.on_death_proved(boot, facts),
            Event::UnidentifiedLoss => self.lost.add_unidentified(),
            Event::ForgottenChanged { has_settled } => self.restart_waits(has_settled, facts),
            Event::FailuresRead { has_one_member_list } => {
                self.count_voters(has_one_member_list, facts);
            }
        }
        std::mem::take(&mut self.effects)
    }

    pub(super) const fn liveness(&self) -> &Liveness {
        &self.liveness
    }

    pub(super) const fn voters(&self) -> &Voters {
        &self.voters
    }

    pub(super) const fn lost(&self) -> &LostMembers {
        &self.lost
    }

    pub(super) const fn prior_graces(&self) -> &PriorGraces {
        &self.prior_graces
    }

    /// Adds the state of the waits to a view that this member is about to publish.
    pub(super) fn complete_view(&self, view: &mut ViewRecord) {
        // A voter that joins during a wait cannot read the record of the lost voter.
        let longest = self.liveness.longest_window;
        let must_pass_on = !self.awaits_nobody && longest > self.liveness.backend.window;
        let awaited_window = if must_pass_on && self.uses_quorum() {
            Millis::at_least(longest)
        } else {
            Millis::default()
        };

        view.quorum.awaits_nobody = self.awaits_nobody;
        view.quorum.losses = LossesView { readmissions: self.readmissions, awaited_window };
    }
}
