//! The operations of a plan, each written as one line of text.

use std::{collections::BTreeSet, fmt, str::FromStr, time::Duration};

use pogo_core::id::{ChildId, MemberName};

use super::{
    ChildPlan, Defect, PlanError, StoreOp, TriggeredFault, millis, parse_millis, parse_word,
};

/// A fault or client request in a plan.
///
/// If the member named in a request is down, the next live member by name receives it. A plan
/// therefore stays meaningful when the shrinker removes operations.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Op {
    /// Starts a member's process, unless it is already running.
    Boot(MemberName),
    /// Kills a member's process.
    Crash {
        /// The member to kill.
        member: MemberName,
        /// If true, no connection is closed, so peers detect the crash only by timeout.
        silent: bool,
    },
    /// Makes a member hand over its children and leave.
    Drain {
        /// The member to drain.
        member: MemberName,
        /// The time allowed for the drain.
        deadline: Duration,
    },
    /// Makes a member stop its children and leave.
    Shutdown(MemberName),
    /// Makes the backend end a member's session.
    Evict(MemberName),
    /// Partitions the cluster into these groups. Unlisted members form one more group.
    Cut(Vec<BTreeSet<MemberName>>),
    /// Ends the partition and all link faults.
    Heal,
    /// Sets the delay of backend events.
    Delay(Duration),
    /// Starts children in one request.
    Start {
        /// The member that receives the request.
        via: MemberName,
        /// The children to start.
        children: Vec<ChildId>,
        /// The behaviour of the children.
        plan: ChildPlan,
    },
    /// Starts a child, or replaces its spec if it exists.
    Replace {
        /// The member that receives the request.
        via: MemberName,
        /// The child to start or replace.
        child: ChildId,
        /// The child's new behaviour.
        plan: ChildPlan,
    },
    /// Replaces the spec of an existing child, as `replace_child` does. Never creates the child.
    Update {
        /// The member that receives the request.
        via: MemberName,
        /// The child to replace.
        child: ChildId,
        /// The child's new behaviour.
        plan: ChildPlan,
    },
    /// Makes every instance of a child call `keep` periodically, until the plan ends.
    Checkpoint {
        /// The child that writes checkpoints.
        child: ChildId,
        /// The mean time between two checkpoints.
        every: Duration,
    },
    /// Makes every instance of a child alternate between busy and idle, until the plan ends.
    Busy {
        /// The child that takes busy guards.
        child: ChildId,
        /// The mean duration of each busy or idle period.
        every: Duration,
    },
    /// Makes a member unable to start a child until [`Repair`](Self::Repair). The end of the plan does not heal this fault.
    Unfit {
        /// The affected member.
        member: MemberName,
        /// The child that the member cannot run.
        child: ChildId,
        /// How the problem shows.
        defect: Defect,
    },
    /// Stops a child and removes it from the cluster.
    Terminate {
        /// The member that receives the request.
        via: MemberName,
        /// The child to stop.
        child: ChildId,
    },
    /// Restarts a child in place.
    Restart {
        /// The member that receives the request.
        via: MemberName,
        /// The child to restart.
        child: ChildId,
    },
    /// Stops placing new children on a member.
    Cordon {
        /// The member that receives the request.
        via: MemberName,
        /// The member to cordon.
        member: MemberName,
    },
    /// Allows new children on a member again.
    Uncordon {
        /// The member that receives the request.
        via: MemberName,
        /// The member to uncordon.
        member: MemberName,
    },
    /// Stops counting a failed member towards quorums.
    ForgetMember {
        /// The member that receives the request.
        via: MemberName,
        /// The member to forget.
        member: MemberName,
    },
    /// Makes every instance of a child fail.
    Fail(ChildId),
    /// Suspends a member's process, including its children and backend client. Its clock keeps
    /// running, so timers fire late.
    Pause {
        /// The member to pause.
        member: MemberName,
        /// The length of the pause.
        lasts: Duration,
    },
    /// Delays everything that a member handles, until the next `Slow` operation.
    Slow {
        /// The member to slow down.
        member: MemberName,
        /// The added delay; zero ends the fault.
        by: Duration,
    },
    /// Starts a second process with an existing member name, on a separate host.
    Twin {
        /// The name of the new host, which must not be a member name.
        host: MemberName,
        /// The member name that the process uses.
        name: MemberName,
        /// Whether the process stays as a member. If false, it exits as soon as it has joined.
        stays: bool,
    },
    /// Moves a member's monotonic clock forward.
    Jump {
        /// The member whose clock jumps.
        member: MemberName,
        /// The size of the jump.
        by: Duration,
    },
    /// Adjusts the wall clocks of several members by the same amount.
    Step {
        /// The members whose clocks change.
        members: BTreeSet<MemberName>,
        /// The adjustment in milliseconds; a negative value sets the clocks back.
        millis: i64,
    },
    /// Drops all traffic from `from` to `to` until it is healed (gossip only).
    CutLinks {
        /// The senders.
        from: BTreeSet<MemberName>,
        /// The receivers.
        to: BTreeSet<MemberName>,
    },
    /// Resets connections from `from` to `to` and refuses new ones until healed, like a firewall
    /// (gossip only).
    Refuse {
        /// The senders.
        from: BTreeSet<MemberName>,
        /// The receivers.
        to: BTreeSet<MemberName>,
        /// If true, only streams are refused and datagrams still pass.
        streams: bool,
    },
    /// Makes existing connections half-open, like a firewall that loses its state. Their data is
    /// dropped silently, while datagrams and new connections work (gossip only).
    Forget {
        /// The members at one end of the connections.
        from: BTreeSet<MemberName>,
        /// The members at the other end of the connections.
        to: BTreeSet<MemberName>,
    },
    /// Ends `CutLinks` and `Refuse` faults from `from` to `to`.
    HealLinks {
        /// The senders.
        from: BTreeSet<MemberName>,
        /// The receivers.
        to: BTreeSet<MemberName>,
    },
    /// Delays all traffic from `from` to `to` until it is healed or changed (gossip only).
    Clog {
        /// The senders.
        from: BTreeSet<MemberName>,
        /// The receivers.
        to: BTreeSet<MemberName>,
        /// The added delay; zero ends the fault.
        by: Duration,
    },
    /// Injects a fault into the store (store backend only).
    Store(StoreOp),
    /// Sends one request after another to every instance of a child, until the plan ends.
    Serve {
        /// The child that handles the requests.
        child: ChildId,
        /// The mean time that a request takes.
        each: Duration,
    },
    /// Makes the instances of a child go idle and random members call it, in random order, until the plan ends.
    Idle {
        /// The child that goes idle.
        child: ChildId,
        /// The mean time between two such events.
        every: Duration,
    },
    /// Stops a child, and keeps its spec and state.
    PauseChild {
        /// The member that receives the request.
        via: MemberName,
        /// The child to pause.
        child: ChildId,
    },
    /// Starts a paused or idle child.
    ResumeChild {
        /// The member that receives the request.
        via: MemberName,
        /// The child to resume.
        child: ChildId,
    },
    /// Makes the plan's declared set equal to a list, as `apply_set` does.
    Apply {
        /// The member that applies the list.
        via: MemberName,
        /// The revision of the list. The operation is ignored if another list has used it.
        revision: u32,
        /// The listed children.
        children: Vec<ChildId>,
        /// The behaviour of the children.
        plan: ChildPlan,
    },
    /// Makes the instances of a child set, replace and cancel its alarm, until the plan ends.
    Alarm {
        /// The child that uses alarms.
        child: ChildId,
        /// The mean time between two changes, which is also the mean delay of an alarm.
        every: Duration,
    },
    /// Saves a snapshot, which replaces the previous one.
    SaveSnapshot {
        /// The member that reads the records.
        via: MemberName,
    },
    /// Restores the latest snapshot into the running cluster.
    RestoreSnapshot {
        /// The member that writes the records.
        via: MemberName,
        /// Whether children that were stopped after the save are restored too.
        revive: bool,
    },
    /// Replaces the data directory of a member that is down (gossip with `disks` only).
    ReplaceDisk {
        /// The member that loses data.
        member: MemberName,
        /// Whether the directory is empty. Otherwise it is a backup with the first half of the changes.
        is_empty: bool,
    },
    /// Makes each later run of a child crash its member, until the plan ends. The member restarts after one to two seconds.
    Fatal {
        /// The child that ends its process.
        child: ChildId,
        /// The time from readiness to the crash. It varies by a fifth in each direction.
        after: Duration,
    },
    /// Replaces the state of a child with a new one, as `set_state` does.
    SetState {
        /// The member that writes the records.
        via: MemberName,
        /// The child whose state is replaced.
        child: ChildId,
    },
    /// Copies a data directory, including its disk id (gossip with `disks` only).
    CloneDisk {
        /// The member that has the original.
        from: MemberName,
        /// The member that gets the copy. It must be down.
        to: MemberName,
    },
    /// Makes an [unfit](Self::Unfit) member able to start a child again.
    Repair {
        /// The affected member.
        member: MemberName,
        /// The child that the member could not run.
        child: ChildId,
    },
    /// Crashes or pauses the member on which an event occurs next.
    After(TriggeredFault),
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boot(member) => write!(f, "boot {member}"),
            Self::Crash { member, silent: false } => write!(f, "crash {member} noticed"),
            Self::Crash { member, silent: true } => write!(f, "crash {member} silent"),
            Self::Drain { member, deadline } => write!(f, "drain {member} {}", millis(*deadline)),
            Self::Shutdown(member) => write!(f, "shutdown {member}"),
            Self::Evict(member) => write!(f, "evict {member}"),
            Self::Cut(groups) => write!(f, "cut {}", join_groups(groups)),
            Self::Heal => f.write_str("heal"),
            Self::Delay(delay) => write!(f, "delay {}", millis(*delay)),
            Self::Start { via, children, plan } => {
                write!(f, "start {via} {} {plan}", join(children))
            }
            Self::Replace { via, child, plan } => write!(f, "replace {via} {child} {plan}"),
            Self::Update { via, child, plan } => write!(f, "update {via} {child} {plan}"),
            Self::Checkpoint { child, every } => write!(f, "checkpoint {child} {}", millis(*every)),
            Self::Busy { child, every } => write!(f, "busy {child} {}", millis(*every)),
            Self::Serve { child, each } => write!(f, "serve {child} {}", millis(*each)),
            Self::Idle { child, every } => write!(f, "idle {child} {}", millis(*every)),
            Self::Alarm { child, every } => write!(f, "alarm {child} {}", millis(*every)),
            Self::Fatal { child, after } => write!(f, "fatal {child} {}", millis(*after)),
            Self::PauseChild { via, child } => write!(f, "pause-child {via} {child}"),
            Self::ResumeChild { via, child } => write!(f, "resume-child {via} {child}"),
            Self::Apply { via, revision, children, plan } => {
                write!(f, "apply {via} {revision} {} {plan}", join(children))
            }
            Self::Unfit { member, child, defect } => write!(f, "unfit {member} {child} {defect}"),
            Self::Repair { member, child } => write!(f, "repair {member} {child}"),
            Self::Terminate { via, child } => write!(f, "terminate {via} {child}"),
            Self::Restart { via, child } => write!(f, "restart {via} {child}"),
            Self::Cordon { via, member } => write!(f, "cordon {via} {member}"),
            Self::ForgetMember { via, member } => write!(f, "forget-member {via} {member}"),
            Self::Uncordon { via, member } => write!(f, "uncordon {via} {member}"),
            Self::Fail(child) => write!(f, "fail {child}"),
            Self::Pause { member, lasts } => write!(f, "pause {member} {}", millis(*lasts)),
            Self::Slow { member, by } => write!(f, "slow {member} {}", millis(*by)),
            Self::Twin { host, name, stays: false } => write!(f, "twin {host} {name}"),
            Self::Twin { host, name, stays: true } => write!(f, "twin {host} {name} stays"),
            Self::Jump { member, by } => write!(f, "jump {member} {}", millis(*by)),
            Self::Step { members, millis } => write!(f, "step {} {millis:+}ms", join(members)),
            Self::CutLinks { from, to } => write!(f, "cut-link {}>{}", join(from), join(to)),
            Self::HealLinks { from, to } => write!(f, "heal-link {}>{}", join(from), join(to)),
            Self::Refuse { from, to, streams } => {
                write!(f, "refuse {}>{}{}", join(from), join(to), flag(*streams, " streams"))
            }
            Self::Forget { from, to } => write!(f, "forget {}>{}", join(from), join(to)),
            Self::Clog { from, to, by } => {
                write!(f, "clog {}>{} {}", join(from), join(to), millis(*by))
            }
            Self::SetState { via, child } => write!(f, "set-state {via} {child}"),
            Self::SaveSnapshot { via } => write!(f, "save-snapshot {via}"),
            Self::RestoreSnapshot { via, revive } => {
                write!(f, "restore-snapshot {via}{}", flag(*revive, " revive"))
            }
            Self::ReplaceDisk { member, is_empty: true } => write!(f, "empty-disk {member}"),
            Self::ReplaceDisk { member, is_empty: false } => write!(f, "old-disk {member}"),
            Self::CloneDisk { from, to } => write!(f, "clone-disk {from} {to}"),
            Self::Store(op) => write!(f, "store {op}"),
            Self::After(fault) => write!(f, "after {fault}"),
        }
    }
}

