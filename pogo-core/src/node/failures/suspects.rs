//! Compares the children of a crashed member with those of the previous crash, and names the suspects (R11).

use std::{collections::BTreeMap, fmt};

use serde::Serialize;

use crate::{
    id::{ChildId, MemberId},
    membership::Role,
    mutant::is_mutated,
    node::{
        Event, Inspect, Node,
        child::{Child, RemoteReport, run, state},
        failures::attribution::suspicion::{self, LONGEST_RUN, Suspect},
        wire::Suspicion,
    },
    record::Version,
};

/// The maximum number of ids in [`CrashSuspects::children`].
const MAX_NAMED: usize = 10;

/// The children that three or more successive member crashes have in common.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct CrashSuspects {
    /// The number of crashes.
    pub crashes: u32,
    /// The first ten suspects, in order of their ids.
    pub children: Vec<ChildId>,
    /// The number of further suspects.
    pub omitted: usize,
}

impl CrashSuspects {
    /// Returns the children with the most crashes, if those are enough to name them.
    fn among(suspicions: &[(&ChildId, &Suspicion)]) -> Option<Self> {
        let named = suspicions.iter().filter(|(_, it)| it.is_named());
        let crashes = named.clone().map(|(_, it)| it.count).max()?;
        let ids = named.filter(|(_, it)| it.count == crashes).map(|(id, _)| *id);
        let omitted = ids.clone().count().saturating_sub(MAX_NAMED);
        Some(Self { crashes, children: ids.take(MAX_NAMED).cloned().collect(), omitted })
    }
}

impl fmt::Display for CrashSuspects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<_> = self.children.iter().map(|id| format!("{:?}", id.as_str())).collect();
        write!(
            f,
            "{} successive member crashes have these children in common: {}",
            self.crashes,
            ids.join(", ")
        )?;
        if self.omitted > 0 {
            write!(f, " and {} more", self.omitted)?;
        }
        Ok(())
    }
}

/// The latest crash that this member has observed.
#[derive(Debug, Clone)]
pub(in crate::node) struct LastCrash {
    pub(in crate::node) member: MemberId,
    /// The children that were running there, in order.
    children: Vec<ChildId>,
}

impl Node {
    /// Narrows the suspects to the children of `member`, which has crashed. Its reports must still be listed.
    pub(in crate::node) fn narrow_suspects(&mut self, member: &MemberId) {
        let previous = self.failures.last_crash.take();
        let mut running = Vec::new();
        let mut suspects = Vec::new();
        let mut is_recorded = false;
        for (id, _) in self.children.reported_by(member.boot) {
            let Some(child) = self.children.get(&id) else { continue };
            let Some(seen) = child.report_by(member.boot).filter(|it| may_run(it)) else {
                continue;
            };
            let version = seen.report.version;
            let age = self.now.mono.since(seen.since);
            let recorded = child.detail().crashes.recorded_suspicion(version);
            is_recorded |= recorded.is_some_and(|it| it.last_crash() == Some(member.boot));
            if age <= LONGEST_RUN
                && child.live_spec().is_some_and(|(_, desired)| desired == version)
                && let Some(earlier) = earlier_suspicion(&id, child, version, previous.as_ref())
                && !is_mutated("crashes have nothing in common")
            {
                suspects.push(((id.clone(), version), Suspect { earlier, age }));
            }
            running.push(id);
        }
        // The records of another member can overtake the failure.
        if !is_recorded {
            // A child that has been cleared may have only the last two crashes in common with the suspects.
            let most = suspects.iter().map(|(_, it)| it.earlier.count).max();
            suspects.retain(|(_, it)| Some(it.earlier.count) == most);
            let (children, suspects): (Vec<_>, Vec<_>) = suspects.into_iter().unzip();
            let by_chance = self.crashes_by_chance(running.len());
            let suspicions = suspicion::narrow(member, suspects, running.len(), by_chance);
            let suspects = children.into_iter().zip(suspicions);
            self.replace_suspects(
                suspects.map(|((id, version), it)| (id, (version, it))).collect(),
            );
        }
        self.failures.last_crash = Some(LastCrash { member: member.clone(), children: running });
    }

    /// Returns how many successive crashes a child may have in common by chance, after a member has crashed with
    /// `running` children.
    fn crashes_by_chance(&self, running: usize) -> u32 {
        let members = 1 + self.members.iter().filter(|it| it.role != Role::Client).count();
        // The table also has idle and ended children.
        let children = self.children.len().min(running.saturating_mul(members));
        suspicion::crashes_by_chance(children, members)
    }

    /// Records the new `suspects`, and clears all others that are not quarantined.
    fn replace_suspects(&mut self, suspects: BTreeMap<ChildId, (Version, Suspicion)>) {
        let named: Vec<_> = suspects.iter().map(|(id, (_, suspicion))| (id, suspicion)).collect();
        if let Some(suspects) = CrashSuspects::among(&named) {
            self.emit_event(Event::CrashSuspects(suspects));
        }
        // The oldest process has observed the most crashes.
        let oldest = self.members.active().map(|it| &it.info.id).min_by_key(|it| it.incarnation);
        let is_writer = oldest.is_some_and(|it| it.boot == self.boot);
        for id in self.children.suspected() {
            let is_culprit = |child: &Child| child.detail().crashes.is_culprit();
            if !suspects.contains_key(&id) && !self.children.get(&id).is_some_and(is_culprit) {
                self.with_child(&id, |view| run::clear_suspicion(view, is_writer));
            }
        }
        for (id, (version, suspicion)) in suspects {
            let Some(child) = self.children.edit(&id) else { continue };
            let crashes = child.crashes_mut();
            // The writer of the previous crash has failed.
            let is_behind = crashes.suspicion(version) != crashes.recorded_suspicion(version);
            crashes.suspect(version, suspicion);
            if is_writer || is_behind {
                self.with_child(&id, state::store_crashes);
            }
        }
    }
}

/// Returns whether the child's code may be running, according to this report.
fn may_run(seen: &RemoteReport) -> bool {
    seen.is_running() || seen.is_ending() || seen.report.may_be_starting()
}

/// Returns the suspicion that the `previous` crash has left on a child.
fn earlier_suspicion(
    id: &ChildId,
    child: &Child,
    version: Version,
    previous: Option<&LastCrash>,
) -> Option<Suspicion> {
    let known = child.detail().crashes.suspicion(version);
    // A process that has observed no crash relies on the record.
    let Some(previous) = previous else { return known.cloned() };
    let is_current =
        |it: &&Suspicion| it.is_culprit() || it.last_crash() == Some(previous.member.boot);
    let first =
        || previous.children.binary_search(id).ok().map(|_| Suspicion::first(&previous.member));
    known.filter(is_current).cloned().or_else(first)
}

impl Inspect<'_> {
    /// Returns the children that successive member crashes have in common, until they are cleared (R11).
    pub fn crash_suspects(&self) -> Option<CrashSuspects> {
        let children = &self.node().children;
        let ids = children.suspected();
        let suspicion = |id| {
            let child = children.get(id).filter(|it| it.suspension().is_none())?;
            let (_, version) = child.live_spec()?;
            Some((id, child.detail().crashes.recorded_suspicion(version)?))
        };
        CrashSuspects::among(&ids.iter().filter_map(suspicion).collect::<Vec<_>>())
    }
}
