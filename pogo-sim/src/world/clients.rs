//! Simulated clients. They send requests, retry until the outcome is known, and inform the oracle.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{BootId, ChildId, Kind, MemberName, RequestId},
    node::{Reply, Request, RequestError, StartChildError, StartMode, Started, Terminated},
    record::Stamp,
    spec::ChildSpec,
};

use super::{World, events::SimEvent};
use crate::{
    observation::Observation,
    oracle::{ChangeIndex, Outcome, Toggle},
    plan::{ChildPlan, KIND, Options},
    trace_event::Fact,
};

/// The maximum number of attempts per client request.
const MAX_ATTEMPTS: u32 = 40;
/// The delay between attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// A client request and its attempt count.
#[derive(Debug, Clone)]
pub(super) struct Attempt {
    pub(super) action: Action,
    pub(super) tries: u32,
}

#[derive(Debug, Clone)]
pub(crate) enum Action {
    /// Starts a user-supplied spec unchanged.
    Spec(Box<ChildSpec>, StartMode),
    Start {
        children: Vec<ChildId>,
        plan: ChildPlan,
        mode: StartMode,
    },
    Terminate(ChildId),
    Restart(ChildId),
    Pause(ChildId),
    Resume(ChildId),
    /// Wakes an idle child, as a call does.
    Wake(ChildId),
    /// One change of a list, for the oracle. It is part of a forwarded request.
    Listed(ChildId, Option<ChildPlan>),
    Cordon(MemberName),
    Uncordon(MemberName),
    Forget(MemberName),
    /// Drains the member that receives the request. Never retried on another member.
    Drain(Duration),
    /// The request of a real supervisor handle, with the id under which the handle expects the reply.
    Forwarded(RequestId, Request),
}

/// A client request that is waiting for its reply.
#[derive(Debug)]
struct Call {
    ask: Attempt,
    host: MemberName,
    changes: Vec<(ChildId, ChangeIndex)>,
    /// The member's record of each changed child at the time of the request.
    bases: BTreeMap<ChildId, Stamp>,
}

/// The pending requests of all simulated clients.
#[derive(Debug, Default)]
pub(super) struct Clients {
    calls: BTreeMap<RequestId, Call>,
    asked: u64,
    waiting: usize,
    /// Why the last start was refused.
    refusal: Option<String>,
}

impl Clients {
    pub(super) const fn next_request(&mut self) -> RequestId {
        self.asked += 1;
        RequestId::new(self.asked)
    }

    /// Takes the error message of the latest start request, if it was rejected.
    pub(super) fn take_refusal(&mut self) -> Option<String> {
        self.refusal.take()
    }

    /// Returns whether any request is waiting for its reply, except for those of real supervisor handles.
    pub(super) fn is_open(&self) -> bool {
        self.calls.values().any(|it| !matches!(it.ask.action, Action::Forwarded(..)))
    }

    /// Returns whether any request is scheduled for a retry.
    pub(super) const fn is_retrying(&self) -> bool {
        self.waiting > 0
    }
}

impl Action {
    fn request(&self, host: &MemberName, kind: &Kind, options: &Options) -> Option<Request> {
        Some(match self {
            Self::Spec(spec, mode) => {
                Request::Start { specs: vec![(**spec).clone()], mode: *mode, all_or_nothing: false }
            }
            Self::Start { children, plan, mode } => Request::Start {
                specs: children
                    .iter()
                    .map(|id| options.with_rule(plan.spec(id.clone(), kind.clone())))
                    .collect(),
                mode: *mode,
                all_or_nothing: false,
            },
            Self::Terminate(child) => Request::Terminate(child.clone()),
            Self::Restart(child) => Request::Restart(child.clone()),
            Self::Pause(child) => Request::Pause(child.clone()),
            Self::Resume(child) => Request::Resume(child.clone()),
            Self::Wake(child) => Request::Wake { id: child.clone(), spec: None },
            Self::Listed(..) => return None,
            Self::Cordon(member) => Request::Cordon(member.clone()),
            Self::Uncordon(member) => Request::Uncordon(member.clone()),
            Self::Forget(member) => Request::Forget(member.clone()),
            Self::Drain(deadline) => Request::Drain { member: host.clone(), deadline: *deadline },
            Self::Forwarded(_, request) => request.clone(),
        })
    }

    fn changes(&self) -> (&[ChildId], Option<ChildPlan>) {
        match self {
            Self::Spec(spec, _) => (std::slice::from_ref(&spec.id), Some(ChildPlan::of_spec(spec))),
            Self::Start { children, plan, .. } => (children, Some(*plan)),
            Self::Terminate(child) => (std::slice::from_ref(child), None),
            Self::Listed(child, plan) => (std::slice::from_ref(child), *plan),
            Self::Restart(_)
            | Self::Pause(_)
            | Self::Resume(_)
            | Self::Wake(_)
            | Self::Cordon(_)
            | Self::Uncordon(_)
            | Self::Forget(_)
            | Self::Forwarded(..)
            | Self::Drain(_) => (&[], None),
        }
    }

