//! Unit tests of a single node, with a fake backend, children and clock.

mod agreement;
mod alarms;
mod allow_lists;
mod amendments;
mod backpressure;
mod balancing;
mod busy;
mod checkpoints;
mod claims;
mod confirmations;
mod crash_loops;
mod crash_suspects;
mod entity_modes;
mod eviction;
mod exits_during_leave;
mod failed_moves;
mod failed_starts;
mod failing;
mod failover;
mod fencing;
mod forks;
mod garbage_collection;
mod incomplete_drains;
mod lease_validity;
mod lifecycle;
mod listings;
mod lives;
mod memory_use;
mod metadata;
mod move_limits;
mod moving;
mod name_conflicts;
mod only_child;
mod outcomes;
mod pending_reasons;
mod read_only;
mod replaced_members;
mod requests;
mod rollbacks;
mod rollout;
mod safe_stops;
mod sets;
mod signals;
mod singletons;
mod stalls;
mod starting;
mod state_loss;
mod stopping;
mod summaries;
mod suspension;
mod voters;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde_json::json;

use super::*;
use crate::{
    id::{ChildId, Incarnation, Kind, MemberId, MemberName, RequestId, RunId},
    membership::{
        self, Capabilities, ClaimOutcome, DownReason, Guarantee, MemberInfo, MemberMetadata,
        MemberStatus, OwnedUpdate, PutOutcome,
    },
    node::wire::{OwnedKey, Report, ReportPhase, ViewRecord, to_packed},
    record::{Key, Record, Version},
    spec::{Args, ChildSpec, Shutdown},
    time::{Timestamp, WallTime},
};

/// A node with a fake backend that acknowledges every request immediately by default.
#[expect(clippy::struct_excessive_bools, reason = "each switches one thing")]
struct TestNode {
    node: Node,
    now: Now,
    store: BTreeMap<Key, Record>,
    published: BTreeMap<Key, Option<bytes::Bytes>>,
    /// Whether publishes are answered.
    answers_publish: bool,
    /// Whether puts are answered.
    answers_put: bool,
    /// Whether claim requests succeed. If not, releases hang and acquires fail.
    answers_claims: bool,
    /// The error that reads fail with, if any.
    get_error: Option<membership::MembershipError>,
    /// A record that makes the next put fail as stale.
    overtaken: Option<Record>,
    /// Whether puts enforce compare-and-set.
    enforces_cas: bool,
    /// Whether a collection removes nothing.
    retains_garbage: bool,
    unanswered: Option<RequestId>,
    /// The response to requests for claims. Without one, they stay unanswered.
    claims: Option<ClaimOutcome>,
    /// The claims that the node released.
    released: Vec<Key>,
    contact: Contact,
    /// How often the node read the lease and probe results.
    contact_reads: usize,
    started: Vec<StartChild>,
    /// The number of busy guards granted.
    grants: usize,
    /// The runs that were asked to finish their requests, with the number of that output.
    quiescing: Vec<(ChildId, u64)>,
    /// The error that puts fail with, if any.
    put_error: Option<membership::MembershipError>,
    /// The unanswered checks.
    checks: Vec<Arc<ChildSpec>>,
    stopped: Vec<(ChildId, RunId, StopReason)>,
    /// The shutdown mode of the last stop.
    shutdown: Option<Shutdown>,
    /// The result of each checkpoint.
    checkpoint_results: Vec<(u64, Option<String>)>,
    /// The checkpoints whose outcome is unknown.
    unknown: Vec<u64>,
    /// The children whose run was told that it lacks its state.
    without_state: Vec<ChildId>,
    /// The run and number of each due alarm.
    alarms: Vec<(RunId, u64)>,
    /// The refusal, if any, of each change to an alarm.
    alarm_results: Vec<Option<String>>,
    absorbed: Vec<bytes::Bytes>,
    replies: Vec<(RequestId, Reply)>,
    events: Vec<Event>,
    puts: Vec<membership::Put>,
    /// The key of each read.
    reads: Vec<Key>,
    /// The size of each read from a quorum.
    read_quorums: Vec<u32>,
    /// The number of requests that a store would have received.
    store_requests: usize,
    next_request: u64,
    /// The number of leave requests.
    leaves: usize,
    /// The number of `Output::Stopped` effects.
    stops: usize,
}