/// Returns the text of an optional last word.
const fn flag(is_set: bool, text: &str) -> &str {
    if is_set { text } else { "" }
}

fn join_groups(groups: &[BTreeSet<MemberName>]) -> String {
    groups.iter().map(join).collect::<Vec<_>>().join("|")
}

impl FromStr for Op {
    type Err = PlanError;

    fn from_str(text: &str) -> Result<Self, PlanError> {
        let mut words = Words { line: text, rest: text };
        let op = match words.next()? {
            "boot" => Self::Boot(words.id()?),
            "crash" => Self::Crash { member: words.id()?, silent: words.silent()? },
            "drain" => Self::Drain { member: words.id()?, deadline: words.millis()? },
            "shutdown" => Self::Shutdown(words.id()?),
            "evict" => Self::Evict(words.id()?),
            "cut" => Self::Cut(words.groups()?),
            "heal" => Self::Heal,
            "delay" => Self::Delay(words.millis()?),
            "start" => {
                Self::Start { via: words.id()?, children: words.ids()?, plan: words.plan()? }
            }
            "replace" => {
                Self::Replace { via: words.id()?, child: words.id()?, plan: words.plan()? }
            }
            "update" => Self::Update { via: words.id()?, child: words.id()?, plan: words.plan()? },
            "checkpoint" => Self::Checkpoint { child: words.id()?, every: words.millis()? },
            "busy" => Self::Busy { child: words.id()?, every: words.millis()? },
            "serve" => Self::Serve { child: words.id()?, each: words.millis()? },
            "idle" => Self::Idle { child: words.id()?, every: words.millis()? },
            "alarm" => Self::Alarm { child: words.id()?, every: words.millis()? },
            "fatal" => Self::Fatal { child: words.id()?, after: words.millis()? },
            "pause-child" => Self::PauseChild { via: words.id()?, child: words.id()? },
            "resume-child" => Self::ResumeChild { via: words.id()?, child: words.id()? },
            "apply" => {
                let via = words.id()?;
                let revision = words.id()?;
                Self::Apply { via, revision, children: words.ids()?, plan: words.plan()? }
            }
            "unfit" => Self::Unfit { member: words.id()?, child: words.id()?, defect: words.id()? },
            "repair" => Self::Repair { member: words.id()?, child: words.id()? },
            "terminate" => Self::Terminate { via: words.id()?, child: words.id()? },
            "restart" => Self::Restart { via: words.id()?, child: words.id()? },
            "cordon" => Self::Cordon { via: words.id()?, member: words.id()? },
            "forget-member" => Self::ForgetMember { via: words.id()?, member: words.id()? },
            "uncordon" => Self::Uncordon { via: words.id()?, member: words.id()? },
            "fail" => Self::Fail(words.id()?),
            "pause" => Self::Pause { member: words.id()?, lasts: words.millis()? },
            "slow" => Self::Slow { member: words.id()?, by: words.millis()? },
            "twin" => {
                Self::Twin { host: words.id()?, name: words.id()?, stays: words.ends_with("stays") }
            }
            "jump" => Self::Jump { member: words.id()?, by: words.millis()? },
            "step" => Self::Step { members: words.ids()?, millis: words.signed_millis()? },
            "set-state" => Self::SetState { via: words.id()?, child: words.id()? },
            "save-snapshot" => Self::SaveSnapshot { via: words.id()? },
            "restore-snapshot" => {
                Self::RestoreSnapshot { via: words.id()?, revive: words.ends_with("revive") }
            }
            "empty-disk" => Self::ReplaceDisk { member: words.id()?, is_empty: true },
            "old-disk" => Self::ReplaceDisk { member: words.id()?, is_empty: false },
            "clone-disk" => Self::CloneDisk { from: words.id()?, to: words.id()? },
            "store" => Self::Store(StoreOp::read(&mut words)?),
            "after" => Self::After(TriggeredFault::read(&mut words)?),
            other => Self::on_links(other, &mut words)?,
        };
        if words.rest.trim().is_empty() { Ok(op) } else { Err(PlanError::word(words.rest)) }
    }
}

