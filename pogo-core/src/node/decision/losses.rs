//! Members that are gone without having left: how long others wait before they start quorum
//! children that those may still run (R17).

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    time::Duration,
};

use super::tenure::grace;
use crate::{
    id::{BootId, MemberId, MemberName},
    membership::{DownReason, MemberStatus},
    mutant::planted,
    node::{Node, PendingReason, picture::Members, wire::ViewRecord},
    spec::Shutdown,
    time::Timestamp,
};

/// A lost member is counted no longer than its tombstones are kept (R19).
const KEPT: Duration = Duration::from_secs(7 * 24 * 3600);

/// The members that were lost, and what the others' views say of them.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Losses {
    lost: BTreeMap<BootId, Loss>,
    /// Since when the views of so many members name nobody whom this one does not see.
    known: Vec<Timestamp>,
    /// Whether one was lost before this member could learn who it is.
    misses_a_stranger: bool,
}

#[derive(Debug, Clone)]
struct Loss {
    name: MemberName,
    at: Timestamp,
    /// Since when the views of so many members lack it.
    lacked: Vec<Timestamp>,
}

/// What an orphan that needs a quorum waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Wait {
    /// Nothing.
    None,
    /// Those that were lost have stopped it by then.
    Until(Timestamp),
    /// Too few members hold this one to be lost, or there are too many members.
    Blocked(PendingReason),
}

impl Wait {
    /// Whether nothing is waited for any more.
    pub(super) fn is_over(&self, now: Timestamp) -> bool {
        match self {
            Self::None => true,
            Self::Until(at) => *at <= now,
            Self::Blocked(_) => false,
        }
    }
}

impl Losses {
    /// Views count afresh, as nobody knows whom this member has missed.
    pub(in crate::node) fn meet_strangers(&mut self) {
        self.known.clear();
    }

    /// Somebody may be there besides all who can be: this member may have taken its place.
    pub(in crate::node) const fn miss_a_stranger(&mut self) {
        self.misses_a_stranger = true;
    }

    /// How long a child with this shutdown waits for the members that are known to be lost.
    pub(super) fn wait_for_lost(
        &self,
        size: NonZeroU32,
        shutdown: Shutdown,
        window: Duration,
    ) -> Wait {
        let mut last = None;
        for loss in self.lost.values().filter(|_| !planted("lost members are not waited for")) {
            let Some(since) = loss.lacked.get(size.get() as usize - 1) else {
                let member = loss.name.clone();
                return Wait::Blocked(PendingReason::HolderMayRun { member });
            };
            last = last.max(Some(*since));
        }
        last.map_or(Wait::None, |since| Wait::Until(since + stopped_within(shutdown, window)))
    }

    /// How long it waits for all who may still run it, strangers too.
    pub(super) fn wait(
        &self,
        size: NonZeroU32,
        shutdown: Shutdown,
        window: Duration,
        all_are_here: bool,
    ) -> Wait {
        let wait = self.wait_for_lost(size, shutdown, window);
        // Where everybody there can be is here, nobody is a stranger.
        if (all_are_here && !self.misses_a_stranger) || planted("lost members are not waited for") {
            return wait;
        }
        let known = self.known.get(size.get() as usize - 1);
        match (wait, known.map(|since| *since + stopped_within(shutdown, window))) {
            (blocked @ Wait::Blocked(_), _) => blocked,
            (_, None) => Wait::Blocked(PendingReason::NoQuorum { size }),
            (Wait::None, Some(until)) => Wait::Until(until),
            (Wait::Until(lost), Some(until)) => Wait::Until(lost.max(until)),
        }
    }

    /// Whether more members exist than `size` is a majority of.
    pub(super) fn are_too_many(&self, size: NonZeroU32, members: &Members) -> Option<u32> {
        let missing: BTreeSet<_> = self
            .lost
            .values()
            .map(|loss| &loss.name)
            .filter(|name| members.by_name(name).is_none())
            .collect();
        let all = u32::try_from(members.len() + missing.len()).unwrap_or(u32::MAX);
        (u64::from(all) > 2 * u64::from(size.get()) - 1).then_some(all)
    }
}

/// How long a lost member may go on running a child. One without an end, or nearly so, is waited for as long as there
/// is time.
fn stopped_within(shutdown: Shutdown, window: Duration) -> Duration {
    let within = window.saturating_add(grace(shutdown));
    within.saturating_add(within / 100)
}

/// The time since when each number of members has agreed: grows and shrinks with how many do.
fn count(since: &mut Vec<Timestamp>, agree: usize, now: Timestamp) {
    since.resize(agree, now);
}

impl Node {
    /// A member is gone.
    pub(in crate::node) fn note_lost(&mut self, member: &MemberId, reason: DownReason) {
        if reason == DownReason::Left {
            self.losses.lost.remove(&member.boot);
        } else {
            let (name, at) = (member.name.clone(), self.now.mono);
            let loss = Loss { name, at, lacked: Vec::new() };
            self.losses.lost.insert(member.boot, loss);
        }
        self.recount_losses();
    }

    /// A member that was lost is found once it is known what it runs, and what it will. Its view comes after its
    /// reports. But while it is seen joining it owns nothing here, and may own children by its own view already: to
    /// it, views from before its loss agree with that.
    pub(in crate::node) fn note_if_found(&mut self, boot: BootId) {
        let is_found = self
            .members
            .get(boot)
            .is_some_and(|it| it.view.is_some() && it.info.status != MemberStatus::Joining);
        if is_found && self.losses.lost.remove(&boot).is_some() {
            self.children.unblock();
        }
    }

    /// What views say of those who are lost has changed.
    pub(in crate::node) fn recount_losses(&mut self) {
        if !self.tenure.is_about_quorum() {
            return;
        }
        let now = self.now.mono;
        let (me, members) = (self.boot, &self.members);
        let views =
            || members.iter().filter(|it| it.info.id.boot != me).filter_map(|it| it.view.as_ref());
        let kept = |loss: &Loss| now.since(loss.at) < KEPT;
        self.losses.lost.retain(|_, loss| kept(loss));
        let before = self.losses.clone_counts();
        for (boot, loss) in &mut self.losses.lost {
            let lacking = views().filter(|view| !view.names(*boot)).count();
            count(&mut loss.lacked, lacking + 1, now);
        }
        let live = members.boots();
        let knowing = |view: &&ViewRecord| view.is_within(&live);
        count(&mut self.losses.known, views().filter(knowing).count() + 1, now);
        if before != self.losses.clone_counts() {
            self.children.unblock();
        }
    }
}

impl Losses {
    fn clone_counts(&self) -> (usize, Vec<usize>) {
        (self.known.len(), self.lost.values().map(|loss| loss.lacked.len()).collect())
    }
}
