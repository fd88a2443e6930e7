//! The children of a profile's plan, and the requests for them. Every child writes checkpoints.

use std::time::Duration;

use pogo_core::id::ChildId;

use super::Cluster;
use crate::plan::{ChildPlan, Op, Start, Stop};

/// The time for the initial starts, before the first other request.
const WARM_UP_MILLIS: u64 = 500;

impl Cluster {
    /// Starts the children at `from` milliseconds, and gives each one of four workloads.
    pub(super) fn add_requests(&mut self, from: u64, has_faults: bool) {
        for (index, child) in self.ids.clone().into_iter().enumerate() {
            let Some(via) = self.any_member() else { return };
            let plan = if has_faults { self.healthy_behaviour() } else { ChildPlan::default() };
            let every = self.builder.duration(200, 2_000);

            self.builder.now = from;
            self.builder.op(Op::Start { via, children: vec![child.clone()], plan });
            self.builder.op(Op::Checkpoint { child: child.clone(), every });

            let every = self.builder.duration(300, 5_000);
            let workload = (self.builder.plan.seed / 2).wrapping_add(index as u64) % 4;
            if workload < 2 && self.builder.chance(600) {
                self.builder.op(Op::Alarm { child: child.clone(), every });
            }
            match workload {
                0 => self.request_changes(&child, plan, Kind::REWRITES),
                1 => self.builder.op(Op::Idle { child, every }),
                2 => self.request_changes(&child, plan, Kind::PAUSES),
                _ => self.request_changes(&child, plan, Kind::STOPS),
            }
        }
    }

    /// In some plans, lets the operator replace the state of one child once or twice.
    pub(super) fn add_replacements(&mut self, from: u64) {
        let Some(child) = self.any_child().filter(|_| self.builder.chance(200)) else { return };
        self.builder.now = from + WARM_UP_MILLIS;

        for longest in [self.shape.seconds * 800, 3_000]
            .into_iter()
            .take(1 + usize::from(self.builder.chance(400)))
        {
            self.builder.wait(0, longest);
            let Some(via) = self.any_member() else { break };
            self.builder.op(Op::SetState { via, child: child.clone() });
        }
        self.builder.now = from;
    }

    /// Returns a child that keeps running. It may be slow to start, or fail to stop.
    fn healthy_behaviour(&mut self) -> ChildPlan {
        let mut plan = ChildPlan::default();
        match self.builder.below(8) {
            0 => plan.start = Start::Ready(Duration::from_millis(80)),
            1 => plan.stop = Stop::After(self.builder.duration(10, 2_000)),
            2 => plan.stop = Stop::Fails(self.builder.duration(10, 2_000)),
            3 => plan.stop = Stop::Ignored,
            _ => {}
        }
        plan
    }

    /// Sends a few requests for `child`, some of them almost at once.
    fn request_changes(&mut self, child: &ChildId, mut plan: ChildPlan, kinds: &[Kind]) {
        // The last kind undoes the first. Without it, the outcome is certain even across a partition.
        let count = kinds.len() - usize::from(self.builder.chance(500));
        let kinds = kinds.get(..count).unwrap_or_default();
        self.builder.now += WARM_UP_MILLIS;

        for value in 1..=self.builder.pick(&[2, 4, 6]).unwrap_or_default() {
            let longest = if self.builder.chance(400) { 30 } else { self.shape.seconds * 400 };
            self.builder.wait(0, longest);

            let (Some(via), Some(kind)) = (self.any_member(), self.builder.pick(kinds)) else {
                return;
            };
            let child = child.clone();
            plan.value = value;
            self.builder.op(match kind {
                Kind::Restart => Op::Restart { via, child },
                Kind::Replace => Op::Update { via, child, plan },
                Kind::StartOrReplace => Op::Replace { via, child, plan },
                Kind::Pause => Op::PauseChild { via, child },
                Kind::Resume => Op::ResumeChild { via, child },
                Kind::Stop => Op::Terminate { via, child },
                Kind::Start => Op::Start { via, children: vec![child], plan },
            });
        }
    }
}

/// A kind of request.
#[derive(Debug, Clone, Copy)]
enum Kind {
    Restart,
    Replace,
    StartOrReplace,
    Pause,
    Resume,
    Stop,
    Start,
}

impl Kind {
    const REWRITES: &[Self] = &[Self::Restart, Self::Replace, Self::StartOrReplace];
    const PAUSES: &[Self] = &[Self::Pause, Self::Restart, Self::StartOrReplace, Self::Resume];
    const STOPS: &[Self] = &[Self::Stop, Self::Restart, Self::Replace, Self::Start];
}
