//! Runs real nodes on the in-memory backend in virtual time and measures their work.
//!
//! There is no async runtime, and only CPU time is measured, so machine load has little effect.
//! Children start and stop instantly.

use std::{
    collections::{BTreeMap, VecDeque},
    num::NonZeroU32,
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId, IdError, Kind, MemberName, RequestId, RunId},
    membership::{Event, MemberMetadata, MembershipError, MembershipRequest, NameChoice},
    node::{Config, Contact, ExitReason, Input, Node, Output, Reply, Request, RunEnd, StartMode},
    spec::{Args, ChildSpec},
    time::{Now, Timestamp, WallTime},
};
use pogo_membership_memory::{Crash, Hub, HubConfig, SessionId};

/// Counters for the work done by all nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Work {
    /// Inputs given to nodes.
    pub inputs: u64,
    /// Outputs taken from nodes.
    pub outputs: u64,
    /// Outputs that are backend requests.
    pub requests: u64,
    /// The size of the values that those requests write.
    pub bytes: usize,
    /// Processor time spent in nodes.
    pub busy: Duration,
}

impl Work {
    /// Returns the work done since `earlier`.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Self {
        Self {
            inputs: self.inputs - earlier.inputs,
            outputs: self.outputs - earlier.outputs,
            requests: self.requests - earlier.requests,
            bytes: self.bytes - earlier.bytes,
            busy: self.busy.saturating_sub(earlier.busy),
        }
    }
}

/// A whole cluster on one thread.
#[derive(Debug)]
pub struct Cluster {
    hub: Hub,
    now: Now,
    members: Vec<Member>,
    work: Work,
    clock: fn() -> Duration,
    configure: fn(&mut Config),
    boots: u128,
    last: RequestId,
}

/// A member's node, pending inputs and running children.
#[derive(Debug)]
struct Member {
    name: MemberName,
    node: Node,
    session: SessionId,
    clock: fn() -> Duration,
    inputs: VecDeque<Input>,
    runs: BTreeMap<ChildId, RunId>,
    replies: Vec<Reply>,
}

/// The kind of every child here.
pub const KIND: &str = "worker";

/// Returns the ID of the `n`th child.
///
/// # Errors
/// Never fails in practice: the generated IDs are valid.
pub fn child(n: usize) -> Result<ChildId, IdError> {
    ChildId::new(format!("{KIND}/{n:06}"))
}

/// Returns the spec of the `n`th child, with arguments of a typical size.
///
/// # Errors
/// Never fails in practice: the generated IDs are valid.
pub fn spec(n: usize) -> Result<ChildSpec, IdError> {
    let args =
        serde_json::json!({ "host": format!("10.0.{}.{}", n / 256 % 256, n % 256), "port": 80 });
    Ok(ChildSpec::of_kind(child(n)?, Kind::new(KIND)?, Args::from_value(&args)))
}

impl Cluster {
    /// Creates a cluster of `members` members whose views have converged.
    ///
    /// # Errors
    /// Fails if the backend rejects a join.
    pub fn new(members: u32) -> Result<Self, MembershipError> {
        Self::timed_by(members, processor_time)
    }

    /// Like [`Self::new`], with a custom clock for [`Work::busy`].
    ///
    /// # Errors
    /// Fails if the backend rejects a join.
    pub fn timed_by(members: u32, clock: fn() -> Duration) -> Result<Self, MembershipError> {
        Self::configured(members, clock, |_| {})
    }

    /// Like [`Self::timed_by`], and `configure` changes the settings of each member.
    ///
    /// # Errors
    /// Fails if the backend rejects a join.
    pub fn configured(
        members: u32,
        clock: fn() -> Duration,
        configure: fn(&mut Config),
    ) -> Result<Self, MembershipError> {
        let mut cluster = Self {
            clock,
            configure,
            hub: Hub::new(HubConfig::default()),
            now: Now { mono: Timestamp::ZERO, wall: WallTime::from_millis(1_000_000) },
            members: Vec::new(),
            work: Work::default(),
            boots: 0,
            last: RequestId::default(),
        };
        for at in 0..members {
            cluster.join(&format!("m{at}"), members)?;
        }
        cluster.advance(Duration::from_secs(1));
        Ok(cluster)
    }

