//! Decides which children may have to wait because they ran at successive crashes, and for how long (R11).

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName},
    node::Status,
    time::Timestamp,
};

use super::World;
use crate::{observed_state::Instance, plan::roles::is_client};

/// The number of successive crashes from which the start of a child may be delayed.
const DELAYING_CRASHES: usize = 4;
/// A child that has run for longer than this is no suspect.
const LONGEST_RUN: Duration = Duration::from_secs(90);
/// Four turns after the longest run, which is also more than a quarantine.
const LONGEST_WAIT: Duration = Duration::from_secs(4 * 136);

#[derive(Debug, Default)]
pub(super) struct CrashSeries {
    /// The members that have crashed in succession while they ran each child.
    members: BTreeMap<ChildId, Vec<MemberName>>,
    /// The time of the latest crash and the children that ran elsewhere, if the cluster was stable until then.
    bystanders: Option<(Timestamp, Vec<ChildId>)>,
}

impl World {
    /// Counts the crash of a member against the children that it runs.
    pub(super) fn suspect_children(&mut self, name: &MemberName) {
        if !self.picture.hosts.contains_key(name) {
            return;
        }
        self.clear_running_suspects();
        let is_stable = self.is_stable();
        // A crash ends the series of the other children only if no fault can have hidden it, or reordered it with another.
        if let Some((at, children)) = self.crashes.bystanders.take()
            && is_stable
            && at == self.picture.disturbed
        {
            // A suspect may be quarantined already, and then stays one.
            for child in children.iter().filter(|it| !self.oracle.suspects.contains(*it)) {
                self.crashes.members.remove(child);
            }
        }
        let mut bystanders = Vec::new();
        for (child, instances) in &self.picture.instances {
            if instances.iter().any(|it| it.host == *name) {
                let members = self.crashes.members.entry(child.clone()).or_default();
                members.push(name.clone());
                if members.len() >= DELAYING_CRASHES && members.iter().any(|it| it != name) {
                    self.oracle.suspects.insert(child.clone());
                }
            } else if instances.iter().all(|it| self.has_run_for(it, self.options.slack())) {
                bystanders.push(child.clone());
            }
        }
        if is_stable && !is_client(name) {
            self.crashes.bystanders = Some((self.now, bystanders));
        }
    }

    /// Returns whether all members see each other, and have detected every earlier fault.
    fn is_stable(&self) -> bool {
        let picture = &self.picture;
        let detection = self.options.noticed_within() + self.options.slack() + picture.delay * 4;
        let hosts = || picture.hosts.values();
        !picture.divided
            && !picture.has_stalled()
            && picture.disturbed + detection < self.now
            && hosts().all(|one| !one.leaving && hosts().all(|it| one.sees_member(it.boot)))
    }

    /// Returns whether every member has seen the instance run for `time`. A fault may have delayed its report.
    fn has_run_for(&self, instance: &Instance, time: Duration) -> bool {
        let Some(ready) = instance.ready else { return false };
        ready.max(self.picture.disturbed) + time < self.now
    }

    /// Clears the children that have run for too long to be suspects.
    pub(super) fn clear_running_suspects(&mut self) {
        for (child, instances) in &self.picture.instances {
            if instances.iter().all(|it| self.has_run_for(it, LONGEST_RUN + self.options.detection))
            {
                self.crashes.members.remove(child);
                self.oracle.suspects.remove(child);
            }
        }
    }

    /// Runs until each waiting suspect has had its turn. Returns `false` if one is overdue, and withdraws its allowance.
    pub(super) fn await_suspects(&mut self) -> bool {
        let began = self.now;
        let mut waiting = self.oracle.suspects.clone();
        while self.now < began + LONGEST_WAIT {
            waiting.retain(|child| self.is_waiting(child));
            // Another crash begins the turns again.
            if waiting.is_empty() || self.picture.disturbed > began || self.violation.is_some() {
                return true;
            }
            self.run_until(self.now + Duration::from_secs(1));
        }
        self.oracle.suspects.retain(|it| !waiting.contains(it));
        false
    }

    /// Returns whether a child is desired but has no instance.
    fn is_waiting(&self, child: &ChildId) -> bool {
        let processes = self.expected_hosts().filter_map(|it| self.process(it));
        let mut listed = processes.filter_map(|(_, up)| up.node.inspect().child(child));
        self.picture.of(child).is_empty() && listed.any(|it| it.status != Status::Paused)
    }
}
