//! Delays the reply to a stop until the stopped run accepts no more calls (R3).
//!
//! A caller that has the reply must never reach the old run, whose state is being deleted. The holder closes the run's
//! mailbox before it reports the run as stopping. A holder that does not respond is given `view_settle`.

use std::collections::VecDeque;

use crate::{
    history::SpecPosition,
    id::{ChildId, RequestId},
    node::{Node, Output, Reply, child::RemoteReport, timers::Timer},
    time::Timestamp,
};

/// The replies to stops that the backend has acknowledged.
#[derive(Debug, Clone, Default)]
pub(super) struct UnconfirmedStops {
    /// Replies that only wait for the next reconciliation, which stops the local runs.
    local: Vec<(RequestId, Reply)>,
    /// Replies that wait for other members, ordered by `until`.
    remote: VecDeque<RemoteStop>,
}

#[derive(Debug, Clone)]
struct RemoteStop {
    request: RequestId,
    reply: Reply,
    /// The children whose holders may not have seen the stop.
    children: Vec<ChildId>,
    until: Timestamp,
}

impl Node {
    /// Queues the reply to a request that has stopped `children`. The reply is sent by the request's `deadline`.
    pub(super) fn reply_when_stopped(
        &mut self,
        request: RequestId,
        reply: Reply,
        mut children: Vec<ChildId>,
        deadline: Timestamp,
    ) {
        children.retain(|id| self.runs_elsewhere_after_stop(id));
        if children.is_empty() {
            return self.requests.stops.local.push((request, reply));
        }
        let until = deadline.min(self.now.mono + self.view_settle().unwrap_or_default());
        let remote = &mut self.requests.stops.remote;
        let index = remote.partition_point(|it| it.until <= until);
        remote.insert(index, RemoteStop { request, reply, children, until });
    }

    /// Returns whether another member reports an instance of an ended life that it has not begun to stop.
    fn runs_elsewhere_after_stop(&self, id: &ChildId) -> bool {
        let Some(child) = self.children.get(id) else { return false };
        let is_active = |it: &RemoteReport| it.is_holder() && !it.is_ending() && !it.is_stuck();
        child.reports().any(|seen| {
            is_active(&seen) && child.life().has_outlived(SpecPosition::of(seen.report.version))
        })
    }

    /// Sends the replies that need not wait any longer.
    pub(in crate::node) fn confirm_stops(&mut self) {
        for (request, reply) in std::mem::take(&mut self.requests.stops.local) {
            self.emit(Output::Reply(request, reply));
        }
        while let Some(mut stop) = self.requests.stops.remote.pop_front() {
            while stop.children.pop_if(|id| !self.runs_elsewhere_after_stop(id)).is_some() {}
            if !stop.children.is_empty() && stop.until > self.now.mono {
                self.timers.arm_by(Timer::Stops, stop.until);
                return self.requests.stops.remote.push_front(stop);
            }
            self.timers.disarm(&Timer::Stops);
            self.emit(Output::Reply(stop.request, stop.reply));
        }
    }

    /// Sends all queued replies, because this member has left.
    pub(super) fn confirm_all_stops(&mut self) {
        self.requests.stops.remote.iter_mut().for_each(|it| it.children.clear());
        self.confirm_stops();
    }
}
