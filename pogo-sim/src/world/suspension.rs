//! Simulated children that go idle, and the calls that wake them (R32).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId, MemberName, RunId},
    node::{Event, Input, Status},
};

use super::{
    World,
    clients::{Action, Attempt},
    events::{ChildStep, Process, SimEvent},
};
use crate::{observation::Observation, plan::Op, promise::UserEvent};

/// The shortest time between two events, so that a mean of zero cannot stop virtual time.
const MIN_INTERVAL: Duration = Duration::from_millis(1);

/// The children that go idle.
#[derive(Debug, Default)]
pub(super) struct IdleChildren {
    all: BTreeSet<ChildId>,
    /// The final states of idle runs. Each counts as acknowledged once its member lists the child as idle.
    unstored: BTreeMap<(ChildId, BootId), u64>,
}

impl IdleChildren {
    pub(super) fn on_start(&mut self, child: &ChildId) {
        self.unstored.retain(|(id, _), _| id != child);
    }
}

impl World {
    /// Makes the instances of `child` go idle or a member call it, and schedules the next such event.
    pub(super) fn idle_or_call(&mut self, child: ChildId, every: Duration) {
        if self.is_healing {
            return;
        }
        self.idle.all.insert(child.clone());
        let counter = self.now.as_nanos();
        if self.draws.chance("goes idle", child.as_str(), counter, 500) {
            let instances = self.picture.of(&child).iter();
            let runs: Vec<_> =
                instances.filter_map(|it| Some((self.process(&it.host)?.0, it.run))).collect();
            for (process, run) in runs {
                self.dispatch(SimEvent::Child(process, child.clone(), run, ChildStep::Suspends));
            }
        } else if let Some(caller) = self.random_caller(&child) {
            self.wake_child(&caller.host, child.clone());
        }
        let after = self.draws.exponential("idle event", child.as_str(), counter, every);
        self.queue.add(self.now + after.max(MIN_INTERVAL), SimEvent::Op(Op::Idle { child, every }));
    }

    /// Closes the mailbox of a running instance, if it has no request and its node allows the stop.
    pub(super) fn suspend(&mut self, process: &Process, child: &ChildId, run: RunId) {
        let is_running = self
            .picture
            .of(child)
            .iter()
            .any(|it| it.host == process.host && it.run == run && it.is_running());
        let Some(up) = self.current(process).filter(|up| is_running && up.real.is_none()) else {
            return;
        };
        let is_serving = up.runs.get(&(child.clone(), run)).is_some_and(|it| it.handler.is_open);
        if !is_serving && up.node.inspect().may_go_idle(child) {
            self.handle(
                &process.host,
                "suspends",
                Input::ChildSuspends { child: child.clone(), run },
            );
        }
    }

    pub(super) fn wake_child(&mut self, host: &MemberName, child: ChildId) {
        self.ask_of(host, Attempt { action: Action::Wake(child), tries: 0 });
    }

    /// Calls each child that a member lists as idle, so that it must run again. A due alarm must do that by itself.
    pub(super) fn wake_idle_children(&mut self) {
        for child in self.idle.all.clone() {
            let lists_as_idle = |host: &&MemberName| {
                let listed = self.process(host).and_then(|(_, up)| up.node.inspect().child(&child));
                listed.is_some_and(|it| it.status == Status::Idle)
            };
            let caller = self.expected_hosts().find(lists_as_idle).cloned();
            if let Some(host) = caller.filter(|_| !self.must_wake_by_alarm(&child)) {
                self.wake_child(&host, child);
            }
        }
    }

    /// Records the final state of a run that is about to exit, if it is going idle.
    pub(super) fn note_idle_state(
        &mut self,
        host: &MemberName,
        child: &ChildId,
        run: RunId,
        state: u64,
    ) {
        let mut instances = self.picture.of(child).iter();
        if let Some(it) =
            instances.find(|it| it.host == *host && it.run == run && it.stopping == Some("idle"))
        {
            self.idle.unstored.insert((child.clone(), it.boot), state);
        }
    }

    /// Acknowledges or forgets the final state of an idle run, according to an event of its member.
    pub(super) fn track_idle_state(&mut self, host: &MemberName, event: &Event) {
        let (child, is_stored) = match event {
            Event::Child(it) if it.status == Status::Idle => (&it.id, true),
            Event::HandoverLost { id, .. } => (id, false),
            _ => return,
        };
        let Some(boot) = self.up(host).map(|up| up.boot) else { return };
        if let Some(state) = self.idle.unstored.remove(&(child.clone(), boot)).filter(|_| is_stored)
        {
            self.observe(&Observation::IdleStateStored);
            self.show(child, UserEvent::Acknowledged(state));
        }
    }
}
