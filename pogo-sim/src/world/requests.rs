//! Simulated children with slow request handlers under steady traffic (R30).
//!
//! An instance handles one request at a time, and the next one is always waiting.

use std::time::Duration;

use pogo_core::{
    id::{ChildId, MemberName, RunId},
    node::Input,
};

use super::{
    World,
    events::{ChildStep, Process, SimEvent},
};
use crate::promise::{UserEvent, Work};

/// The shortest request, so that a mean of zero cannot stop virtual time.
const MIN_DURATION: Duration = Duration::from_millis(10);

/// The request handler of one instance.
#[derive(Debug, Default)]
pub(super) struct Handler {
    /// Whether a caller is waiting for a reply.
    pub(super) is_open: bool,
    /// The number of the node's wait for requests, if it has one.
    awaited: Option<u64>,
    /// The number of requests read so far.
    read: u64,
}

impl World {
    /// Sends steady traffic to every present and future instance of `child`.
    pub(super) fn begin_traffic(&mut self, child: &ChildId, each: Duration) {
        self.traffic.insert(child.clone(), each);
        let running = self.picture.of(child).iter().filter(|it| it.is_running());
        let runs: Vec<_> =
            running.filter_map(|it| Some((self.process(&it.host)?.0, it.run))).collect();
        for (process, run) in runs {
            self.read_request(&process, child, run);
        }
    }

    /// Lets an instance read its next request, if it may.
    pub(super) fn read_request(&mut self, process: &Process, child: &ChildId, run: RunId) {
        let Some(&each) = self.traffic.get(child).filter(|_| !self.is_healing) else { return };
        let Some(up) = self.current(process).filter(|up| up.real.is_none()) else { return };
        let found = up.runs.get_mut(&(child.clone(), run)).filter(|it| !it.stopping);
        let handler = found.map(|it| &mut it.handler);
        let Some(handler) = handler.filter(|it| !it.is_open && it.awaited.is_none()) else {
            return;
        };
        handler.is_open = true;
        handler.read += 1;
        let counter = run.get() << 32 | handler.read;
        let lasts = self.draws.exponential("request", child.as_str(), counter, each);
        let ends = self.now + lasts.min(each.saturating_mul(2)).max(MIN_DURATION);
        self.show_in_run(&process.host, child, run, |it| UserEvent::Began(it, Work::Request));
        self.queue
            .add(ends, SimEvent::Child(process.clone(), child.clone(), run, ChildStep::Replies));
    }

    pub(super) fn reply(&mut self, process: &Process, child: &ChildId, run: RunId) {
        let Some(up) = self.current(process) else { return };
        let Some(found) = up.runs.get_mut(&(child.clone(), run)) else { return };
        found.handler.is_open = false;
        self.show_in_run(&process.host, child, run, |it| UserEvent::Finished(it, Work::Request));
        self.report_requests(process, child, run);
        self.read_request(process, child, run);
    }

    /// Executes `AwaitRequests` if `number` is set, and `ResumeRequests` otherwise.
    pub(super) fn await_requests(
        &mut self,
        host: &MemberName,
        child: ChildId,
        run: RunId,
        number: Option<u64>,
    ) {
        let Some((process, up)) = self.process_mut(host) else { return };
        let Some(found) = up.runs.get_mut(&(child.clone(), run)) else { return };
        found.handler.awaited = number;
        if number.is_some() {
            self.queue.add(self.now, SimEvent::Child(process, child, run, ChildStep::Quiesces));
        } else if self.picture.of(&child).iter().any(|it| it.host == *host && it.is_running()) {
            self.read_request(&process, &child, run);
        }
    }

    /// Tells the node whether a caller is waiting, if it has asked.
    pub(super) fn report_requests(&mut self, process: &Process, child: &ChildId, run: RunId) {
        let found = self.current(process).and_then(|up| up.runs.get(&(child.clone(), run)));
        let Some(&Handler { is_open, awaited: Some(number), .. }) = found.map(|it| &it.handler)
        else {
            return;
        };
        let input = Input::ChildRequests { child: child.clone(), number, are_open: is_open };
        self.handle(&process.host, "requests", input);
    }
}