    /// Returns the child whose current spec this request writes again with a new version, if any.
    const fn rewrites(&self) -> Option<&ChildId> {
        match self {
            Self::Restart(child)
            | Self::Pause(child)
            | Self::Resume(child)
            | Self::Forwarded(
                _,
                Request::Restart(child)
                | Request::Pause(child)
                | Request::Resume(child)
                | Request::SwitchMode(child, _)
                | Request::Hold(child, _)
                | Request::Release(child, _),
            ) => Some(child),
            _ => None,
        }
    }

    /// Returns whether a client repeats this request on another member after a failure.
    const fn is_retried(&self) -> bool {
        !matches!(self, Self::Drain(_) | Self::Wake(_) | Self::Forwarded(..))
    }

    /// Returns the member that this request cordons or uncordons, if any.
    const fn cordons(&self) -> Option<&MemberName> {
        match self {
            Self::Cordon(member)
            | Self::Uncordon(member)
            | Self::Forget(member)
            | Self::Forwarded(
                _,
                Request::Cordon(member) | Request::Uncordon(member) | Request::Forget(member),
            ) => Some(member),
            _ => None,
        }
    }

    fn only(self, open: Vec<ChildId>) -> Self {
        match self {
            Self::Start { plan, mode, .. } => Self::Start { children: open, plan, mode },
            other => other,
        }
    }
}

impl World {
    /// Sends a request to `via` or the next available member. Retries later if there is none.
    pub(super) fn ask(&mut self, via: MemberName, ask: Attempt) {
        let Some(host) = self.live_from(&via) else {
            self.ask_later(via, ask);
            return;
        };
        self.ask_of(&host, ask);
    }

    pub(super) fn ask_of(&mut self, host: &MemberName, ask: Attempt) {
        let Some((process, _)) = self.process(host) else { return };
        if let Some((id, request)) = self.open_call(host, ask) {
            self.dispatch(SimEvent::Request(process, id, request));
        }
    }

    /// Records a request in the trace and the oracle, and returns it ready to send.
    pub(super) fn open_call(
        &mut self,
        host: &MemberName,
        ask: Attempt,
    ) -> Option<(RequestId, Request)> {
        let boot = self.process(host)?.1.boot;
        let kind = Kind::new(KIND).ok()?;
        let request = ask.action.request(host, &kind, &self.options)?;
        let id = self.clients.next_request();
        let mut requested = Vec::new();
        let mut changes = Vec::new();
        let what = if let Action::Forwarded(_, request) = &ask.action {
            for action in self.equivalent_actions(host, request) {
                requested.extend(self.note_changes(host, boot, &action, &mut changes));
            }
            if matches!(request, Request::List(_)) {
                requested.extend(self.list_changes(host));
                format!("List({:?})", changes.iter().map(|(child, _)| child).collect::<Vec<_>>())
            } else {
                format!("{request:?}")
            }
        } else {
            requested = self.note_changes(host, boot, &ask.action, &mut changes);
            format!("{:?}", ask.action)
        };
        self.record(Fact::Asked { host: host.clone(), request: id, what, changes: requested });
        self.show_request(id, &ask.action);
        if let Some(member) = ask.action.cordons() {
            self.record(Fact::Cordon(member.clone()));
        }
        let bases = changes
            .iter()
            .filter_map(|(it, _)| Some((it.clone(), self.record_at(host, it)?.0)))
            .collect();
        self.clients.calls.insert(id, Call { ask, host: host.clone(), changes, bases });
        Some((id, request))
    }

    /// Informs the oracle of an action's changes, and appends them to `changes`. Returns the changes that may follow.
    fn note_changes(
        &mut self,
        host: &MemberName,
        boot: BootId,
        action: &Action,
        changes: &mut Vec<(ChildId, ChangeIndex)>,
    ) -> Vec<(ChildId, Option<ChildPlan>)> {
        // A concurrent start may create the child first, so a rewrite is always recorded.
        let (children, wanted) = action.rewrites().map_or_else(
            || action.changes(),
            |child| {
                (
                    std::slice::from_ref(child),
                    Some(self.oracle.restarted(child).unwrap_or_default()),
                )
            },
        );
        for child in children {
            let heard = self.heard_by(host, child);
            let change = self.oracle.asked(self.now, child, boot, wanted);
            self.oracle.heard(child, change, heard);
            self.classify(host, action, child, change);
            changes.push((child.clone(), change));
        }
        children.iter().map(|child| (child.clone(), wanted)).collect()
    }

