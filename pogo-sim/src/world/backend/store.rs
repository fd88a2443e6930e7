//! Connects the store model to the simulation.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{ChildId, RequestId},
    membership::{MemberMetadata, NameChoice},
    node::MembershipRequest,
    record::{Key, Stamp},
    time::{Now, Timestamp},
};

use super::{BackendOutput, Delivery, HostClock, Joiner, Session};
use crate::{
    plan::Plan,
    store::{SessionId, StoreConfig, StoreModel, Told},
    world::events::Process,
};

#[derive(Debug)]
pub(in crate::world) struct StoreBackend {
    pub(in crate::world) model: StoreModel,
    /// The process that owns each session.
    processes: BTreeMap<SessionId, Process>,
    lease_ttl: Duration,
}

/// Returns the store key of a child's spec.
pub(in crate::world) fn spec_key(child: &ChildId) -> Key {
    Key::new(format!("spec/{child}"))
}

/// Returns the child whose spec is stored under `key`, if that is the key of a spec.
pub(in crate::world) fn spec_child(key: &Key) -> Option<ChildId> {
    ChildId::new(key.as_str().strip_prefix("spec/")?).ok()
}

impl StoreBackend {
    pub(super) fn new(plan: &Plan) -> Self {
        let options = &plan.options;
        let config = StoreConfig {
            strength: options.strength,
            lease_ttl: options.lease_ttl,
            view_settle: options.view_settle,
            latency: options.latency,
            delay: options.delay,
            lost_replies: options.lost_replies,
            seed: plan.seed,
            ..StoreConfig::default()
        };
        Self {
            model: StoreModel::new(config),
            processes: BTreeMap::new(),
            lease_ttl: options.lease_ttl,
        }
    }

    pub(super) fn join(&mut self, now: Now, joiner: Joiner, metadata: MemberMetadata) {
        let Joiner { process, name, session, boot } = joiner;
        let session = SessionId(session.0);
        let name = NameChoice::Exactly(name);
        self.processes.insert(session, process);
        self.model.join(now, session, name, boot, metadata);
    }

    pub(super) fn request(
        &mut self,
        now: Timestamp,
        session: Session,
        id: RequestId,
        request: &MembershipRequest,
    ) {
        self.model.request(now, SessionId(session.0), id, request.clone());
    }

    /// Returns the lease deadline on the member's own clock: one TTL after it sent its last
    /// confirmed renewal.
    pub(super) fn lease(
        &self,
        now: Timestamp,
        session: Session,
        clock: HostClock,
    ) -> Option<Timestamp> {
        let sent = self.model.renewed(now, SessionId(session.0))?;
        Some(clock.local_time(sent) + self.lease_ttl)
    }

    /// Pauses or resumes all sessions of a process.
    pub(super) fn pause(&mut self, now: Timestamp, process: &Process, paused: bool) {
        // Include sessions whose join response is still in flight.
        let mine = self.processes.iter().filter(|(_, owner)| *owner == process);
        for session in mine.map(|(session, _)| *session) {
            self.model.set_paused(now, session, paused);
        }
    }

    pub(super) fn keeps(&self, child: &ChildId, stamp: Stamp) -> bool {
        let record = self.model.record(&spec_key(child));
        record.is_some_and(|record| record.stamp.version >= stamp.version)
    }

    pub(super) fn crash(&mut self, process: &Process) {
        let mine = self.processes.iter().filter(|(_, owner)| *owner == process);
        for session in mine.map(|(session, _)| *session).collect::<Vec<_>>() {
            self.processes.remove(&session);
            self.model.crash(session);
        }
    }

    pub(super) fn poll_delivery(&mut self) -> Option<Delivery> {
        loop {
            let (session, output) = self.model.poll_told()?;
            let Some(process) = self.processes.get(&session).cloned() else { continue };
            let of_world = Session(session.0);
            let what = match output {
                Told::Joined(me) => BackendOutput::Joined(of_world, me, self.model.capabilities()),
                Told::Refused(error) => {
                    self.processes.remove(&session);
                    BackendOutput::Refused(error)
                }
                Told::Answer(id, answer) => BackendOutput::Answer(id, answer),
                Told::Event(event) => BackendOutput::Event(of_world, event),
            };
            return Some(Delivery { process, what });
        }
    }
}
