//! Explores every history of one spec record on three replicas without compare-and-set.
//!
//! Any replica may perform any operation that applies to its copy. Any record that was ever written may reach any
//! replica at any time, and so may the manifests.

use std::{collections::BTreeMap, num::NonZeroU32, sync::Arc, time::Duration};

use rustc_hash::{FxHashMap, FxHashSet};

use super::super::*;
use crate::{
    id::{BootId, ChildId, Kind, SetName},
    node::{
        features::sets::Manifest,
        wire::{Declaration, SpecRecord, Suspension},
    },
    record::{Record, Stamp},
    spec::{Args, ChildSpec, Restart},
    time::Timestamp,
};

const REPLICAS: usize = 3;
/// A longer chain of repairs counts as endless.
const MAX_REPAIRS: u8 = 12;
/// Replicas with different manifests can undo each other's repairs. They exchange records, so they also exchange the newer
/// manifest: the model delivers it before a chain grows longer than this.
const REPAIRS_BEFORE_MANIFEST: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Op {
    Replace,
    /// Replaces the spec with `start_or_replace`.
    Overwrite,
    Restart,
    Pause,
    Resume,
    GoIdle,
    Wake,
    Hold,
    Release,
    Stop,
    Finish,
    /// Applies the revision of a set that has these arguments for the child, or lacks it.
    Apply(u64, Option<u64>),
}

/// How the wall clocks of successive operations relate.
#[derive(Debug, Clone, Copy)]
pub(super) enum Clocks {
    Synchronized,
    /// Each operation has an earlier wall time than the one before.
    Reversed,
}

/// An index into [`Model::records`]. Zero is the absent record.
type Index = u32;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    known: [Index; REPLICAS],
    /// The newest revision that each replica has a manifest of.
    revisions: [u64; REPLICAS],
    /// The records that some replica could still accept.
    in_flight: Vec<Index>,
    history: Vec<Op>,
    /// The number of replicas that have performed an operation. The others are interchangeable.
    used: usize,
}

pub(super) struct Model {
    ops: Vec<Op>,
    clocks: Clocks,
    id: ChildId,
    set: SetName,
    records: Vec<Option<Desired>>,
    /// The number of repairs that led to each record.
    depths: Vec<u8>,
    indices: FxHashMap<Stamp, Index>,
    merges: FxHashMap<(Index, Index, u64), Index>,
}

impl Model {
    pub(super) fn new(ops: &[Op], clocks: Clocks) -> Self {
        Self {
            ops: ops.to_vec(),
            clocks,
            id: ChildId::new("c").unwrap(),
            set: "s".parse().unwrap(),
            records: vec![None],
            depths: vec![0],
            indices: FxHashMap::default(),
            merges: FxHashMap::default(),
        }
    }

    /// Calls `check` with the operations and the final record of every history in which the replicas have converged.
    /// If `exists`, all replicas begin with a child whose arguments are 0. A replacement has its position as arguments.
    pub(super) fn explore(
        mut self,
        exists: bool,
        most: usize,
        check: impl Fn(&[Op], Option<&Desired>),
    ) {
        let start = self.spec(0);
        let first = if exists { self.write(Intent::Put(&start, Put::Start), 0, 0, 1) } else { 0 };
        let in_flight = Vec::new();
        let history = Vec::new();
        let first = State {
            known: [first; REPLICAS],
            revisions: [0; REPLICAS],
            in_flight,
            history,
            used: 0,
        };
        let mut seen = FxHashSet::from_iter([first.clone()]);
        let mut open = vec![first];
        let mut converged = 0;
        while let Some(state) = open.pop() {
            let mut next = self.deliveries(&state);
            if next.is_empty() {
                assert!(state.known.iter().all(|it| *it == state.known[0]), "{state:?}");
                check(&state.history, self.record(state.known[0]));
                converged += 1;
            }
            if state.history.len() < most {
                for replica in 0..REPLICAS.min(state.used + 1) {
                    for op in self.ops.clone() {
                        next.extend(self.perform(&state, replica, op));
                    }
                }
            }
            for mut state in next {
                let lowest = state.known.iter().map(|it| self.stamp(*it)).min().flatten();
                state.in_flight.retain(|it| self.stamp(*it) > lowest);
                state.in_flight.sort_unstable();
                state.in_flight.dedup();
                if seen.insert(state.clone()) {
                    open.push(state);
                }
            }
        }
        assert!(converged > most);
    }

