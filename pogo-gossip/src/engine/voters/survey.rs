//! Derives the facts for the list's decisions, and the quorum's health, from the view.

use std::num::NonZeroU32;

use pogo_core::{
    id::Scope,
    membership::{MemberStatus, QuorumHealth, Role},
    node::{is_forgotten, is_quorum_state},
    time::WallTime,
};

use super::Defect;
use crate::{
    engine::view::View,
    shared_records::{ScopedKey, SharedStore},
    voter_list::{Cluster, Step, VoterList, Wait},
};

pub(in crate::engine) fn survey(
    scope: &Scope,
    view: &View,
    shared: &SharedStore,
    wall: WallTime,
) -> Cluster {
    let list = view.voter_list(scope);
    let mut cluster =
        Cluster { list: list.cloned(), unix_millis: wall.as_millis(), ..Cluster::default() };

    for member in view.members(scope) {
        match member.applicant() {
            Some(applicant)
                if member.info.status == MemberStatus::Draining && !applicant.votes(list) => {}
            Some(applicant) => cluster.applicants.push(applicant),
            None => drop(cluster.non_voters.insert(member.info.id.name.clone())),
        }
    }
    cluster.applicants.sort_unstable_by(|one, other| one.name.cmp(&other.name));

    let listed = list.into_iter().flat_map(VoterList::names);
    let names = cluster.applicants.iter().map(|applicant| &applicant.name).chain(listed);
    let read = |key| shared.get(&ScopedKey { scope: scope.clone(), key });
    cluster.forgotten = names.filter(|name| is_forgotten(name, read)).cloned().collect();

    cluster.has_state = list.is_none()
        && cluster.applicants.iter().any(|applicant| !applicant.votes(None))
        && shared.copy_of(scope).any(|(key, record)| is_quorum_state(&key, &record));
    cluster
}

/// Returns the health of the quorum. Without a list, `configured` is its size.
pub(in crate::engine) fn health(
    cluster: &Cluster,
    scope: &Scope,
    view: &View,
    configured: NonZeroU32,
) -> QuorumHealth {
    let list = cluster.list.as_ref();
    let mut health = QuorumHealth::new(list.map_or(configured, |list| list.size));
    health.has_list = list.is_some();
    health.names = list.into_iter().flat_map(VoterList::names).cloned().collect();
    health.seal_key = list.map(VoterList::seal_key);

    for holder in list.into_iter().flat_map(VoterList::holders) {
        if cluster.forgotten.contains(&holder.name) || cluster.non_voters.contains(&holder.name) {
            continue;
        }
        let state = if holder.has_left { "has left" } else { "is unreachable" };
        let reason = format!("it {state}; restart it, or use `pogo forget` if it is gone for good");
        health.unusable.insert(holder.name.clone(), reason);
    }

    let applicants = cluster.applicants.iter();
    for applicant in applicants.filter(|applicant| !cluster.forgotten.contains(&applicant.name)) {
        let Some(member) = view.holder(scope, &applicant.name) else { continue };
        let standing = member.standing;
        let votes = applicant.votes(list);
        let is_listed = health.unusable.remove(&applicant.name).is_some() || votes;
        let has_joined = member.info.status != MemberStatus::Joining;
        health.may_have_lost_writes |= standing.may_have_lost_writes;

        let reason = match standing.defect {
            Some(Defect::Disk) => "it cannot write to its data directory".to_owned(),
            Some(Defect::Clock) => "its clock is more than a minute ahead".to_owned(),
            None if votes && has_joined && member.info.metadata.role() == Role::Voter => {
                health.usable += 1;
                continue;
            }
            None => match cluster.next_step(applicant) {
                Step::Wait(wait) if wait != Wait::Turn => wait.to_string(),
                Step::Wait(_) | Step::Vote | Step::Write(_) | Step::Copy { .. } => {
                    health.is_admitting = true;
                    "it is still copying the records".to_owned()
                }
            },
        };

        let group = if is_listed { &mut health.unusable } else { &mut health.candidates };
        group.insert(applicant.name.clone(), reason);
    }
    health
}
