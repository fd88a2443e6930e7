//! Decides a member's next step towards a seat, from the list and the members that it sees.

use std::{collections::BTreeSet, fmt, num::NonZeroU32};

use pogo_core::id::MemberName;

use super::{Applicant, Candidacy, Holder, Origin, Seat, VoterList, capacity};

/// One member's view of its scope.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cluster {
    pub(crate) list: Option<VoterList>,
    /// The live members that want to vote, sorted by name.
    pub(crate) applicants: Vec<Applicant>,
    /// The live members that do not want to vote.
    pub(crate) non_voters: BTreeSet<MemberName>,
    pub(crate) forgotten: BTreeSet<MemberName>,
    /// Whether a quorum child has stored a state. It matters only without a list.
    pub(crate) has_state: bool,
    pub(crate) unix_millis: u64,
}

/// One term of one seat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Claim {
    origin: Origin,
    seat: usize,
    term: u64,
}

/// A member whose records a candidate must copy. If any field changes, an earlier copy no longer counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Source {
    pub(crate) name: MemberName,
    disk: Option<u64>,
    /// The seat whose acknowledged writes the member has, if any.
    intact: Option<Claim>,
}

/// What a member does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// The member votes, and the list needs no change.
    Vote,
    /// Merge this list.
    Write(VoterList),
    /// Write the list to each source, and then copy its records. Afterwards, merge [`VoterList::admitting`].
    Copy {
        claim: Claim,
        sources: BTreeSet<Source>,
        /// Whether so many copies are gone that the sources may lack an acknowledged write.
        may_lose_writes: bool,
    },
    Wait(Wait),
}

/// What a candidate waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Wait {
    /// There is no list, and too few members to found one.
    Founders { size: NonZeroU32, has_state: bool },
    /// There is no list, and the members have different sizes or too many voters.
    Agreement,
    /// A member with a lower name acts first.
    Turn,
    /// All seats are taken.
    Seat,
    /// These members may have the only copy of a write.
    Sources(BTreeSet<MemberName>),
    /// An operator has forgotten the member's name.
    Uncordon,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Founders { size, has_state: false } => write!(
                f,
                "a new cluster needs {} members that want to vote, or {size} after the join timeout",
                capacity(*size)
            ),
            Self::Founders { size, has_state: true } => write!(
                f,
                "the existing states need {size} voters with their data, or {} members that want to vote",
                capacity(*size)
            ),
            Self::Agreement => f.write_str("all members need the same `quorum=N`, and at most 2N - 1 may vote"),
            Self::Turn => f.write_str("a member with a lower name goes first"),
            Self::Seat => f.write_str(
                "all seats are taken: add `voter=no` to its URL, or use `pogo forget` for a voter that it replaces",
            ),
            Self::Sources(names) => write!(
                f,
                "it must first copy the records of {}: restart each, or accept a loss of writes with `pogo forget`",
                names.iter().map(MemberName::as_str).collect::<Vec<_>>().join(", ")
            ),
            Self::Uncordon => f.write_str("its name is forgotten: use `pogo uncordon`"),
        }
    }
}

impl Cluster {
    pub(crate) fn next_step(&self, me: &Applicant) -> Step {
        let Some(candidacy) = me.candidacy else { return Step::Vote };
        if self.forgotten.contains(&me.name) {
            return Step::Wait(Wait::Uncordon);
        }
        let Some(list) = &self.list else { return self.found(me, candidacy) };
        // A disk keeps its seat if its member restarts under another name.
        let is_renamed = |it: &Holder| it.disk == me.disk() && self.applicant(&it.name).is_none();
        let Some(seat) = list.seat_of(me).or_else(|| list.position(is_renamed)) else {
            return self.claim(list, me);
        };
        let updated = list.revised(seat, |holder| {
            holder.disk = me.disk();
            holder.name = me.name.clone();
            holder.size = candidacy.size;
            holder.has_left = false;
        });
        if let Some(updated) = updated {
            return Step::Write(updated);
        }
        if !me.votes(Some(list)) {
            return self.copy(list, me, seat);
        }
        let changed = self.list_older_voter(list).or_else(|| self.resize(list, candidacy.size));
        changed.map_or(Step::Vote, Step::Write)
    }

    pub(crate) fn applicant(&self, name: &MemberName) -> Option<&Applicant> {
        self.applicants.iter().find(|it| it.name == *name)
    }

    fn eligible(&self) -> impl Iterator<Item = &Applicant> {
        self.applicants.iter().filter(|it| !self.forgotten.contains(&it.name))
    }

    /// Writes the first list.
    fn found(&self, me: &Applicant, Candidacy { size, disk, .. }: Candidacy) -> Step {
        let quorum = size.get() as usize;
        let candidacies = || self.eligible().filter_map(|it| it.candidacy);
        let (voters, candidates): (Vec<_>, Vec<_>) = self.eligible().partition(|it| it.votes(None));
        if voters.len() > capacity(size) || candidacies().any(|it| it.size != size) {
            return Step::Wait(Wait::Agreement);
        }
        let present = voters.len() + candidates.len();
        // An absent voter may have a write that the present ones lack. A voter that ignores the list has never waited for
        // that, and two such voters without disks could otherwise not be upgraded.
        let has_state = self.has_state && voters.iter().all(|it| it.candidacy.is_some());
        let has_given_up = present >= quorum && !has_state && candidacies().any(|it| it.has_waited);
        if voters.len() < quorum && present < capacity(size) && !has_given_up {
            return Step::Wait(Wait::Founders { size, has_state });
        }
        if self.eligible().find(|it| it.candidacy.is_some()) != Some(me) {
            return Step::Wait(Wait::Turn);
        }
        let must_catch_up = self.has_state || voters.len() >= quorum;
        let seats = voters.into_iter().chain(candidates).take(capacity(size)).map(|member| {
            let has_data = member.votes(None);
            let holder = Holder { has_data, ..Holder::new(member, size) };
            Seat { term: u64::from(must_catch_up && !has_data), holder: Some(holder) }
        });
        let origin = Origin { unix_millis: self.unix_millis, founder: disk.number };
        Step::Write(VoterList { origin, resizes: 0, size, seats: seats.collect() })
    }

