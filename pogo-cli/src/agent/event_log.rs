//! Logs member failures and rejoins. The supervisor itself logs the failures of children.

use std::collections::BTreeSet;

use pogo::{DownReason, Event, EventItem, Events, MemberName, MemberStatus, MemberView};
use pogo_core::runtime::EventFilter;

use super::log::TARGET;

/// Maximum number of failed members to remember. Members with generated names rarely rejoin.
const MAX_LOST: usize = 1000;

/// Logs notable events until the supervisor stops.
pub(super) async fn follow(events: Events) {
    let mut events = events.through(MemberEvents);
    let mut logger = EventLogger::default();
    while let Some(item) = events.next().await {
        logger.note(&item);
    }
}

/// An event filter that keeps the events of children from waking the logger.
#[derive(Debug)]
struct MemberEvents;

impl EventFilter for MemberEvents {
    fn passes(&mut self, event: &Event) -> bool {
        matches!(event, Event::Member(_) | Event::MemberGone { .. })
    }
}

#[derive(Debug, Default)]
struct EventLogger {
    /// Whether this member is on probation or forgotten.
    is_excluded: bool,
    /// The other live members.
    live: BTreeSet<MemberName>,
    /// Members that failed and have not rejoined.
    lost: BTreeSet<MemberName>,
}

impl EventLogger {
    fn note(&mut self, item: &EventItem) {
        if let EventItem::Event(event) = item {
            self.on_event(event);
        } else if let EventItem::Snapshot(snapshot) = item {
            let names = snapshot.members.iter().map(|member| &member.id.name);
            let names: BTreeSet<_> = names.collect();
            let missed = self.live.iter().filter(|name| !names.contains(name));
            for name in missed.cloned().collect::<Vec<_>>() {
                self.on_member_gone(&name, "no longer in the member list");
            }
            snapshot.members.iter().for_each(|member| self.on_member(member));
        }
    }

    fn on_event(&mut self, event: &Event) {
        if let Event::Member(member) = event {
            self.on_member(member);
        } else if let Event::MemberGone { member, reason } = event {
            self.live.remove(&member.name);
            if *reason == DownReason::Replaced {
                let member = &member.name;
                tracing::warn!(target: TARGET, %member, "a member restarted after a failure");
            } else if *reason != DownReason::Left {
                self.on_member_gone(&member.name, "crashed or unreachable");
            }
        }
    }

    /// Warns once if this member receives no children although no operator has cordoned it.
    fn warn_if_excluded(&mut self, me: &MemberView) {
        if std::mem::replace(&mut self.is_excluded, me.forgotten || me.probation) {
            return;
        }
        if me.forgotten {
            tracing::warn!(target: TARGET, "this member was forgotten; `pogo uncordon` readmits it");
        } else if me.probation {
            tracing::warn!(target: TARGET, "this member crashed or stalled repeatedly; it receives no children until its probation ends");
        }
    }

    fn on_member(&mut self, member: &MemberView) {
        if member.is_me {
            return self.warn_if_excluded(member);
        }
        let name = &member.id.name;
        self.live.insert(name.clone());
        if member.status == MemberStatus::Active && self.lost.remove(name) {
            tracing::info!(target: TARGET, member = %name, "a member is back");
        }
    }

    fn on_member_gone(&mut self, name: &MemberName, reason: &str) {
        self.live.remove(name);
        if self.lost.len() >= MAX_LOST {
            self.lost.pop_first();
        }
        if self.lost.insert(name.clone()) {
            tracing::warn!(target: TARGET, member = %name, reason, "a member failed");
        }
    }
}