    /// Adds a member that becomes active once it sees `min_members` members.
    ///
    /// # Errors
    /// Fails if the name is invalid or the backend rejects the join.
    pub fn join(&mut self, name: &str, min_members: u32) -> Result<(), MembershipError> {
        self.boots += 1;
        let boot = BootId::from_random(self.boots << 64 | self.boots);
        let mut config = Config::default();
        config.metadata =
            MemberMetadata { kinds: [Kind::new(KIND)?].into(), ..MemberMetadata::default() };
        config.min_members = NonZeroU32::new(min_members).unwrap_or(NonZeroU32::MIN);
        config.metadata.labels.insert("zone".to_owned(), (self.boots % 2).to_string());
        (self.configure)(&mut config);

        let name = MemberName::new(name)?;
        let choice = NameChoice::Exactly(name.clone());
        let (session, me) = self.hub.join(self.now, &choice, boot, config.metadata.clone())?;
        let capabilities = self.hub.capabilities();
        self.members.push(Member {
            name,
            node: Node::new(config, boot, 1, self.now),
            session,
            inputs: VecDeque::from([Input::Joined { me, capabilities }]),
            clock: self.clock,
            runs: BTreeMap::new(),
            replies: Vec::new(),
        });
        self.settle();
        Ok(())
    }

    /// Returns the total work done so far.
    pub const fn work(&self) -> Work {
        self.work
    }

    /// Applies `change` and returns the work that it caused.
    pub fn measure(&mut self, change: impl FnOnce(&mut Self)) -> Work {
        let began = self.work;
        change(self);
        self.work.since(began)
    }

    /// Returns the nodes of all live members.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.members.iter().map(|member| &member.node)
    }

    /// Returns the number of running children in the cluster.
    pub fn runs(&self) -> usize {
        self.members.iter().map(|member| member.runs.len()).sum()
    }

    /// Returns the number of children running on the last member.
    pub fn runs_of_last(&self) -> usize {
        self.members.last().map_or(0, |member| member.runs.len())
    }

    /// Sends a request to the first member and runs the cluster until it is idle.
    pub fn ask(&mut self, request: Request) -> Option<Reply> {
        self.last = self.last.next();
        let input = Input::Client(self.last, request);
        self.members.first_mut()?.inputs.push_back(input);
        self.settle();
        self.members.first_mut()?.replies.pop()
    }

    /// Starts children in one request.
    pub fn start(&mut self, specs: Vec<ChildSpec>) -> Option<Reply> {
        self.ask(Request::Start { specs, mode: StartMode::Start, all_or_nothing: false })
    }

    /// Fails a running child and advances time until it has restarted.
    pub fn fail(&mut self, child: &ChildId) {
        for member in &mut self.members {
            let Some(run) = member.runs.remove(child) else { continue };
            let reason = ExitReason::Failed("it broke".to_owned());
            let end = RunEnd { reason, finished: false, state: None };
            member.inputs.push_back(Input::ChildExited { child: child.clone(), run, end });
        }
        self.settle();
        self.advance(Duration::from_millis(200));
    }

    /// Crashes the last member. The others detect the crash immediately.
    pub fn crash_last(&mut self) {
        if let Some(member) = self.members.pop() {
            self.hub.crash(self.now, member.session, Crash::Noticed);
        }
        self.settle();
    }

    /// Shuts down the last member gracefully.
    pub fn shut_down_last(&mut self) {
        if let Some(member) = self.members.last_mut() {
            member.inputs.push_back(Input::Shutdown);
        }
        self.settle();
        self.advance(Duration::from_secs(1));
        self.members.pop();
    }

    /// Returns the name of the last member.
    pub fn last_name(&self) -> Option<&MemberName> {
        self.members.last().map(|member| &member.name)
    }

    /// Advances virtual time, firing timers in order.
    pub fn advance(&mut self, by: Duration) {
        let until = self.now.mono + by;
        loop {
            self.settle();
            let deadlines = self.members.iter().filter_map(|member| member.node.poll_timeout());
            let next = deadlines.chain(self.hub.poll_timeout()).min();
            let Some(next) = next.filter(|at| *at <= until) else { break };
            self.set_time(next);
            let due =
                |member: &&mut Member| member.node.poll_timeout().is_some_and(|at| at <= next);
            for member in self.members.iter_mut().filter(due) {
                member.inputs.push_back(Input::Timeout);
            }
        }
        self.set_time(until);
    }

    fn set_time(&mut self, at: Timestamp) {
        let passed = at.since(self.now.mono);
        let wall = self.now.wall.as_millis() + u64::try_from(passed.as_millis()).unwrap_or(0);
        self.now = Now { mono: self.now.mono.max(at), wall: WallTime::from_millis(wall) };
    }

    /// Processes all pending inputs without advancing time.
    fn settle(&mut self) {
        let mut quiet = false;
        while !quiet {
            quiet = true;
            for member in &mut self.members {
                while let Some(event) = self.hub.poll_event(self.now.mono, member.session) {
                    debug_assert!(event != Event::Evicted, "nobody evicts here");
                    member.inputs.push_back(Input::Membership(event));
                }
                while let Some(input) = member.inputs.pop_front() {
                    quiet = false;
                    member.handle(&mut self.hub, self.now, input, &mut self.work);
                }
            }
        }
    }
}