    fn record(&self, index: Index) -> Option<&Desired> {
        self.records[index as usize].as_ref()
    }

    fn stamp(&self, index: Index) -> Option<Stamp> {
        self.record(index).map(Desired::stamp)
    }

    fn intern(&mut self, record: Record, depth: u8) -> Index {
        assert!(depth <= MAX_REPAIRS, "the repairs do not end");
        *self.indices.entry(record.stamp).or_insert_with(|| {
            let value = record.value.as_ref().map(|it| SpecRecord::read(it).unwrap());
            self.records.push(Some(Desired::new(record, value, Timestamp::ZERO)));
            self.depths.push(depth);
            Index::try_from(self.records.len() - 1).unwrap()
        })
    }

    fn spec(&self, args: u64) -> Arc<ChildSpec> {
        let args = Args::from_value(&args.into());
        let spec = ChildSpec::of_kind(self.id.clone(), Kind::new("k").unwrap(), args);
        Arc::new(spec.restart(Restart::Transient))
    }

    fn write(&mut self, intent: Intent<'_>, known: Index, replica: usize, time: u64) -> Index {
        let writer = Writer {
            boot: boot(replica),
            time,
            lists_child: false,
            is_outranked: false,
            prior_grace: None,
            previous_end: None,
        };
        let (record, _) = write(intent, self.record(known), &writer).unwrap();
        self.intern(record, 0)
    }

    fn deliveries(&mut self, state: &State) -> Vec<State> {
        let mut all = Vec::new();
        for replica in 0..REPLICAS {
            let known = state.known[replica];
            let revision = state.revisions[replica];
            let is_behind = state.revisions.iter().any(|it| *it > revision);
            for &incoming in &state.in_flight {
                let waits = is_behind && self.depths[incoming as usize] >= REPAIRS_BEFORE_MANIFEST;
                if self.stamp(incoming) > self.stamp(known) && !waits {
                    let mut next = state.clone();
                    next.known[replica] = self.merged(known, incoming, revision);
                    next.in_flight.push(next.known[replica]);
                    all.push(next);
                }
            }
            for &newer in state.revisions.iter().filter(|it| **it > revision) {
                let mut next = state.clone();
                next.revisions[replica] = newer;
                all.push(next);
            }
        }
        all
    }

    /// Merges as the node does: a repair is merged in place of the record that caused it.
    fn merged(&mut self, known: Index, incoming: Index, revision: u64) -> Index {
        if let Some(result) = self.merges.get(&(known, incoming, revision)) {
            return *result;
        }
        let sets = self.manifests(revision);
        let context = Context {
            id: &self.id,
            is_ordered: false,
            has_history: false,
            retention: Duration::MAX,
            sets: &sets,
        };
        let repair = merge(self.record(known), self.record(incoming).unwrap(), context);
        let result = repair.map_or(incoming, |repair| {
            assert!(Some(repair.stamp) > self.stamp(incoming));
            let repair = self.intern(repair, self.depths[incoming as usize] + 1);
            self.merged(known, repair, revision)
        });
        self.merges.insert((known, incoming, revision), result);
        result
    }

    fn manifests(&self, revision: u64) -> BTreeMap<SetName, (Manifest, Record)> {
        let listed = self.ops.iter().find_map(|op| {
            let Op::Apply(it, args) = *op else { return None };
            (it == revision).then_some(args)
        });
        let manifest = listed.map(|args| {
            let specs = Vec::from_iter(args.map(|it| Arc::unwrap_or_clone(self.spec(it))));
            let mut manifest = Manifest::new(revision, &specs, &[]);
            manifest.prunes = true;
            let record = manifest.to_put(&self.set, None).record;
            (self.set.clone(), (manifest, record))
        });
        manifest.into_iter().collect()
    }

