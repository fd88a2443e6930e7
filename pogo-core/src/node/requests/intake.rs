//! Validates client requests and splits them into one change per child.

use std::sync::Arc;

use rustc_hash::{FxBuildHasher, FxHashSet};

use super::in_flight::{Change, ReplyKind};
use crate::{
    id::{ChildId, RequestId},
    membership::Guarantee,
    node::{
        Node, Output, Reply, Request, RequestError, StartChildError, StartMode,
        features::{entities, singletons},
        is_long_enough_a_lease,
        register::Transition,
        send_queue::ChangeId,
    },
    spec::{ChildSpec, Exclusivity},
};

impl Node {
    pub(in crate::node) fn on_request(&mut self, request: RequestId, body: Request) {
        if self.is_leaving()
            && !(matches!(body, Request::Wake { .. }) && self.wakes_while_leaving())
        {
            return self.refuse(request, body);
        }

        self.take_request(request, body);
        if self.session.is_name_taken() {
            self.on_request_overdue(request);
        }
    }

    fn take_request(&mut self, request: RequestId, body: Request) {
        match body {
            Request::Start { specs, mode, all_or_nothing } => {
                self.on_start(request, specs, mode, all_or_nothing);
            }
            Request::Terminate(id) => self.open_one(request, id, Change::Terminate),
            Request::TerminateMany(ids) => self.on_terminate_many(request, ids),
            Request::Restart(id) => self.open_one(request, id, Change::Restart),
            Request::Pause(id) => self.open_one(request, id, Change::Transition(Transition::Pause)),
            Request::Resume(id) => {
                self.open_one(request, id, Change::Transition(Transition::Resume));
            }
            Request::Hold(id, owner) => {
                self.open_one(request, id, Change::Transition(Transition::Hold(owner)));
            }
            Request::Release(id, owner) => {
                self.open_one(request, id, Change::Transition(Transition::Release(owner)));
            }
            Request::Barrier(kind) => {
                self.ask_for_echoes(&kind);
                self.emit(Output::Reply(request, Reply::Member(Ok(()))));
            }
            Request::SwitchMode(id, mode) => self.open_one(request, id, Change::SwitchMode(mode)),
            Request::Wake { id, spec } => self.on_wake(request, id, spec),
            Request::List(step) => self.on_list_request(request, step),
            Request::Cordon(name) => self.on_cordon(request, name, true),
            Request::Uncordon(name) => self.on_cordon(request, name, false),
            Request::Forget(name) => self.on_forget(request, name),
            Request::Drain { member, deadline } => self.on_drain(request, member, deadline),
        }
    }

    fn refuse(&mut self, request: RequestId, body: Request) {
        let stopping = || RequestError::Stopping;
        let reply = match body {
            Request::Start { specs, .. } => {
                Reply::Started(specs.iter().map(|_| Err(stopping().into())).collect())
            }
            Request::Terminate(_) => Reply::Terminated(Err(stopping())),
            Request::TerminateMany(ids) => Reply::TerminatedMany(vec![Err(stopping()); ids.len()]),
            Request::Restart(_)
            | Request::Pause(_)
            | Request::Resume(_)
            | Request::Hold(..)
            | Request::Release(..)
            | Request::SwitchMode(..)
            | Request::Wake { .. } => Reply::Exists(Err(stopping())),
            Request::Drain { member, .. } if self.is_me(&member) => {
                return self.departure.add_waiter(request);
            }
            Request::Cordon(_)
            | Request::Uncordon(_)
            | Request::Forget(_)
            | Request::List(_)
            | Request::Barrier(_)
            | Request::Drain { .. } => Reply::Member(Err(stopping())),
        };
        self.emit(Output::Reply(request, reply));
    }

