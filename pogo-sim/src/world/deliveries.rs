//! Informs the invariants of the state records and reports that each process sends and receives.

use std::collections::BTreeMap;

use pogo_core::{
    id::{BootId, ChildId, MemberName, RequestId},
    membership::{Answer, Event, MembershipRequest, OwnedUpdate, PutOutcome},
    node::state_json,
    record::{Key, Record, Stamp},
};

use super::{World, children::read_state};
use crate::{
    observation::Observation,
    transfer::{StateEntry, Transfer, TransferKind},
};

/// The unanswered reads and writes of a node.
pub(super) type StateRequests = BTreeMap<RequestId, StateRequest>;

/// The records of one request, in order. `None` is a record of another family.
#[derive(Debug)]
pub(super) enum StateRequest {
    Read(Vec<Option<ChildId>>),
    Write(Vec<Option<(ChildId, Stamp)>>),
}

impl World {
    /// Records the states and reports in a request of a node or of its handles.
    pub(super) fn observe_sent(&mut self, host: &MemberName, request: &MembershipRequest) {
        match request {
            MembershipRequest::Put(puts) | MembershipRequest::PutToQuorum(puts, _) => {
                for put in puts {
                    if let Some(child) = state_child(&put.key) {
                        self.transfer(host, child, TransferKind::StateSent(entry_of(&put.record)));
                    }
                }
            }
            MembershipRequest::Publish(updates) => {
                for OwnedUpdate { key, value } in updates {
                    let Some((child, report)) = report_child(key).zip(value.clone()) else {
                        continue;
                    };
                    let recipient =
                        self.up(host).and_then(|up| up.node.inspect().released_to(&child));
                    let is_release = recipient.is_some();
                    self.transfer(host, child, TransferKind::ReportSent { report, is_release });
                }
            }
            _ => {}
        }
    }

    /// Remembers the state records in a node's request, because the response does not repeat their keys.
    pub(super) fn await_states(
        &mut self,
        host: &MemberName,
        id: RequestId,
        request: &MembershipRequest,
    ) {
        let awaited = match request {
            MembershipRequest::Get(keys) | MembershipRequest::GetFromQuorum(keys, _) => {
                StateRequest::Read(keys.iter().map(state_child).collect())
            }
            MembershipRequest::Put(puts) | MembershipRequest::PutToQuorum(puts, _) => {
                let entries =
                    puts.iter().map(|put| Some((state_child(&put.key)?, put.record.stamp)));
                StateRequest::Write(entries.collect())
            }
            _ => return,
        };

        if let Some(up) = self.up(host) {
            up.state_requests.insert(id, awaited);
        }
    }

    /// Records the states in a response that a node is about to receive.
    pub(super) fn observe_returned_states(
        &mut self,
        host: &MemberName,
        id: RequestId,
        answer: &Answer,
    ) {
        let Some(request) = self.up(host).and_then(|up| up.state_requests.remove(&id)) else {
            return;
        };

        match (request, answer) {
            (StateRequest::Read(children), Answer::Got(records)) => {
                for (child, record) in children.into_iter().zip(records) {
                    let Some(child) = child else { continue };
                    self.transfer(
                        host,
                        child,
                        TransferKind::StateRead(record.as_ref().map(entry_of)),
                    );
                }
            }
            (StateRequest::Write(entries), Answer::Put(outcomes)) => {
                for (entry, outcome) in entries.into_iter().zip(outcomes) {
                    let Some((child, stamp)) = entry else { continue };
                    let kind = match outcome {
                        PutOutcome::Applied => {
                            TransferKind::StateReceived(StateEntry { stamp, state: None })
                        }
                        PutOutcome::Stale { current } => {
                            TransferKind::StateRead(current.as_ref().map(entry_of))
                        }
                        _ => continue,
                    };
                    self.transfer(host, child, kind);
                }
            }
            _ => {}
        }
    }

    /// Records the states and reports in an event that a node is about to receive.
    pub(super) fn observe_delivered(&mut self, host: &MemberName, event: &Event) {
        match event {
            Event::Shared(records) => {
                for (key, record) in records {
                    let Some(child) = state_child(key) else { continue };
                    self.observe_state(host, child, entry_of(record));
                }
            }
            Event::Summaries(summaries) => {
                for (key, summary) in summaries {
                    let Some(child) = state_child(key) else { continue };
                    self.observe_state(
                        host,
                        child,
                        StateEntry { stamp: summary.stamp(), state: None },
                    );
                }
            }
            Event::SharedGone(keys) => {
                for child in keys.iter().filter_map(state_child) {
                    self.transfer(host, child, TransferKind::StateRead(None));
                }
            }
            Event::Owned(member, updates) => self.observe_reports(host, member.boot, updates),
            _ => {}
        }
    }

    fn observe_state(&mut self, host: &MemberName, child: ChildId, entry: StateEntry) {
        if let Some(instance) = self.picture.of(&child).iter().find(|it| it.host == *host) {
            self.observe(&Observation::StateArriving(instance.boot, child.clone()));
        }

        self.transfer(host, child, TransferKind::StateReceived(entry));
    }

    fn observe_reports(&mut self, host: &MemberName, by: BootId, updates: &[OwnedUpdate]) {
        for OwnedUpdate { key, value } in updates {
            let Some(child) = report_child(key) else { continue };
            self.transfer(host, child, TransferKind::ReportReceived { by, report: value.clone() });
        }
    }

    fn transfer(&mut self, host: &MemberName, child: ChildId, kind: TransferKind) {
        let Some(process) = self.picture.hosts.get(host).map(|it| it.boot) else { return };

        self.laws.on_transfer(self.now, &Transfer { process, child, kind }, &self.picture);
    }
}

fn state_child(key: &Key) -> Option<ChildId> {
    ChildId::new(key.as_str().strip_prefix("state/")?).ok()
}

/// Returns the child whose instance is reported under `key`, if that is the key of a report.
pub(super) fn report_child(key: &Key) -> Option<ChildId> {
    ChildId::new(key.as_str().strip_prefix("r/")?).ok()
}

fn entry_of(record: &Record) -> StateEntry {
    StateEntry { stamp: record.stamp, state: state_json(record).as_ref().map(read_state) }
}