    fn claim(&self, list: &VoterList, me: &Applicant) -> Step {
        let named = |member: &Applicant| list.position(|it| it.name == member.name);
        let Some(seat) = named(me).or_else(|| self.vacancy(list)) else {
            return Step::Wait(Wait::Seat);
        };
        // A claim takes the vote from the former holder, so make it only if the copy can follow.
        let claimed = list.seating(me, seat);
        if let wait @ Step::Wait(_) = self.copy(&claimed, me, seat) {
            return wait;
        }
        if named(me).is_none() && self.eligible().find(|it| named(it).is_none()) != Some(me) {
            return Step::Wait(Wait::Turn);
        }
        Step::Write(claimed)
    }

    /// Returns the seat that an unlisted member may take.
    fn vacancy(&self, list: &VoterList) -> Option<usize> {
        let is_vacated = |(index, seat): (usize, &Seat)| {
            let Some(holder) = &seat.holder else { return false };
            let is_given_up = match self.applicant(&holder.name) {
                Some(member) => list.seat_of(member).is_some_and(|it| it != index),
                None => {
                    holder.has_left || !holder.has_data || self.non_voters.contains(&holder.name)
                }
            };
            is_given_up || self.forgotten.contains(&holder.name)
        };
        list.seats.iter().enumerate().position(is_vacated).or_else(|| {
            let free = list.seats.iter().take_while(|it| it.holder.is_some()).count();
            (list.holders().count() < capacity(list.size)).then_some(free)
        })
    }

    /// Chooses the sources of the candidate that has claimed `seat`.
    fn copy(&self, list: &VoterList, me: &Applicant, seat: usize) -> Step {
        let claim_of = |seat: usize| {
            let term = list.seats.get(seat).map_or(0, |it| it.term);
            Claim { origin: list.origin, seat, term }
        };
        let source = |member: &Applicant| {
            let held = list.seat_of(member).map(claim_of);
            let intact = held.filter(|it| it.term == 0 || member.votes(Some(list)));
            Source { name: member.name.clone(), disk: member.disk(), intact }
        };
        let claim = claim_of(seat);
        let mut sources: BTreeSet<_> =
            self.applicants.iter().filter(|it| *it != me).map(source).collect();
        let intact =
            sources.iter().filter(|it| it.intact.is_some()).count() + usize::from(claim.term == 0);
        let quorum = list.size.get() as usize;
        let may_lose_writes = list.holders().count().saturating_sub(intact) >= quorum;
        if intact >= quorum && !may_lose_writes {
            sources.retain(|it| it.intact.is_some());
            return Step::Copy { claim, sources, may_lose_writes };
        }
        // Without a majority, any listed member may have the only copy of a write, or know of a newer holder. If a quorum
        // of copies is missing, so may a former holder. A single voter can only be replaced without it.
        let former = list
            .holders()
            .flat_map(|it| &it.predecessors)
            .filter(|_| may_lose_writes && quorum > 1);
        let needed = list.holders().map(|it| &it.name).chain(former);
        let absent =
            needed.filter(|it| self.applicant(it).is_none() && !self.forgotten.contains(*it));
        let absent: BTreeSet<_> = absent.cloned().collect();
        if absent.is_empty() {
            Step::Copy { claim, sources, may_lose_writes }
        } else {
            Step::Wait(Wait::Sources(absent))
        }
    }

    /// Gives a seat to a member that ignores the list, because it votes anyway.
    fn list_older_voter(&self, list: &VoterList) -> Option<VoterList> {
        let member =
            self.eligible().find(|it| it.candidacy.is_none() && list.seat_of(it).is_none())?;
        Some(list.seating(member, self.vacancy(list)?))
    }

    /// Changes the size once every listed voter has asked for that, and unlists those that have left.
    fn resize(&self, list: &VoterList, size: NonZeroU32) -> Option<VoterList> {
        if size == list.size {
            return None;
        }
        let mut resized =
            VoterList { size, resizes: list.resizes.saturating_add(1), ..list.clone() };
        for seat in &mut resized.seats {
            let Some(holder) = &seat.holder else { continue };
            let is_live = self.applicants.iter().any(|it| holder.is(it));
            let is_retired =
                self.forgotten.contains(&holder.name) || self.non_voters.contains(&holder.name);
            if is_retired || (holder.size == size && holder.has_left && !is_live) {
                *seat = Seat { term: seat.term.saturating_add(1), holder: None };
            } else if holder.size != size || !is_live || !holder.has_data {
                return None;
            }
        }
        (size.get() as usize..=capacity(size))
            .contains(&resized.holders().count())
            .then_some(resized)
    }
}
