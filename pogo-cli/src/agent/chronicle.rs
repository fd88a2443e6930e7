//! What the log tells of the cluster: members that fail and come back, runs that fail, children that
//! are quarantined. One line is one fact; many of a sort at once are summed up. A calm cluster says
//! nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use pogo::{
    ChildId, ChildInfo, DownReason, Event, EventItem, Events, ExitReason, MemberName, MemberStatus,
    MemberView, RunId, Status, StopReason,
};
use tokio::time::{Instant, sleep_until};

use super::{log::TARGET, troubles::Troubles};

/// Facts of one sort that are told one by one within [`SPELL`].
const EACH: usize = 10;
/// How long further facts of a sort are counted before their sum is told.
const SPELL: Duration = Duration::from_secs(1);
/// Members that failed and may come back; with names that are made up most never do.
const LOST: usize = 1000;
/// A quarantined child that runs for so long has recovered.
const RECOVERED: Duration = Duration::from_secs(60);
/// Characters of a reason that are told.
const REASON: usize = 500;

/// Tells the log what happens, until the supervisor has stopped.
pub(super) async fn follow(events: Events) {
    let mut events = events.through(Troubles::default());
    let mut chronicle = Chronicle::default();
    loop {
        let due = chronicle.failures.due().into_iter().chain(chronicle.quarantines.due()).min();
        let item = tokio::select! {
            item = events.next() => item,
            () = until(due) => {
                chronicle.sum_up(false);
                continue;
            }
        };
        let Some(item) = item else { break };
        chronicle.note(&item);
    }
    chronicle.sum_up(true);
}

async fn until(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due).await,
        None => pending().await,
    }
}

#[derive(Debug)]
struct Chronicle {
    me: Option<MemberName>,
    /// The others that are here.
    here: BTreeSet<MemberName>,
    /// Those that failed and are not back.
    lost: BTreeSet<MemberName>,
    /// Runs that were told to stop, and whether a restart is why.
    stopping: BTreeMap<RunId, bool>,
    /// A child whose run was restarted just now: it may have been too slow to become ready.
    restarted: Option<ChildId>,
    /// Children of this member, with the begin of their run.
    quarantined: BTreeMap<ChildId, Option<Instant>>,
    failures: Flood,
    quarantines: Flood,
}

impl Default for Chronicle {
    fn default() -> Self {
        Self {
            me: None,
            here: BTreeSet::new(),
            lost: BTreeSet::new(),
            stopping: BTreeMap::new(),
            restarted: None,
            quarantined: BTreeMap::new(),
            failures: Flood::new("a run failed", "more runs failed"),
            quarantines: Flood::new(
                "a child fails again and again: it is tried slowly from now on",
                "more children fail again and again: they are tried slowly from now on",
            ),
        }
    }
}

impl Chronicle {
    fn note(&mut self, item: &EventItem) {
        if let EventItem::Event(event) = item {
            self.on_event(event);
        } else if let EventItem::Snapshot(snapshot) = item {
            let names = snapshot.members.iter().map(|member| &member.id.name);
            let names: BTreeSet<_> = names.collect();
            let missed = self.here.iter().filter(|name| !names.contains(name));
            for name in missed.cloned().collect::<Vec<_>>() {
                self.on_member_gone(&name, "it is gone");
            }
            snapshot.members.iter().for_each(|member| self.on_member(member));
            // Of no others would the sieve pass the end.
            self.quarantined.retain(|id, _| {
                let place = snapshot.children.binary_search_by(|child| child.id.cmp(id));
                let child = place.ok().and_then(|place| snapshot.children.get(place));
                child.is_some_and(|child| matches!(child.status, Status::Quarantined { .. }))
            });
            snapshot.children.iter().for_each(|child| self.on_child(child));
        }
    }

