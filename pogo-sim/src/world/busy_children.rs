//! Simulated children that take and drop busy guards.

use std::time::Duration;

use pogo_core::{
    id::{ChildId, MemberName, RunId},
    node::Input,
};

use super::{
    World,
    events::{ChildStep, Process, SimEvent},
};
use crate::{
    observation::Observation,
    plan::Op,
    promise::{UserEvent, Work},
};

/// The shortest period, so that a mean of zero cannot stop virtual time.
const MIN_PERIOD: Duration = Duration::from_millis(10);

impl World {
    /// Begins a busy period for each instance of `child`, and schedules the next one.
    pub(super) fn begin_busy_period(&mut self, child: ChildId, every: Duration) {
        if self.is_healing {
            return;
        }
        let [busy, idle] = ["busy", "idle"].map(|purpose| {
            let period =
                self.draws.exponential(purpose, child.as_str(), self.now.as_nanos(), every);
            period.min(every.saturating_mul(2)).max(MIN_PERIOD)
        });
        let instances = self.picture.of(&child).iter();
        let runs: Vec<_> =
            instances.filter_map(|it| Some((self.process(&it.host)?.0, it.run))).collect();
        for (process, run) in runs {
            let step = |step| SimEvent::Child(process.clone(), child.clone(), run, step);
            self.dispatch(step(ChildStep::Busy(true)));
            self.queue.add(self.now + busy, step(ChildStep::Busy(false)));
        }
        self.queue.add(self.now + busy + idle, SimEvent::Op(Op::Busy { child, every }));
    }

    /// Requests or drops the guard of one instance. Real children take their own guards.
    pub(super) fn set_busy(
        &mut self,
        process: &Process,
        child: ChildId,
        run: RunId,
        is_busy: bool,
    ) {
        if self.current(process).is_none_or(|up| up.real.is_some()) {
            return;
        }

        if is_busy {
            self.handle(&process.host, "busy", Input::ChildBusy { child, run, number: 1 });
        } else {
            self.show_in_run(&process.host, &child, run, |it| UserEvent::Finished(it, Work::Guard));
            self.handle(&process.host, "idle", Input::ChildIdle { child, run });
        }
    }

    pub(super) fn grant_busy(&mut self, host: &MemberName, child: &ChildId, run: RunId) {
        self.observe(&Observation::Busy);
        self.show_in_run(host, child, run, |it| UserEvent::Began(it, Work::Guard));
    }
}