    pub(super) fn on_start(
        &mut self,
        request: RequestId,
        specs: Vec<ChildSpec>,
        mode: StartMode,
        all_or_nothing: bool,
    ) {
        let ids: Vec<_> = specs.iter().map(|spec| spec.id.clone()).collect();
        let mut seen = FxHashSet::with_capacity_and_hasher(ids.len(), FxBuildHasher);
        let conflicts = self.balance().group_conflicts(&specs, mode);
        let checked: Vec<_> = specs
            .into_iter()
            .zip(&ids)
            .map(|(spec, id)| {
                let spec = self.check_spec(spec, seen.insert(id)).map_err(Box::new)?;
                match conflicts.get(id) {
                    Some(conflict) => Err(Box::new(conflict.clone())),
                    None => Ok(Arc::new(spec)),
                }
            })
            .collect();
        drop(seen);

        self.open_request(request, ids, ReplyKind::Start { all_or_nothing });
        if all_or_nothing && let Some(refusal) = checked.iter().find_map(|spec| spec.as_ref().err())
        {
            let reason = refusal.to_string();
            for (slot, spec) in checked.into_iter().enumerate() {
                let refusal = match spec {
                    Err(refusal) => *refusal,
                    Ok(_) => StartChildError::RefusedTogether { reason: reason.clone() },
                };
                self.finish(request, slot, Reply::Started(vec![Err(refusal)]));
            }
            return;
        }

        if all_or_nothing && checked.len() > 1 {
            let specs: Vec<_> = checked.into_iter().flatten().collect();
            return self.enqueue_with_checks(request, &specs, mode);
        }

        if checked.is_empty() {
            self.reply_when_done(request);
        }
        for (slot, spec) in checked.into_iter().enumerate() {
            match spec {
                Err(refusal) => self.finish(request, slot, Reply::Started(vec![Err(*refusal)])),
                Ok(spec) => {
                    let id = ChangeId { child: spec.id.clone(), request, slot };
                    self.enqueue(id, Change::Start { spec, mode });
                }
            }
        }
    }

    fn on_terminate_many(&mut self, request: RequestId, ids: Vec<ChildId>) {
        self.open_request(request, ids.clone(), ReplyKind::TerminateMany);
        for (slot, child) in ids.into_iter().enumerate() {
            self.enqueue(ChangeId { child, request, slot }, Change::Terminate);
        }
        self.reply_when_done(request);
    }

    pub(super) fn open_one(&mut self, request: RequestId, child: ChildId, change: Change) {
        self.open_request(request, vec![child.clone()], ReplyKind::One);
        self.enqueue(ChangeId { child, request, slot: 0 }, change);
    }

    pub(in crate::node) fn check_spec(
        &self,
        spec: ChildSpec,
        first: bool,
    ) -> Result<ChildSpec, StartChildError> {
        let spec = singletons::resolve(self, self.config.with_default_mode(spec))?;
        let spec = entities::resolve(self, spec);
        spec.validate()?;
        self.check_unsharded(&spec.id)?;
        if !first {
            return Err(StartChildError::Duplicate { id: spec.id });
        }

        let exclusivity = self.config.exclusivity_of(&spec);
        spec.fits(exclusivity)?;

        let (wanted, limitation) = match exclusivity {
            Exclusivity::Available => return Ok(spec),
            Exclusivity::Quorum { .. } => ("a quorum", self.quorum_limitation()),
            Exclusivity::Strict | Exclusivity::Singleton => {
                ("strict exclusivity", self.strict_limitation())
            }
        };
        match limitation {
            Some(backend) => Err(StartChildError::Unsupported { id: spec.id, wanted, backend }),
            None => Ok(spec),
        }
    }

    /// Returns why the backend cannot run quorum children, or `None` if it can.
    fn quorum_limitation(&self) -> Option<String> {
        let capabilities = self.session.capabilities.as_ref()?;
        let lacks = capabilities.lease_ttl.is_none() && !capabilities.contacts;
        lacks.then(|| "the backend provides neither leases nor peer probe results".to_owned())
    }

    /// Returns why the backend cannot run strict children, or `None` if it can.
    pub(in crate::node) fn strict_limitation(&self) -> Option<String> {
        let capabilities = self.session.capabilities.as_ref();
        let claims = capabilities.map_or(Guarantee::Linearizable, |backend| backend.claims);
        let required = if self.config.accept_best_effort_claims {
            Guarantee::BestEffort
        } else {
            Guarantee::Linearizable
        };
        if claims < required {
            let opt_in = if claims == Guarantee::BestEffort {
                ", or set `accept_best_effort_claims`, or on PostgreSQL use `fsync` and a synchronous standby"
            } else {
                ""
            };
            return Some(format!(
                "the backend lacks linearizable locks (claims: {claims}): use etcd, PostgreSQL or another exclusivity mode{opt_in}"
            ));
        }

        let ttl = capabilities?.lease_ttl?;
        let short = !is_long_enough_a_lease(ttl);
        short.then(|| {
            format!("the backend's leases of {ttl:?} are too short: set a ttl of 2 s or more")
        })
    }
}