    /// Records the completion of a real child, which no plan predicts, as a stop with an unknown outcome.
    pub(super) fn note_completion(&mut self, host: &MemberName, child: &ChildId) {
        let stop = Attempt { action: Action::Terminate(child.clone()), tries: 0 };
        if let Some((request, _)) = self.open_call(host, stop) {
            self.clients.calls.remove(&request);
            let what = "the child has finished".to_owned();
            self.record(Fact::Replied { host: host.clone(), request, what });
        }
    }

    /// Informs the oracle how a change combines with the other changes of its child.
    fn classify(
        &mut self,
        host: &MemberName,
        action: &Action,
        child: &ChildId,
        change: ChangeIndex,
    ) {
        let is_update = action.rewrites().is_some()
            || matches!(action, Action::Start { mode: StartMode::Replace, .. });
        if is_update {
            self.oracle.mark_update(child, change);
            self.observe(&Observation::UpdateRequested(child.clone()));
        }
        if matches!(action, Action::Start { .. } | Action::Terminate(_)) {
            self.oracle.mark_manual(child);
        }
        let exists = self.record_at(host, child).is_some_and(|(_, is_live)| is_live);
        let toggle = match action {
            Action::Pause(_) => {
                self.observe(&Observation::PauseRequested);
                Toggle::Pause
            }
            Action::Resume(_) => Toggle::Resume,
            Action::Terminate(_) | Action::Listed(_, None) => Toggle::MayReset,
            Action::Start { .. } | Action::Listed(..) if !is_update && !exists => Toggle::MayReset,
            _ => return,
        };
        self.oracle.mark_toggle(child, change, toggle);
    }

    fn ask_later(&mut self, via: MemberName, mut ask: Attempt) {
        ask.tries += 1;
        if ask.tries < MAX_ATTEMPTS {
            self.clients.waiting += 1;
            self.queue.add(self.now + PAUSE, SimEvent::Attempt(via, ask));
        }
    }

    pub(super) fn ask_again(&mut self, via: MemberName, ask: Attempt) {
        self.clients.waiting = self.clients.waiting.saturating_sub(1);
        self.ask(via, ask);
    }

    /// Retries the requests that `host` will never answer. Their outcome stays unknown.
    pub(super) fn lose_calls(&mut self, host: &MemberName) {
        let lost: Vec<RequestId> = self
            .clients
            .calls
            .iter()
            .filter(|(_, call)| call.host == *host)
            .map(|(id, _)| *id)
            .collect();
        for id in lost {
            let Some(call) = self.clients.calls.remove(&id) else { continue };
            if call.ask.action.is_retried() {
                self.ask_later(call.host, call.ask);
            }
        }
    }

    /// Classifies the outcome of each change in a reply. After data loss, a reply that wrote
    /// nothing may be based on stale data and so guarantees less.
    fn verdicts(
        &self,
        host: &MemberName,
        reply: &Reply,
        changes: &[(ChildId, ChangeIndex)],
    ) -> Vec<Verdict> {
        let mut verdicts = verdicts(reply, changes.len());
        if matches!(reply, Reply::Terminated(Ok(Terminated::NotFound))) {
            let overtaken = |(child, index): &(ChildId, ChangeIndex)| {
                self.oracle.is_overtaken(child, *index)
                    || self.oracle.may_not_know(child, *index)
                    || self.is_to_be_restored(child)
            };
            if changes.iter().any(|(child, _)| self.has_terminated(host, child)) {
                verdicts.fill(Verdict::Unknown);
            } else if self.may_not_know() || changes.iter().any(overtaken) {
                verdicts.fill(Verdict::Refused);
            }
        }
        // `AlreadyPresent` writes nothing and only reflects the store's current contents.
        if let Reply::Started(results) = reply {
            let outcomes = results.iter().zip(changes).zip(&mut verdicts);
            for ((result, (child, _)), verdict) in outcomes {
                let is_told = matches!(result, Ok(Started::AlreadyPresent(_)));
                if is_told && self.is_to_be_replaced(host, child) {
                    *verdict = Verdict::Unknown;
                }
            }
        }
        verdicts
    }

    pub(super) fn replied(&mut self, host: &MemberName, id: RequestId, reply: &Reply) {
        self.record(Fact::Replied { host: host.clone(), request: id, what: brief(reply) });
        // A list continues on an abandoned member, but no change of that member reaches the others.
        let is_expected = self.hosts.get(host).is_some_and(|it| !it.is_abandoned);
        let Some(call) = self.clients.calls.remove(&id).filter(|_| is_expected) else { return };
        self.show_reply(id, &call.ask.action, reply);
        if let Reply::Drained(drained) = reply {
            let moved = drained.moved.clone();
            let stopped = drained.stopped.clone();
            let left_behind = drained.left_behind.clone();
            self.record(Fact::Drained { host: host.clone(), moved, stopped, left_behind });
        }
        if let Some(member) = call.ask.action.cordons() {
            self.record(Fact::Cordon(member.clone()));
        }
        if let Action::Forwarded(id, _) = &call.ask.action {
            self.reply_to_handle(host, *id, reply.clone());
        } else if let Reply::Started(results) = reply {
            let refused = results.iter().find_map(|result| result.as_ref().err());
            self.clients.refusal = refused.map(ToString::to_string);
        }
        self.conclude(host, call, reply);
    }