    /// Returns the state after an operation, or `None` if it does not apply to the replica's copy.
    fn perform(&mut self, state: &State, replica: usize, op: Op) -> Option<State> {
        let index = state.known[replica];
        let position = state.history.len() as u64 + 1;
        let known = self.record(index).cloned();
        let wall = match self.clocks {
            Clocks::Synchronized => 100 * position,
            Clocks::Reversed => 1_000 - 100 * position,
        };
        let observed = known.as_ref().map_or(0, |it| it.version.hlc.max(it.version.written_at()));
        let time = wall.max(observed + 1);
        let mut next = state.clone();
        let written = if let Op::Apply(revision, args) = op {
            let newest = known.as_ref().and_then(|it| it.revision_in(&self.set));
            if Some(revision) < newest.max(Some(state.revisions[replica])) {
                return None;
            }
            next.revisions[replica] = revision;
            self.apply(index, revision, args, replica, time)
        } else {
            self.change(index, op, position, replica, time)?
        };
        next.known[replica] = written;
        next.in_flight.push(written);
        next.history.push(op);
        next.used = next.used.max(replica + 1);
        Some(next)
    }

    fn apply(
        &mut self,
        known: Index,
        revision: u64,
        args: Option<u64>,
        replica: usize,
        time: u64,
    ) -> Index {
        let list =
            Declaration { set: Some(self.set.clone()), revision: Some(revision), is_copy: false };
        let listed = args.map(|it| self.spec(it));
        if listed.as_ref() == self.record(known).and_then(Desired::written_spec) {
            return known;
        }
        let list = Arc::new(list);
        let intent =
            listed.as_ref().map_or(Intent::Prune(&list), |it| Intent::Put(it, Put::Declare(&list)));
        self.write(intent, known, replica, time)
    }

    fn change(
        &mut self,
        index: Index,
        op: Op,
        position: u64,
        replica: usize,
        time: u64,
    ) -> Option<Index> {
        let known = self.record(index)?.clone();
        let spec = known.spec()?;
        let suspension = suspension_of(&known);
        let activation = known.activation().unwrap_or_default();
        let transition = |it: Transition| {
            (it.apply(activation) != activation).then_some(Intent::Put(spec, Put::Transition(it)))
        };
        let replacement = self.spec(position);
        let intent = match op {
            Op::Replace => Intent::Put(&replacement, Put::Replace),
            Op::Overwrite => Intent::Put(&replacement, Put::Start),
            Op::Restart => Intent::Put(spec, Put::Restart),
            Op::Pause => transition(Transition::Pause)?,
            Op::Resume => transition(Transition::Resume)?,
            Op::Wake => transition(Transition::Wake)?,
            Op::Hold => transition(Transition::Hold(NonZeroU32::MIN))?,
            Op::Release => transition(Transition::Release(NonZeroU32::MIN))?,
            Op::Stop => Intent::Stop,
            Op::GoIdle if suspension.is_none() => {
                return Some(self.intern(idle(&known, None, false, boot(replica), time)?, 0));
            }
            Op::Finish if suspension.is_none() => {
                return Some(self.intern(finished(&known, None, None)?, 0));
            }
            Op::GoIdle | Op::Finish | Op::Apply(..) => return None,
        };
        Some(self.write(intent, index, replica, time))
    }
}

fn boot(replica: usize) -> BootId {
    BootId::from_random(replica as u128 + 1)
}

pub(super) fn suspension_of(record: &Desired) -> Option<Suspension> {
    record.activation()?.suspension
}

pub(super) fn args_of(record: &Desired) -> Option<u64> {
    Some(record.written_spec()?.args.decode().unwrap())
}