fn boot(name: &str) -> BootId {
    BootId::from_random(u128::from(xxhash_rust::xxh3::xxh3_64(name.as_bytes())) << 64 | 7)
}

fn member_id(name: &str) -> MemberId {
    MemberId {
        name: MemberName::new(name).unwrap(),
        incarnation: Incarnation::new(1),
        boot: boot(name),
    }
}

fn metadata() -> MemberMetadata {
    MemberMetadata { kinds: [Kind::new("k").unwrap()].into(), ..MemberMetadata::default() }
}

fn info(name: &str, status: MemberStatus) -> MemberInfo {
    MemberInfo { id: member_id(name), status, metadata: Arc::new(metadata()) }
}

fn id(text: &str) -> ChildId {
    ChildId::new(text).unwrap()
}

fn spec(child: &str) -> ChildSpec {
    ChildSpec::of_kind(id(child), Kind::new("k").unwrap(), Args::from_value(&json!(child)))
}

fn with_other_args(spec: ChildSpec) -> ChildSpec {
    ChildSpec { args: Args::from_value(&json!("other")), ..spec }
}

fn report(version: Version, phase: ReportPhase) -> bytes::Bytes {
    let report = Report {
        version,
        phase,
        restarts: 0,
        failures: 0,
        token: None,
        endpoint: None,
        more: None,
    };
    report.pack().unwrap()
}

fn capabilities() -> Capabilities {
    let mut capabilities = Capabilities::least(Duration::from_secs(1), Duration::from_millis(50));
    capabilities.compare_and_set = Guarantee::Linearizable;
    capabilities.claims = Guarantee::Linearizable;
    capabilities.collects = true;
    capabilities
}

impl TestNode {
    /// Creates node `a`, which has joined but not read its snapshot.
    fn joining(config: &Config) -> Self {
        let now = Now { mono: Timestamp::ZERO, wall: WallTime::from_millis(1_000_000) };
        let config = Config { metadata: metadata(), ..config.clone() };
        let mut solo = Self {
            node: Node::new(config, boot("a"), 1, now),
            now,
            store: BTreeMap::new(),
            published: BTreeMap::new(),
            answers_publish: true,
            answers_put: true,
            answers_claims: true,
            get_error: None,
            overtaken: None,
            enforces_cas: false,
            retains_garbage: false,
            unanswered: None,
            claims: None,
            released: Vec::new(),
            contact: Contact::default(),
            contact_reads: 0,
            started: Vec::new(),
            grants: 0,
            quiescing: Vec::new(),
            put_error: None,
            checks: Vec::new(),
            stopped: Vec::new(),
            shutdown: None,
            checkpoint_results: Vec::new(),
            unknown: Vec::new(),
            without_state: Vec::new(),
            alarms: Vec::new(),
            alarm_results: Vec::new(),
            absorbed: Vec::new(),
            replies: Vec::new(),
            events: Vec::new(),
            puts: Vec::new(),
            reads: Vec::new(),
            read_quorums: Vec::new(),
            store_requests: 0,
            next_request: 0,
            leaves: 0,
            stops: 0,
        };
        solo.input(Input::Joined { me: member_id("a"), capabilities: capabilities() });
        solo
    }

    /// Creates node `a` as the only active member.
    fn new() -> Self {
        Self::with(&Config::default())
    }

    fn with(config: &Config) -> Self {
        let mut solo = Self::joining(config);
        solo.event(membership::Event::Reset { rolled_back: false });
        solo.event(membership::Event::MemberUp(info("a", MemberStatus::Joining)));
        solo.event(membership::Event::Synced);
        solo
    }

    fn input(&mut self, input: Input) {
        self.node.handle(self.now, input);
        self.node.check_invariants().unwrap();
        self.drain();
        self.node.check_counts().unwrap();
    }

