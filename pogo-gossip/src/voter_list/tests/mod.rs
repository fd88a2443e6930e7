//! Tests single decisions. [`exploration`] and [`seals`] test their interleavings.

mod exploration;
mod seals;

use std::num::NonZeroU32;

use pogo_core::id::MemberName;

use super::{Applicant, Candidacy, Cluster, DiskId, Step, VoterList, Wait};

fn name(member: usize) -> MemberName {
    MemberName::new(["a", "b", "c", "d", "e", "f"][member]).unwrap()
}

fn applicant(member: usize, disk: u64, size: u32) -> Applicant {
    let disk = DiskId { number: 10 * disk + member as u64, is_inherited: false };
    let candidacy = Candidacy { disk, size: NonZeroU32::new(size).unwrap(), has_waited: false };
    Applicant { name: name(member), candidacy: Some(candidacy) }
}

/// Returns a member of a cluster with `quorum=2` that uses the first disk of `original`.
fn with_disk_of(original: usize, member: usize) -> Applicant {
    Applicant { name: name(member), ..applicant(original, 0, 2) }
}

fn waits_for(source: usize, former_name: Option<usize>) -> Step {
    Step::Wait(Wait::Sources { absent: [name(source)].into(), former_name: former_name.map(name) })
}

impl Cluster {
    fn of(members: usize, size: u32) -> Self {
        Self {
            applicants: (0..members).map(|it| applicant(it, 0, size)).collect(),
            ..Self::default()
        }
    }

    fn founded(members: usize, size: u32) -> Self {
        let mut cluster = Self::of(members, size);
        cluster.settle();
        cluster
    }

    /// Takes all possible steps, and returns the names of the live voters.
    fn settle(&mut self) -> String {
        while let Some(list) = self.applicants.iter().find_map(|it| self.change_by(it)) {
            self.list = Some(list);
        }
        let voters = self.applicants.iter().filter(|it| it.votes(self.list.as_ref()));
        voters.map(|it| it.name.as_str()).collect()
    }

    fn change_by(&self, member: &Applicant) -> Option<VoterList> {
        match self.next_step(member) {
            Step::Write(list) => Some(list),
            Step::Copy { .. } => self.list.as_ref()?.admitting(member),
            Step::Vote | Step::Wait(_) => None,
        }
    }

    fn leave(&mut self, index: usize) {
        self.list = self.list.as_ref().unwrap().after_leave_of(&self.applicants.remove(index));
    }

    fn size(&mut self) -> u32 {
        self.settle();
        self.list.as_ref().unwrap().size.get()
    }
}

#[test]
fn bare_quorum_founds_a_cluster_only_after_the_timeout_and_without_states() {
    let mut cluster = Cluster::of(2, 2);
    assert_eq!(cluster.settle(), "");
    cluster.applicants[1].candidacy.as_mut().unwrap().has_waited = true;
    assert_eq!(Cluster { has_state: true, ..cluster.clone() }.settle(), "");
    assert_eq!(cluster.settle(), "ab");
    cluster.applicants.push(applicant(2, 0, 2));
    assert_eq!(cluster.settle(), "abc");
}

#[test]
fn lowest_candidate_takes_the_seat_of_a_voter_that_has_left_or_is_forgotten() {
    let mut cluster = Cluster::founded(5, 2);
    assert_eq!(cluster.next_step(&applicant(3, 0, 2)), Step::Wait(Wait::Seat));
    cluster.leave(0);
    assert_eq!(cluster.next_step(&applicant(4, 0, 2)), Step::Wait(Wait::Turn));
    assert_eq!(cluster.settle(), "bcd");
    cluster.applicants[0] = applicant(0, 0, 2);
    assert_eq!(cluster.settle(), "cd", "b has only failed, and a was replaced");
    cluster.forgotten.insert(name(1));
    assert_eq!(cluster.settle(), "acd");
}