    fn on_event(&mut self, event: &Event) {
        if let Event::Member(member) = event {
            self.on_member(member);
        } else if let Event::MemberGone { member, reason } = event {
            self.here.remove(&member.name);
            if *reason == DownReason::Replaced {
                let member = &member.name;
                tracing::warn!(target: TARGET, %member, "a member was started anew after a failure");
            } else if *reason != DownReason::Left {
                self.on_member_gone(&member.name, "it is dead or out of reach");
            }
        } else if let Event::Child(child) = event {
            self.on_child(child);
        } else if let Event::ChildGone { id } = event {
            self.quarantined.remove(id);
        } else if let Event::RunStarted { id, .. } = event {
            if let Some(begin) = self.quarantined.get_mut(id) {
                *begin = Some(Instant::now());
            }
        } else if let Event::RunStopping { run, reason, .. } = event {
            self.stopping.insert(*run, *reason == StopReason::Restarted);
        } else if let Event::RunExited { id, run, reason, .. } = event {
            self.on_exit(id, *run, reason);
        }
    }

    fn on_member(&mut self, member: &MemberView) {
        let name = &member.id.name;
        if member.is_me {
            self.me = Some(name.clone());
            return;
        }
        self.here.insert(name.clone());
        if member.status == MemberStatus::Active && self.lost.remove(name) {
            tracing::info!(target: TARGET, member = %name, "a member is back");
        }
    }

    fn on_member_gone(&mut self, name: &MemberName, reason: &str) {
        self.here.remove(name);
        if self.lost.len() >= LOST {
            self.lost.pop_first();
        }
        if self.lost.insert(name.clone()) {
            tracing::warn!(target: TARGET, member = %name, reason, "a member failed");
        }
    }

    fn on_exit(&mut self, id: &ChildId, run: RunId, reason: &ExitReason) {
        let asked = self.stopping.remove(&run);
        let begin = self.quarantined.get(id).copied().flatten();
        if begin.is_some_and(|begin| begin.elapsed() > RECOVERED) {
            self.quarantined.remove(id);
        }
        self.restarted = (asked == Some(true)).then(|| id.clone());
        // One that was told to stop is aborted when its time is over.
        let is_well =
            *reason == ExitReason::Normal || (*reason == ExitReason::Aborted && asked.is_some());
        if !is_well {
            self.restarted = None;
            self.failures.tell(id, &reason.to_string());
        }
    }

    fn on_child(&mut self, child: &ChildInfo) {
        let id = &child.id;
        if child.member != self.me {
            self.quarantined.remove(id);
            return;
        }
        let (Status::Backoff { last } | Status::Quarantined { last }) = &child.status else {
            return;
        };
        if self.restarted.as_ref() == Some(id) {
            self.restarted = None;
            self.failures.tell(id, last);
        }
        let is_quarantined = matches!(child.status, Status::Quarantined { .. });
        if is_quarantined && !self.quarantined.contains_key(id) {
            self.quarantined.insert(id.clone(), None);
            self.quarantines.tell(id, last);
        }
    }

    fn sum_up(&mut self, at_once: bool) {
        for flood in [&mut self.failures, &mut self.quarantines] {
            if at_once || flood.due().is_some_and(|due| due <= Instant::now()) {
                flood.sum_up();
            }
        }
    }
}

/// Facts of one sort: the first ones by themselves, the rest of a spell in one line.
#[derive(Debug)]
struct Flood {
    one: &'static str,
    more: &'static str,
    began: Option<Instant>,
    told: usize,
    untold: usize,
    last: String,
}

impl Flood {
    const fn new(one: &'static str, more: &'static str) -> Self {
        Self { one, more, began: None, told: 0, untold: 0, last: String::new() }
    }

    fn tell(&mut self, child: &ChildId, reason: &str) {
        if self.began.is_none_or(|began| began.elapsed() >= SPELL) {
            self.sum_up();
            self.began = Some(Instant::now());
        }
        let reason: String = reason.chars().take(REASON).collect();
        if self.told < EACH {
            self.told += 1;
            tracing::warn!(target: TARGET, %child, reason, "{}", self.one);
        } else {
            self.untold += 1;
            self.last = reason;
        }
    }

    /// When the rest is to be told, where there is one.
    fn due(&self) -> Option<Instant> {
        self.began.filter(|_| self.untold > 0).map(|began| began + SPELL)
    }

    fn sum_up(&mut self) {
        if self.untold > 0 {
            tracing::warn!(target: TARGET, children = self.untold, reason = self.last, "{}", self.more);
        }
        *self = Self::new(self.one, self.more);
    }
}