    fn event(&mut self, event: membership::Event) {
        self.input(Input::Membership(event));
    }

    fn advance(&mut self, by: Duration) {
        let until = self.now.mono + by;
        while let Some(at) = self.node.poll_timeout().filter(|at| *at <= until) {
            self.now.mono = self.now.mono.max(at);
            self.input(Input::Timeout);
        }
        self.now.mono = until;
        let wall = self.now.wall.as_millis() + u64::try_from(by.as_millis()).unwrap();
        self.now.wall = WallTime::from_millis(wall);
    }

    fn drain(&mut self) {
        while let Some(output) = self.node.poll_output() {
            match output {
                Output::Membership(request, asked) => {
                    // A store reads a record before it writes one that only has to be newer.
                    let reads_first = matches!(&asked, MembershipRequest::Put(batch)
                        if batch.iter().any(|it| it.expect == membership::Expect::Newer));
                    self.store_requests += 1 + usize::from(reads_first);
                    if let Some(answer) = self.answer(asked) {
                        self.node.handle(self.now, Input::Answer(request, answer));
                    } else {
                        self.unanswered = Some(request);
                    }
                }
                Output::StartChild(start) => self.started.push(start),
                Output::StopChild { child, run, reason, shutdown } => {
                    self.stopped.push((child, run, reason));
                    self.shutdown = Some(shutdown);
                }
                Output::ShortenStop { grace, .. } => self.shutdown = Some(Shutdown::Grace(grace)),
                Output::Checkpointed { number, refusal, .. } => {
                    self.checkpoint_results.push((number, refusal));
                }
                Output::CheckpointUnknown { number, .. } => self.unknown.push(number),
                Output::StateLost { child, .. } => self.without_state.push(child),
                Output::AlarmDue { run, number, .. } => self.alarms.push((run, number)),
                Output::AlarmStored { refusal, .. } => self.alarm_results.push(refusal),
                Output::Absorb { state, .. } => self.absorbed.push(state),
                Output::Reply(request, reply) => self.replies.push((request, reply)),
                Output::Event(event) => self.events.push(event),
                Output::BusyGranted { .. } => self.grants += 1,
                Output::CheckChild(spec) => self.checks.push(spec),
                Output::Stopped => self.stops += 1,
                Output::ReadContact => {
                    self.contact_reads += 1;
                    self.node.handle(self.now, Input::Contact(self.contact.clone()));
                }
                Output::AwaitRequests { child, number, .. } => self.quiescing.push((child, number)),
                Output::ResumeRequests { child, .. } => self.quiescing.retain(|it| it.0 != child),
                Output::Rejoin
                | Output::SignalsChanged
                | Output::ProbeAll(_)
                | Output::GraceChanged { .. }
                | Output::ShardSuspected { .. } => {}
            }
        }
    }