impl Member {
    fn handle(&mut self, hub: &mut Hub, now: Now, input: Input, work: &mut Work) {
        let began = (self.clock)();
        self.node.handle(now, input);
        let outputs: Vec<_> = std::iter::from_fn(|| self.node.poll_output()).collect();
        work.busy += (self.clock)().saturating_sub(began);
        work.inputs += 1;
        for output in outputs {
            work.outputs += 1;
            if let Output::Membership(_, request) = &output {
                work.requests += 1;
                work.bytes += written_bytes(request);
            }
            self.execute(hub, now, output);
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the other outputs need no response")]
    fn execute(&mut self, hub: &mut Hub, now: Now, output: Output) {
        match output {
            Output::Membership(id, request) => {
                let answer = hub.request(now, self.session, &request);
                self.inputs.push_back(Input::Answer(id, answer));
            }
            Output::StartChild(start) => {
                self.runs.insert(start.child.clone(), start.run);
                let child = start.child;
                let run = start.run;
                self.inputs.push_back(Input::ChildReady { child, run, endpoint: None });
            }
            Output::StopChild { child, run, .. } => {
                self.runs.remove(&child);
                let end = RunEnd { reason: ExitReason::Normal, finished: false, state: None };
                self.inputs.push_back(Input::ChildExited { child, run, end });
            }
            Output::ReadContact => {
                let lease = hub.lease_deadline(now.mono, self.session);
                self.inputs.push_back(Input::Contact(Contact { lease, answered: Vec::new() }));
            }
            Output::Reply(_, reply) => self.replies.push(reply),
            _ => {}
        }
    }
}

fn written_bytes(request: &MembershipRequest) -> usize {
    if let MembershipRequest::Publish(updates) = request {
        updates.iter().filter_map(|update| update.value.as_deref()).map(<[u8]>::len).sum()
    } else if let MembershipRequest::Put(puts) | MembershipRequest::PutToQuorum(puts, _) = request {
        puts.iter().filter_map(|put| put.record.value.as_deref()).map(<[u8]>::len).sum()
    } else {
        0
    }
}

/// Returns the CPU time used by the current thread.
#[cfg(unix)]
pub fn processor_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Returns the time since the first call, as a fallback for per-thread CPU time.
#[cfg(not(unix))]
pub fn processor_time() -> Duration {
    static START: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    START.get_or_init(std::time::Instant::now).elapsed()
}
