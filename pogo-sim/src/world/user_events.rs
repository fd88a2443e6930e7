//! Shows the checker of the promises what user code and clients see.

use pogo_core::{
    id::{ChildId, MemberName, RequestId, RunId},
    node::{
        Event, Reply, RequestError, StartChild, StartChildError, StartMode, Started, Terminated,
    },
};

use super::{World, clients::Action};
use crate::{
    promise::{Change, Instance, UserEvent},
    trace_event::Fact,
};

impl World {
    /// Judges an event and adds it to the trace.
    pub(super) fn show(&mut self, child: &ChildId, event: UserEvent) {
        let Some(promises) = &mut self.promises else { return };
        let verdict = promises.observe(child, &event);

        self.record(Fact::Seen { child: child.clone(), event });
        if let Err(violation) = verdict {
            self.violation.get_or_insert((self.now, violation));
        }
    }

    /// Shows an event that the code of a run sees or causes, unless the runtime no longer polls that run.
    pub(super) fn show_in_run(
        &mut self,
        host: &MemberName,
        child: &ChildId,
        run: RunId,
        event: impl FnOnce(Instance) -> UserEvent,
    ) {
        let process = self.process(host).filter(|_| self.promises.is_some());
        let process = process.filter(|(_, up)| up.runs.contains_key(&(child.clone(), run)));
        let Some(process) = process.map(|(_, up)| up.boot) else { return };

        if self.may_poll(host, run) {
            self.show(child, event(Instance { process, run }));
        }
    }

    /// Shows the first step of a run, and then a step of each other instance that can run.
    ///
    /// An instance could take a step at any time. However, only one after a start or a pause can begin an overlap.
    pub(super) fn show_start(
        &mut self,
        host: &MemberName,
        start: &StartChild,
        inherited: Option<u64>,
    ) {
        let StartChild { child, run, token, .. } = start;
        let started = |instance| UserEvent::Started { instance, token: *token, inherited };
        self.show_in_run(host, child, *run, started);

        let others = self.picture.of(child).iter().filter(|other| other.host != *host);
        for (host, run) in others.map(|other| (other.host.clone(), other.run)).collect::<Vec<_>>() {
            if self.process(&host).is_some_and(|(_, up)| !up.stall.is_paused()) {
                self.show_in_run(&host, child, run, UserEvent::Stepped);
            }
        }
    }

    /// Shows a step of each run of a process whose pause has ended.
    pub(super) fn show_resumed_runs(&mut self, host: &MemberName) {
        let runs = self.process(host).into_iter().flat_map(|(_, up)| up.runs.keys().cloned());
        for (child, run) in runs.collect::<Vec<_>>() {
            self.show_in_run(host, &child, run, UserEvent::Stepped);
        }
    }

    /// Shows that an event reports a loss of state, if it does. For an idle or paused child, the status does that.
    pub(super) fn show_loss(&mut self, event: &Event) {
        let is_loss = |reason: &String| reason.contains("has lost its checkpoint");
        match event {
            Event::HandoverLost { id, .. } => self.show(id, UserEvent::LossReported),
            Event::Child(child) if child.unhealthy.as_ref().is_some_and(is_loss) => {
                self.show(&child.id, UserEvent::LossReported);
            }
            _ => {}
        }
    }

    pub(super) fn show_request(&mut self, id: RequestId, action: &Action) {
        let Some((children, change)) = change_of(action) else { return };
        for child in children {
            self.show(child, UserEvent::Requested(id, change));
        }
    }

    pub(super) fn show_reply(&mut self, id: RequestId, action: &Action, reply: &Reply) {
        let Some((children, _)) = change_of(action) else { return };
        for (child, outcome) in children.iter().zip(outcomes(reply)) {
            match outcome {
                Some(true) => self.show(child, UserEvent::Applied(id)),
                Some(false) => self.show(child, UserEvent::NotApplied(id)),
                None => {}
            }
        }
    }
}

/// Returns what a request changes. A restart or a replacement must neither start nor resume a child, so it counts as nothing.
fn change_of(action: &Action) -> Option<(&[ChildId], Change)> {
    match action {
        Action::Start { children, mode, .. } if *mode != StartMode::Replace => {
            Some((children, Change::Start))
        }
        Action::Terminate(child) => Some((std::slice::from_ref(child), Change::Stop)),
        Action::Pause(child) => Some((std::slice::from_ref(child), Change::Pause)),
        Action::Resume(child) => Some((std::slice::from_ref(child), Change::Resume)),
        _ => None,
    }
}

/// Returns for each child of a request whether its change was applied, or `None` if that is unknown.
fn outcomes(reply: &Reply) -> Vec<Option<bool>> {
    let of_error = |error: &RequestError| (!error.may_have_applied()).then_some(false);
    let of_start = |result: &Result<Started, StartChildError>| match result {
        Err(StartChildError::Request(error)) => of_error(error),
        other => Some(other.is_ok()),
    };

    match reply {
        Reply::Started(results) => results.iter().map(of_start).collect(),
        Reply::Terminated(Ok(outcome)) => vec![Some(*outcome == Terminated::Accepted)],
        Reply::Exists(Ok(exists)) => vec![Some(*exists)],
        Reply::Terminated(Err(error)) | Reply::Exists(Err(error)) => vec![of_error(error)],
        _ => Vec::new(),
    }
}