    fn answer(&mut self, asked: MembershipRequest) -> Option<Answer> {
        Some(match asked {
            MembershipRequest::Publish(batch) => {
                for OwnedUpdate { key, value } in batch {
                    self.published.insert(key, value);
                }
                if !self.answers_publish {
                    return None;
                }
                Answer::Done
            }
            MembershipRequest::PutToQuorum(batch, _) => {
                return self.answer(MembershipRequest::Put(batch));
            }
            MembershipRequest::Stamps(keys) => {
                let answer = self.answer(MembershipRequest::Get(keys))?;
                let Answer::Got(records) = answer else { return Some(answer) };
                Answer::Stamps(records.into_iter().map(|it| Some(it?.stamp)).collect())
            }
            MembershipRequest::GetFromQuorum(keys, size) => {
                self.read_quorums.push(size.get());
                return self.answer(MembershipRequest::Get(keys));
            }
            MembershipRequest::Put(_) if !self.answers_put => return None,
            MembershipRequest::Put(_) if self.put_error.is_some() => {
                Answer::Failed(self.put_error.clone()?)
            }
            MembershipRequest::Put(batch) => {
                Answer::Put(batch.into_iter().map(|put| self.apply_put(put)).collect())
            }
            MembershipRequest::Get(keys) => {
                let found = keys.iter().map(|key| self.store.get(key).cloned()).collect();
                self.reads.extend(keys);
                self.get_error.clone().map_or(Answer::Got(found), Answer::Failed)
            }
            MembershipRequest::Release(_) if !self.answers_claims => return None,
            MembershipRequest::Acquire(_) if !self.answers_claims => {
                let reason = "no answer".to_owned();
                Answer::Failed(membership::MembershipError::Unavailable { backend: "solo", reason })
            }
            MembershipRequest::Acquire(keys) => {
                let outcome = self.claims.clone()?;
                Answer::Acquired(keys.iter().map(|_| outcome.clone()).collect())
            }
            MembershipRequest::Leave => {
                self.leaves += 1;
                Answer::Done
            }
            MembershipRequest::Release(keys) => {
                self.released.extend(keys);
                Answer::Done
            }
            MembershipRequest::SetStatus(_) => Answer::Done,
            MembershipRequest::Collect(batch) => self.collect(&batch),
            MembershipRequest::Epoch(_) => Answer::Epoch(None),
            MembershipRequest::Dump(..) => panic!("the node reads no dump"),
            MembershipRequest::Rows(_) => panic!("the node reads no rows"),
            MembershipRequest::Generations => panic!("the node reads no generations"),
        })
    }

    fn apply_put(&mut self, put: membership::Put) -> PutOutcome {
        if let Some(current) = self.overtaken.take() {
            return PutOutcome::Stale { current: Some(current) };
        }
        let current = self.store.get(&put.key).cloned();
        let found = current.as_ref().map(|current| current.stamp);
        let is_expected = match put.expect {
            membership::Expect::Exactly(stamp) => found == Some(stamp),
            membership::Expect::Absent => found.is_none(),
            membership::Expect::Newer => true,
        };
        if self.enforces_cas && !is_expected {
            return PutOutcome::Stale { current };
        }
        self.store.insert(put.key.clone(), put.record.clone());
        self.puts.push(put);
        PutOutcome::Applied
    }

    fn request(&mut self, request: Request) -> RequestId {
        self.next_request += 1;
        let number = RequestId::new(self.next_request);
        self.input(Input::Client(number, request));
        number
    }

    fn start(&mut self, spec: ChildSpec) -> Result<Started, StartChildError> {
        let mode = StartMode::Start;
        self.request(Request::Start { specs: vec![spec], mode, all_or_nothing: false });
        match self.replies.pop() {
            Some((_, Reply::Started(mut results))) => results.pop().unwrap(),
            other => panic!("{other:?}"),
        }
    }

    fn terminate(&mut self, child: &str) -> Terminated {
        let request = self.request(Request::Terminate(id(child)));
        if self.replies.iter().all(|(it, _)| *it != request) {
            // The reply waits for a holder on another member.
            self.advance(capabilities().view_settle);
        }
        match self.replies.pop() {
            Some((_, Reply::Terminated(result))) => result.unwrap(),
            other => panic!("{other:?}"),
        }
    }

    fn run_of(&self, child: &str) -> RunId {
        self.started.iter().rev().find(|start| start.child == id(child)).unwrap().run
    }

    fn ready(&mut self, child: &str) {
        let run = self.run_of(child);
        self.input(Input::ChildReady { child: id(child), run, endpoint: None });
    }

    fn exit(&mut self, child: &str, reason: ExitReason) {
        let run = self.run_of(child);
        let end = RunEnd { reason, finished: false, state: None };
        self.input(Input::ChildExited { child: id(child), run, end });
    }

    /// Ends the child's run successfully, handing over `state`.
    fn leaves(&mut self, child: &str, state: &'static [u8]) {
        let run = self.run_of(child);
        let state = Some(bytes::Bytes::from_static(state));
        let end = RunEnd { reason: ExitReason::Normal, finished: false, state };
        self.input(Input::ChildExited { child: id(child), run, end });
    }