#[test]
fn empty_voter_waits_for_an_absent_one_until_that_is_forgotten() {
    let mut cluster = Cluster::founded(4, 2);
    cluster.leave(0);
    let empty = applicant(1, 1, 2);
    cluster.applicants[0] = empty.clone();
    assert_eq!(cluster.settle(), "c");
    assert_eq!(cluster.next_step(&empty), waits_for(0, None));
    cluster.forgotten.insert(name(0));
    cluster.list = cluster.change_by(&empty);
    assert!(matches!(cluster.next_step(&empty), Step::Copy { may_lose_writes: true, .. }));
    assert_eq!(cluster.settle(), "bcd");
}

#[test]
fn size_changes_only_if_every_listed_voter_asks_for_it() {
    let mut cluster = Cluster::founded(3, 2);
    cluster.leave(2);
    cluster.leave(1);
    cluster.applicants[0] = applicant(0, 0, 1);
    assert_eq!(cluster.size(), 2);
    cluster.applicants = Cluster::of(5, 3).applicants;
    assert_eq!(cluster.settle(), "abcde");
    cluster.applicants = Cluster::of(5, 2).applicants;
    for leaver in [4, 0] {
        assert_eq!(cluster.size(), 3);
        cluster.leave(leaver);
    }
    assert_eq!(cluster.size(), 2);
    cluster.applicants = Cluster::of(5, 2).applicants;
    assert_eq!(cluster.settle(), "bcd");
}

#[test]
fn older_voters_are_listed_and_keep_their_seats_only_with_their_disks() {
    let mut cluster = Cluster::of(2, 2);
    cluster.applicants[0].candidacy.as_mut().unwrap().disk.is_inherited = true;
    cluster.applicants[1].candidacy = None;
    cluster.settle();
    cluster.applicants.push(Applicant { name: name(2), candidacy: None });
    cluster.settle();
    let mut upgraded = applicant(2, 0, 2);
    assert!(!upgraded.votes(cluster.list.as_ref()));
    upgraded.candidacy.as_mut().unwrap().disk.is_inherited = true;
    assert!(upgraded.votes(cluster.list.as_ref()));
}

#[test]
fn disks_keep_their_seats_under_new_names() {
    let mut cluster = Cluster::founded(3, 2);
    for (index, member) in cluster.applicants.iter_mut().enumerate() {
        member.name = name(3 + index);
    }
    assert_eq!(cluster.settle(), "def");
}

#[test]
fn clone_waits_for_both_other_voters_and_offers_its_former_name() {
    let mut cluster = Cluster::founded(3, 2);
    let clone = with_disk_of(0, 3);
    cluster.applicants = vec![applicant(2, 0, 2), clone.clone()];
    assert_eq!(cluster.settle(), "c");
    assert_eq!(cluster.next_step(&clone), waits_for(1, Some(0)));

    // If the other voter has lost its disk, the original may have the only copy of a write.
    cluster.applicants.insert(0, applicant(1, 1, 2));
    assert_eq!(cluster.settle(), "c");
    assert_eq!(cluster.next_step(&clone), waits_for(0, Some(0)));

    cluster.applicants[0] = applicant(1, 0, 2);
    assert_eq!(cluster.settle(), "bcd");
    cluster.applicants.insert(0, applicant(0, 0, 2));
    assert_eq!(cluster.settle(), "bcd", "the original has been replaced");
}

#[test]
fn single_voter_grows_only_with_a_candidate_that_names_the_new_size() {
    let mut cluster = Cluster::founded(2, 1);
    for (voter, candidate) in [(1, 2), (2, 1), (3, 3)] {
        cluster.applicants = vec![applicant(0, 0, voter), applicant(1, 0, candidate)];
        assert_eq!(cluster.size(), 1);
    }

    cluster.applicants = Cluster::of(3, 2).applicants;
    assert_eq!(cluster.settle(), "abc");
}

#[test]
fn older_of_two_independent_lists_wins() {
    let first = Cluster::founded(3, 2).list.unwrap();
    let mut second = Cluster { unix_millis: 1, ..Cluster::of(1, 1) };
    second.settle();
    let second = second.list.unwrap();
    for (mut mine, theirs) in [(first.clone(), &second), (second.clone(), &first)] {
        mine.merge(theirs);
        assert_eq!(mine, first);
    }
}
