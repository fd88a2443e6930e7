//! Decides a member's next step towards a seat, from the list and the members that it sees.

use std::{collections::BTreeSet, fmt, num::NonZeroU32};

use pogo_core::{id::MemberName, mutant::is_mutated};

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
    /// Another candidate acts first.
    Turn,
    /// All seats are taken.
    Seat,
    /// The `absent` members may have the only copy of a write.
    Sources {
        absent: BTreeSet<MemberName>,
        /// The name under which the candidate's disk still has its vote.
        former_name: Option<MemberName>,
    },
    /// An operator has forgotten the member's name.
    Uncordon,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Founders { size, has_state: false } => write!(
                f,
                "a new cluster needs {} members that want to vote: start the others",
                capacity(*size)
            ),
            Self::Founders { size, has_state: true } => write!(
                f,
                "the existing states need {size} voters with their data, or {} members that want to vote",
                capacity(*size)
            ),
            Self::Agreement => f.write_str("all members need the same `quorum=N`, and at most 2N - 1 may vote"),
            Self::Turn => f.write_str("another candidate goes first"),
            Self::Seat => f.write_str(
                "all seats are taken: add `voter=no` to the URL of each member that need not vote, or use `pogo forget` for a voter that it replaces",
            ),
            Self::Sources { absent, former_name } => { write!(
                f,
                "it must first copy the records of {}: restart each, or accept a loss of writes with `pogo forget`",
                absent.iter().map(MemberName::as_str).collect::<Vec<_>>().join(", ")
            )?;
                let Some(name) = former_name else { return Ok(()) };
                write!(f, "; if its data directory is not a copy, you can restart it as {name} instead")
            }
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
        if is_mutated("renamed disk keeps its vote")
            && let Some(seat) = self.seat_of_renamed(list, me)
        {
            return list
                .revised(seat, |it| it.name.clone_from(&me.name))
                .map_or(Step::Vote, Step::Write);
        }
        let Some(seat) = list.seat_of(me) else { return self.claim(list, me) };
        let updated = list.revised(seat, |holder| {
            holder.disk = me.disk();
            holder.size = candidacy.size;
            holder.has_left = false;
        });
        if let Some(updated) = updated {
            return Step::Write(updated);
        }
        if !me.votes(Some(list)) {
            return self.copy(list, me, seat);
        }
        let changed = self.seat_unlisted_voter(list).or_else(|| self.resize(list, candidacy.size));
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
        let renamed = self.seat_of_renamed(list, me);
        let Some(seat) = named(me).or(renamed).or_else(|| self.vacancy(list)) else {
            return Step::Wait(Wait::Seat);
        };
        let former = list.seats.get(seat).and_then(|it| it.holder.as_ref());

        // A claim takes the vote from the former holder, so make it only if the copy can follow.
        let claimed = list.seating(me, seat);
        let copy = self.copy(&claimed, me, seat);
        if let Step::Wait(Wait::Sources { absent, .. }) = copy {
            let former = former.filter(|it| renamed.is_some() && it.has_data);
            return Step::Wait(Wait::Sources {
                absent,
                former_name: former.map(|it| it.name.clone()),
            });
        }

        // Several new seats without data would count as a lost quorum.
        let is_copying = |it: &Applicant| list.seat_of(it).is_some() && !it.votes(Some(list));
        let grows_too_fast = former.is_none()
            && matches!(copy, Step::Copy { may_lose_writes: true, .. })
            && self.eligible().any(is_copying);

        let is_rival =
            |it: &&Applicant| named(it).is_none() && self.seat_of_renamed(list, it) == renamed;
        if grows_too_fast || (named(me).is_none() && self.eligible().find(is_rival) != Some(me)) {
            return Step::Wait(Wait::Turn);
        }
        Step::Write(claimed)
    }

    /// Returns the seat of an absent holder whose disk, or a clone of it, is used by the unlisted `member`.
    fn seat_of_renamed(&self, list: &VoterList, member: &Applicant) -> Option<usize> {
        if list.holders().any(|it| it.name == member.name) {
            return None;
        }
        list.position(|it| it.shares_disk_with(member) && self.applicant(&it.name).is_none())
    }

    /// Returns whether the disk that has voted in each seat is live, under any name.
    fn has_every_disk(&self, list: &VoterList) -> bool {
        let seat_of = |it: &Applicant| list.seat_of(it).or_else(|| self.seat_of_renamed(list, it));
        let live: BTreeSet<_> = self.applicants.iter().filter_map(seat_of).collect();

        live.len() == list.holders().count() && list.holders().all(Holder::has_disk_voted)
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

        // A renamed disk may be an outdated clone, so it is trusted only together with all other disks.
        if self.has_every_disk(list) {
            return Step::Copy { claim, sources, may_lose_writes: false };
        }

        // A single voter can only be replaced without its predecessor.
        let absent = self.absent_sources(list, may_lose_writes && quorum > 1);
        if absent.is_empty() {
            Step::Copy { claim, sources, may_lose_writes }
        } else {
            Step::Wait(Wait::Sources { absent, former_name: None })
        }
    }

    /// Returns the members that a candidate without a majority of sources waits for.
    ///
    /// Any holder may have the only copy of a write, or know of a newer holder. If a quorum of copies is missing, so may
    /// a former holder.
    fn absent_sources(&self, list: &VoterList, needs_former: bool) -> BTreeSet<MemberName> {
        let is_absent =
            |it: &&MemberName| self.applicant(it).is_none() && !self.forgotten.contains(*it);
        let mut missing = BTreeSet::new();
        let mut renamed = BTreeSet::new();

        for holder in list.holders() {
            let is_disk_live = holder.has_disk_voted()
                && self.applicants.iter().any(|it| holder.shares_disk_with(it));
            let names = holder.predecessors.iter().filter(|_| needs_former).chain([&holder.name]);
            let group = if is_disk_live { &mut renamed } else { &mut missing };
            group.extend(names.filter(is_absent).cloned());
        }

        // If the missing members return with their disks, the former names of live disks are not needed.
        if missing.is_empty() { renamed } else { missing }
    }

    /// Gives a seat to a member that ignores the list, because it votes anyway.
    fn seat_unlisted_voter(&self, list: &VoterList) -> Option<VoterList> {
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

        // A list of size 1 has no seat for the second voter that a quorum of 2 needs, so a candidate counts instead.
        let holders = resized.holders().count();
        let is_candidate = |it: &Applicant| {
            it.candidacy.is_some_and(|it| it.size == size) && resized.seat_of(it).is_none()
        };
        let can_grow = holders == 1 && size.get() == 2 && self.eligible().any(is_candidate);

        (can_grow || (size.get() as usize..=capacity(size)).contains(&holders)).then_some(resized)
    }
}