    /// Writes a checkpoint from the child's run.
    fn keeps(&mut self, child: &str, number: u64, state: &'static [u8]) {
        let run = self.run_of(child);
        let state = bytes::Bytes::from_static(state);
        self.input(Input::ChildCheckpoints { child: id(child), run, number, state });
    }

    /// Drains this member.
    fn drain_me(&mut self) {
        let member = MemberName::new("a").unwrap();
        self.request(Request::Drain { member, deadline: Duration::from_secs(60) });
    }

    fn running(&mut self, child: &str) {
        self.start(spec(child)).unwrap();
        self.ready(child);
        assert_eq!(self.status(child), Some(Status::Running));
    }

    fn status(&self, child: &str) -> Option<Status> {
        self.node.inspect().child(&id(child)).map(|info| info.status)
    }

    /// Adds an active member whose view agrees with this node's.
    fn join(&mut self, name: &str) {
        self.event(membership::Event::MemberUp(info(name, MemberStatus::Active)));
        self.agree(name);
    }

    /// Makes member `name` publish the same metadata record as this node.
    fn publish_metadata(&mut self, name: &str) {
        let record = wire::to_json(&self.node.own_metadata()).unwrap();
        self.owned(name, &OwnedKey::Metadata, Some(record));
    }

    fn agree(&mut self, name: &str) {
        let view = self.node.inspect().view();
        let record = ViewRecord {
            members: view.members,
            digest: view.digest,
            cordons: 0,
            inactive: Vec::new(),
            quorum: wire::QuorumView::default(),
        };
        self.owned(name, &OwnedKey::View, Some(to_packed(&record).unwrap()));
    }

    fn owned(&mut self, name: &str, key: &OwnedKey, value: Option<bytes::Bytes>) {
        let updates = vec![OwnedUpdate { key: key.to_key(), value }];
        self.event(membership::Event::Owned(member_id(name), updates));
    }

    fn report(&mut self, name: &str, child: &str, phase: ReportPhase) {
        let version = self.node.inspect().record(&id(child)).unwrap().0.version;
        self.report_of(name, child, version, phase);
    }

    /// Delivers a report from member `name` about an instance of `version`.
    fn report_of(&mut self, name: &str, child: &str, version: Version, phase: ReportPhase) {
        self.owned(name, &OwnedKey::Report(id(child)), Some(report(version, phase)));
    }

    /// Delivers the spec of a child that already runs on `b`.
    fn learn_of_remote(&mut self, spec: ChildSpec) {
        let mut donor = Self::new();
        let child = spec.id.clone();
        donor.start(spec).unwrap();
        let version = donor.node.inspect().record(&child).unwrap().0.version;
        self.report_of("b", child.as_str(), version, ReportPhase::Running);
        self.store.extend(donor.store.clone());
        self.event(membership::Event::Shared(donor.store.into_iter().collect()));
    }

    fn want(&mut self, name: &str, child: &str) {
        let value = Some(bytes::Bytes::from_static(&[1]));
        self.owned(name, &OwnedKey::Want(id(child)), value);
    }

    fn down(&mut self, name: &str, reason: DownReason) {
        self.event(membership::Event::MemberDown(member_id(name), reason));
    }

    fn published(&self, child: &str) -> Option<ReportPhase> {
        let value = self.published.get(&OwnedKey::Report(id(child)).to_key())?.as_ref()?;
        Some(wire::from_packed::<Report>(value).unwrap().phase)
    }

    fn wants(&self, child: &str) -> bool {
        matches!(self.published.get(&OwnedKey::Want(id(child)).to_key()), Some(Some(_)))
    }

    /// Returns a child id that `name` owns in a cluster of `a` and `b`.
    fn child_of(name: &str) -> String {
        use crate::placement::{Candidate, ChildKey, owner};
        let names = [MemberName::new("a").unwrap(), MemberName::new("b").unwrap()];
        let candidates: Vec<_> = names.iter().map(|name| Candidate::new(name, 1)).collect();
        (0..1_000)
            .map(|n| format!("c{n}"))
            .find(|id| owner(ChildKey::new(id), &candidates).unwrap().name().as_str() == name)
            .unwrap()
    }
}