    /// Informs the oracle of a request's outcome, and retries or continues the request.
    fn conclude(&mut self, host: &MemberName, call: Call, reply: &Reply) {
        let mut verdicts = self.verdicts(host, reply, &call.changes);
        if matches!(call.ask.action, Action::Forwarded(_, Request::Hold(..) | Request::Release(..)))
        {
            // These may write nothing, and lose to any concurrent change.
            verdicts.fill(Verdict::Unknown);
        }
        let retries = self.options.retry_unapplied || self.is_healing;
        let mut open = Vec::new();
        for ((child, change), verdict) in call.changes.into_iter().zip(&verdicts) {
            if !matches!(verdict, Verdict::Refused | Verdict::NotApplied)
                && call.ask.action.rewrites().is_some()
                && let Some(plan) = self.plan_at(host, &child)
            {
                self.oracle.rewrote(&child, change, plan);
            }
            match verdict {
                Verdict::Accepted => {
                    let stamp = self.record_at(host, &child).map(|(stamp, _)| stamp);
                    let outcome = Outcome::Accepted { at: self.now, stamp };
                    self.oracle.answered(&child, change, outcome);
                    if let Some(stamp) = stamp {
                        self.check_replicated(host, &child, stamp, call.bases.get(&child).copied());
                    }
                }
                Verdict::Refused => self.oracle.answered(&child, change, Outcome::Refused),
                Verdict::Unknown => self.oracle.answered(&child, change, Outcome::Unknown),
                Verdict::NotApplied => {
                    self.observe(&Observation::NotApplied);
                    self.oracle.answered(&child, change, Outcome::Refused);
                    open.extend(retries.then_some(child));
                }
                Verdict::Open => {
                    self.observe(&Observation::OutcomeUnknown);
                    open.push(child);
                }
            }
        }
        let is_open = verdicts.contains(&Verdict::Open)
            || (retries && verdicts.contains(&Verdict::NotApplied));
        let Attempt { action, tries } = call.ask;
        if is_open && action.is_retried() {
            self.ask_later(call.host, Attempt { action: action.only(open), tries });
        }
    }
}

/// The outcome of one change, according to its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Accepted,
    Refused,
    /// The change was not applied and never will be, but a retry may succeed.
    NotApplied,
    /// The change may have been applied, and the client does not retry.
    Unknown,
    /// The change may have been applied, and the client retries.
    Open,
}

fn verdicts(reply: &Reply, changes: usize) -> Vec<Verdict> {
    match reply {
        Reply::Started(results) => results
            .iter()
            .map(|result| match result {
                Ok(Started::NotWanted) => Verdict::Unknown,
                Ok(_) => Verdict::Accepted,
                Err(StartChildError::Request(error)) => refusal(error),
                Err(_) => Verdict::Refused,
            })
            .collect(),
        Reply::Terminated(result) => {
            vec![result.as_ref().map_or_else(refusal, |_| Verdict::Accepted)]
        }
        Reply::TerminatedMany(results) => {
            let verdict = |it: &Terminated| {
                if *it == Terminated::Accepted { Verdict::Accepted } else { Verdict::Unknown }
            };
            results.iter().map(|result| result.as_ref().map_or_else(refusal, verdict)).collect()
        }
        // The changes of a list follow this reply.
        Reply::Member(Ok(())) => vec![Verdict::Unknown; changes],
        Reply::Exists(Ok(false)) => vec![Verdict::Refused],
        Reply::Exists(Err(error)) | Reply::Member(Err(error)) => vec![refusal(error)],
        _ => vec![Verdict::Accepted; changes],
    }
}

fn refusal(error: &RequestError) -> Verdict {
    match error {
        RequestError::Unavailable { .. } | RequestError::Stopping => Verdict::NotApplied,
        RequestError::Unknown { .. } => Verdict::Open,
        _ => Verdict::Refused,
    }
}

fn brief(reply: &Reply) -> String {
    match reply {
        Reply::Started(results) => {
            let refused: Vec<String> = results
                .iter()
                .filter_map(|result| result.as_ref().err().map(ToString::to_string))
                .collect();
            format!("started {}, refused {refused:?}", results.len() - refused.len())
        }
        other => format!("{other:?}"),
    }
}
