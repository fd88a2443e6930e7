//! Passes the commands of real `Supervisor` handles to the nodes, for the test kit.
//!
//! A request becomes that of a simulated client, so the oracle and the invariants know of it. It is never retried.

use pogo_core::{
    id::{ChildId, MemberName, RequestId},
    membership::MembershipError,
    node::{Input, ListRequest, Reply, Request, RequestError, StartChildError, StartMode},
    spec::ChildSpec,
};

use super::{
    World,
    clients::{Action, Attempt},
};
use crate::{plan::ChildPlan, trace_event::Fact};

impl World {
    /// Processes the pending commands of a member's handles.
    pub(super) fn serve_handles(&mut self, host: &MemberName) {
        while let Some(input) = self.next_handle_input(host) {
            match input {
                Input::Client(id, request) => self.forward_request(host, id, request),
                Input::Shutdown => {
                    if let Some((process, _)) = self.process(host) {
                        self.leave(&process, None);
                    }
                }
                Input::AllowLists(_) => {
                    // Like a cordon, a new allow-list changes owners.
                    self.record(Fact::Cordon(host.clone()));
                    self.handle(host, "allow-lists", input);
                }
                _ => self.handle(host, "signal", input),
            }
        }
    }

    fn next_handle_input(&mut self, host: &MemberName) -> Option<Input> {
        let up = self.hosts.get_mut(host)?.up.as_mut()?;
        let contact = up.session.map(|it| self.backend.contact(self.now, it, up.clock));
        let now = up.clock.local_time(self.now);
        up.real.as_mut()?.next_input(now, &up.node, contact.as_ref())
    }

    fn forward_request(&mut self, host: &MemberName, id: RequestId, request: Request) {
        if let Err(reply) = self.admit_request(host, &request) {
            return self.reply_to_handle(host, id, *reply);
        }
        self.ask_of(host, Attempt { action: Action::Forwarded(id, request), tries: 0 });
    }

    /// Announces a drain to the invariants, and refuses the requests that they cannot follow.
    fn admit_request(&mut self, host: &MemberName, request: &Request) -> Result<(), Box<Reply>> {
        let unsupported = |what| {
            let backend = "a simulated cluster";
            RequestError::Refused(MembershipError::Unsupported { backend, what })
        };
        let lists = || unsupported("applying lists");
        let refusal = match request {
            Request::Drain { member, .. } if member != host => Reply::Member(Err(unsupported(
                "draining another member through a handle: use `SimCluster::drain`",
            ))),
            Request::Drain { deadline, .. } => {
                if self.begin_leaving(host, Some(*deadline)) {
                    return Ok(());
                }
                Reply::Member(Err(RequestError::Stopping))
            }
            Request::List(ListRequest::Declare(_, specs)) => {
                Reply::Started(vec![Err(StartChildError::Request(lists())); specs.len()])
            }
            Request::List(ListRequest::Prune(_, ids)) => {
                Reply::TerminatedMany(vec![Err(lists()); ids.len()])
            }
            Request::List(_) => Reply::Member(Err(lists())),
            _ => return Ok(()),
        };
        Err(Box::new(refusal))
    }

    pub(super) fn reply_to_handle(&mut self, host: &MemberName, id: RequestId, reply: Reply) {
        if let Some(up) = self.up(host)
            && let Some(real) = &mut up.real
        {
            real.reply(id, reply, up.node.inspect());
        }
    }

    /// Returns the simulated actions that change the same children as `request`, in the order of its results.
    pub(super) fn equivalent_actions(&self, host: &MemberName, request: &Request) -> Vec<Action> {
        let start = |spec: &ChildSpec, mode| Action::Start {
            children: vec![spec.id.clone()],
            plan: ChildPlan::of_spec(spec),
            mode,
        };
        match request {
            Request::Start { specs, mode, .. } => specs.iter().map(|it| start(it, *mode)).collect(),
            Request::Activate { id, spec: Some(spec) } if !self.knows_as_live(host, id) => {
                vec![start(spec, StartMode::OnDemand)]
            }
            Request::Terminate(id) => vec![Action::Terminate(id.clone())],
            Request::TerminateMany(ids) => ids.iter().cloned().map(Action::Terminate).collect(),
            Request::Restart(id) => vec![Action::Restart(id.clone())],
            Request::Pause(id) => vec![Action::Pause(id.clone())],
            Request::Resume(id) => vec![Action::Resume(id.clone())],
            _ => Vec::new(),
        }
    }

    fn knows_as_live(&self, host: &MemberName, child: &ChildId) -> bool {
        self.record_at(host, child).is_some_and(|(_, is_live)| is_live)
            && self.seen_by(host, child).is_some()
    }
}
