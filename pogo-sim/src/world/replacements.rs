//! Replaces the state of a child with a real supervisor, and informs the invariants of its writes (R41).

use std::collections::BTreeMap;

use pogo_core::{
    id::{ChildId, MemberName},
    membership::{Answer, Expect, PutOutcome},
    node::{MembershipRequest, is_state_key, state_json},
    record::Key,
    runtime::{Supervisor, internal},
};

use super::{
    World,
    children::{read_state, write_state},
};
use crate::observation::Observation;

/// The replacements that one process has in progress.
pub(super) type Replacements = BTreeMap<ChildId, Replacement>;

#[derive(Debug)]
pub(super) struct Replacement {
    /// The number of the new state.
    state: u64,
    /// The number of the latest state in each fork that the process has written meanwhile. A restore writes forks too.
    forks: BTreeMap<Key, u64>,
}

impl World {
    /// Begins a replacement, unless the member is still busy with one for this child.
    pub(super) fn set_state(&mut self, via: &MemberName, child: ChildId) {
        let Some(host) = self.synced_from(via) else { return };
        if self.handles(&host).is_some_and(|it| it.replacements.contains_key(&child)) {
            return;
        }
        self.replaced.insert(child.clone());
        self.exported += 1;
        let state = self.exported;
        self.observe_clock(&host, &child, state);
        let id = child.clone();
        let set = async move |member: Supervisor<()>| {
            let result = internal::set_raw_state(&member, &id, write_state(state));
            (result.await.ok(), id)
        };
        let name = host.clone();
        self.run_task(&host, set, move |world, (result, child)| {
            let finished = world.handles(&name).and_then(|it| it.replacements.remove(&child));
            if let Some((finished, result)) = finished.zip(result) {
                let key = result.fork.map(|fork| Key::new(format!("fork/{fork}/{child}")));
                let retained = key.and_then(|it| finished.forks.get(&it).copied());
                world.note_replaced(&name, child, finished.state, retained);
            }
        });
        if let Some(handles) = self.handles(&host) {
            handles.replacements.insert(child, Replacement { state, forks: BTreeMap::new() });
        }
    }

    /// Informs the invariants if a response has stored records. It can deliver a new state before the feed does.
    pub(super) fn observe_response(&mut self, host: &MemberName, answer: &Answer) {
        let is_conflict = |it: &PutOutcome| matches!(it, PutOutcome::Stale { current: Some(_) });
        let has_records = matches!(answer, Answer::Got(all) if all.iter().any(Option::is_some))
            || matches!(answer, Answer::Put(all) if all.iter().any(is_conflict));
        if has_records && let Some(process) = self.picture.hosts.get(host) {
            self.observe(&Observation::RecordsReturning(process.boot));
        }
    }

    fn observe_clock(&mut self, host: &MemberName, child: &ChildId, state: u64) {
        let second = self.clock(host).wall.as_millis() / 1_000;
        self.observe(&Observation::ReplacementClock { child: child.clone(), state, second });
    }

    fn note_replaced(
        &mut self,
        host: &MemberName,
        child: ChildId,
        state: u64,
        retained: Option<u64>,
    ) {
        let Some((_, up)) = self.process(host) else { return };
        let members = up.node.inspect().members().iter().map(|it| it.id.boot).collect();
        self.observe(&Observation::Replaced { child, state, retained, members });
    }

    /// Records the forks and states that the replacements of a process send to the backend.
    pub(super) fn note_replacing_writes(&mut self, host: &MemberName, request: &MembershipRequest) {
        let (MembershipRequest::Put(puts) | MembershipRequest::PutToQuorum(puts, _)) = request
        else {
            return;
        };
        for put in puts {
            let id = put.key.as_str().strip_prefix("state/");
            if let Some(child) = id.and_then(|id| id.parse().ok()) {
                self.observe(&Observation::OperatorWritesState(child));
            }

            let Some(state) = state_json(&put.record).as_ref().map(read_state) else { continue };
            let child = put.key.as_str().rsplit('/').next().and_then(|it| ChildId::new(it).ok());
            let Some((child, handles)) = child.zip(self.handles(host)) else { continue };
            let Some(replacement) = handles.replacements.get_mut(&child) else { continue };
            if !is_state_key(&put.key) {
                let latest = replacement.forks.entry(put.key.clone()).or_default();
                *latest = state.max(*latest);
                self.observe(&Observation::Retaining { child, state });
            } else if state == replacement.state && put.expect != Expect::Newer {
                // A concurrent restore may write the new state back, but without a condition.
                self.observe_clock(host, &child, state);
                self.observe(&Observation::Replacing { child, state });
            }
        }
    }
}
