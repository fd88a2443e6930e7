//! Periodic checkpoints (`keep`) of simulated children.

use std::time::Duration;

use pogo_core::{
    id::{ChildId, MemberName, RunId},
    node::Input,
};

use super::{
    World,
    children::write_state,
    events::{ChildStep, Process, SimEvent},
};
use crate::{
    observation::Observation,
    plan::{Op, Trigger},
    promise::UserEvent,
};

/// Shortest time between two checkpoints, so that a mean of zero cannot stop virtual time.
const MIN_INTERVAL: Duration = Duration::from_millis(10);

impl World {
    /// Makes each ready instance of `child` write a checkpoint, and schedules the next round.
    pub(super) fn checkpoint_all(&mut self, child: ChildId, every: Duration) {
        if self.is_healing {
            return;
        }
        let ready = self.picture.of(&child).iter().filter(|it| it.ready.is_some());
        let runs: Vec<_> =
            ready.filter_map(|it| Some((self.process(&it.host)?.0, it.run))).collect();
        for (process, run) in runs {
            self.dispatch(SimEvent::Child(process, child.clone(), run, ChildStep::Checkpoints));
        }
        let after =
            self.draws.exponential("checkpoint", child.as_str(), self.now.as_nanos(), every);
        let next = SimEvent::Op(Op::Checkpoint { child, every });
        self.queue.add(self.now + after.max(MIN_INTERVAL), next);
    }

    /// Calls `keep` for one instance. Real children write their own checkpoints.
    pub(super) fn checkpoint(&mut self, process: &Process, child: &ChildId, run: RunId) {
        let Some(up) = self.current(process).filter(|up| up.real.is_none()) else { return };
        let boot = up.boot;
        self.exported += 1;
        let number = self.exported;
        self.observe(&Observation::CheckpointRequested {
            child: child.clone(),
            boot,
            state: number,
        });
        self.show_in_run(&process.host, child, run, |writer| UserEvent::Wrote(writer, number));

        let state = write_state(number);
        self.handle(
            &process.host,
            "keeps",
            Input::ChildCheckpoints { child: child.clone(), run, number, state },
        );
    }

    /// Tells an instance whether its checkpoint was stored, if the instance still runs.
    pub(super) fn answer_checkpoint(
        &mut self,
        host: &MemberName,
        child: ChildId,
        run: RunId,
        number: u64,
        is_stored: bool,
    ) {
        let event = if is_stored { UserEvent::Acknowledged } else { UserEvent::Refused };
        self.show_in_run(host, &child, run, |_| event(number));

        if is_stored && self.up(host).is_some_and(|up| up.runs.contains_key(&(child, run))) {
            self.trigger(Trigger::Checkpoint, host);
        }
    }
}