impl Op {
    /// Returns the children to which this operation gives a spec, and their behaviour.
    pub fn specs(&self) -> Option<(&[ChildId], &ChildPlan)> {
        match self {
            Self::Start { children, plan, .. } | Self::Apply { children, plan, .. } => {
                Some((children, plan))
            }
            Self::Replace { child, plan, .. } | Self::Update { child, plan, .. } => {
                Some((std::slice::from_ref(child), plan))
            }
            _ => None,
        }
    }

    /// Parses an operation on the links between two groups of members.
    fn on_links(word: &str, words: &mut Words<'_>) -> Result<Self, PlanError> {
        if !["cut-link", "heal-link", "refuse", "forget", "clog"].contains(&word) {
            return Err(PlanError::word(word));
        }
        let (from, to) = words.links()?;
        Ok(match word {
            "cut-link" => Self::CutLinks { from, to },
            "heal-link" => Self::HealLinks { from, to },
            "refuse" => Self::Refuse { from, to, streams: words.ends_with("streams") },
            "forget" => Self::Forget { from, to },
            _ => Self::Clog { from, to, by: words.millis()? },
        })
    }
}

/// A cursor over the words of one plan line.
pub(super) struct Words<'a> {
    line: &'a str,
    rest: &'a str,
}

impl<'a> Words<'a> {
    pub(super) fn next(&mut self) -> Result<&'a str, PlanError> {
        let text = self.rest.trim_start();
        let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        self.rest = rest;
        if word.is_empty() { Err(PlanError::word(self.line)) } else { Ok(word) }
    }

    pub(super) fn id<T: FromStr>(&mut self) -> Result<T, PlanError> {
        parse_word(self.next()?)
    }

    fn ids<C: FromIterator<T>, T: FromStr>(&mut self) -> Result<C, PlanError> {
        parse_ids(self.next()?)
    }

    fn groups(&mut self) -> Result<Vec<BTreeSet<MemberName>>, PlanError> {
        self.next()?.split('|').map(parse_ids).collect()
    }

    fn links(&mut self) -> Result<(BTreeSet<MemberName>, BTreeSet<MemberName>), PlanError> {
        let word = self.next()?;
        let (from, to) = word.split_once('>').ok_or_else(|| PlanError::word(word))?;
        Ok((parse_ids(from)?, parse_ids(to)?))
    }

    /// Consumes `word` and returns true if it is the only word left.
    fn ends_with(&mut self, word: &str) -> bool {
        let ends = self.rest.trim() == word;
        if ends {
            self.rest = "";
        }
        ends
    }

    pub(super) fn millis(&mut self) -> Result<Duration, PlanError> {
        parse_millis(self.next()?)
    }

    fn signed_millis(&mut self) -> Result<i64, PlanError> {
        let word = self.next()?;
        let number = word.strip_suffix("ms").ok_or_else(|| PlanError::word(word))?;
        parse_word(number)
    }

    fn silent(&mut self) -> Result<bool, PlanError> {
        match self.next()? {
            "silent" => Ok(true),
            "noticed" => Ok(false),
            other => Err(PlanError::word(other)),
        }
    }

    fn plan(&mut self) -> Result<ChildPlan, PlanError> {
        std::mem::take(&mut self.rest).parse()
    }
}

fn parse_ids<C: FromIterator<T>, T: FromStr>(word: &str) -> Result<C, PlanError> {
    word.split(',').map(parse_word).collect()
}

fn join<'a, T: fmt::Display + 'a>(ids: impl IntoIterator<Item = &'a T>) -> String {
    let ids: Vec<String> = ids.into_iter().map(ToString::to_string).collect();
    ids.join(",")
}
