//! Logs the members that join, leave or fail.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use pogo_core::{
    id::MemberName,
    invisible::Escaped,
    membership::{DownReason, Health, MemberStatus, Role},
    node::{Event, Inspect, MemberView},
    time::Timestamp,
};

use super::{LOG, own_name};

/// Maximum number of failed members to remember. Members with generated names rarely rejoin.
const MAX_FAILED: usize = 1_000;

/// The members as the log has described them. A method that logs a change returns it in a few words, such as `b failed`.
#[derive(Debug, Default)]
pub(super) struct Members {
    progress: Progress,
    /// The live members, including this one.
    live: BTreeMap<MemberName, (MemberStatus, Role)>,
    /// The members that have failed and not rejoined.
    failed: BTreeSet<MemberName>,
    /// Whether this member is on probation or forgotten.
    is_excluded: bool,
    /// When the latest outage of the backend began, unless this member's session has outlasted it.
    outage_began: Option<Timestamp>,
    /// Whether the log has this member's join. A client logs neither its join nor its leave, because it may be a step in the
    /// start of a member.
    pub(super) is_join_logged: bool,
}

/// What the log has said about this member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    Joining,
    Joined,
    Rejoining,
}

impl Members {
    pub(super) fn is_leaving(&self, name: &MemberName) -> bool {
        self.live.get(name).is_none_or(|(status, _)| *status == MemberStatus::Draining)
    }

    pub(super) const fn on_rejoined(&mut self) {
        if matches!(self.progress, Progress::Joined) {
            self.progress = Progress::Rejoining;
        }
    }

    pub(super) fn note_readiness(&mut self, now: Timestamp, node: Inspect<'_>) -> Option<String> {
        if self.progress == Progress::Joined || !node.is_ready() {
            return None;
        }

        let member = own_name(node);
        let views = node.members();
        let members = views.iter().filter(|view| view.role != Role::Client).count();

        if mem::replace(&mut self.progress, Progress::Joined) == Progress::Rejoining {
            let outage = self.outage_began.take().map(|began| now.since(began));
            let outage_ms = outage.map(|outage| outage.as_millis());
            tracing::info!(target: LOG, %member, members, outage_ms, "this member rejoined the cluster");
            return Some("this member rejoined".to_owned());
        }

        let me = views.iter().find(|view| view.is_me);
        if me.is_some_and(|me| me.role == Role::Client) {
            return None;
        }

        self.is_join_logged = true;
        let version = me.and_then(version_of);
        tracing::info!(target: LOG, %member, members, version, "this member joined the cluster");
        Some("this member joined".to_owned())
    }

    pub(super) fn note(&mut self, now: Timestamp, event: &Event) -> Option<String> {
        if let Event::Member(view) = event {
            return self.on_member(view);
        }
        if let Event::MemberGone { member, reason } = event {
            return self.on_member_gone(&member.name, *reason);
        }

        if let Event::Health { health } = event {
            if *health != Health::Healthy {
                self.outage_began.get_or_insert(now);
            } else if self.progress == Progress::Joined {
                self.outage_began = None;
            }
        }
        None
    }

    fn on_member(&mut self, view: &MemberView) -> Option<String> {
        if view.is_me {
            self.warn_if_excluded(view);
        }

        // A member that reconnects is joining for a moment, which is no change for the reader.
        let name = &view.id.name;
        if view.status == MemberStatus::Joining {
            self.live.entry(name.clone()).or_insert((view.status, view.role));
            return None;
        }

        // The line about this member's join counts the members that it finds. Clients come and go with each command.
        let before = self.live.insert(name.clone(), (view.status, view.role));
        let is_change = before.is_none_or(|(status, _)| status != view.status);
        if !is_change || self.progress == Progress::Joining || view.role == Role::Client {
            return None;
        }

        let member = Escaped(name);
        match (view.status == MemberStatus::Draining, view.is_me) {
            (true, true) => {
                tracing::info!(target: LOG, %member, "this member is leaving, and hands its work over");
                Some("this member began to leave".to_owned())
            }
            (true, false) => {
                tracing::info!(target: LOG, %member, "a member is leaving");
                Some(format!("{name} began to leave"))
            }
            (false, true) => None,
            (false, false) => {
                let has_failed = self.failed.remove(name);
                let message = if has_failed { "a member is back" } else { "a member joined" };
                tracing::info!(target: LOG, %member, version = version_of(view), "{message}");
                Some(format!("{name} joined"))
            }
        }
    }

    fn on_member_gone(&mut self, name: &MemberName, reason: DownReason) -> Option<String> {
        let (status, role) = self.live.remove(name)?;
        let member = Escaped(name);

        match reason {
            DownReason::Left if role == Role::Client => None,
            DownReason::Left => {
                tracing::info!(target: LOG, %member, "a member left");
                // The work of a drain belongs to its beginning.
                (status != MemberStatus::Draining).then(|| format!("{name} left"))
            }
            DownReason::Replaced => {
                tracing::warn!(target: LOG, %member, "a member restarted after a failure");
                Some(format!("{name} failed"))
            }
            DownReason::Failed => {
                if self.failed.len() >= MAX_FAILED {
                    self.failed.pop_first();
                }
                if self.failed.insert(name.clone()) {
                    tracing::warn!(target: LOG, %member, reason = "crashed or unreachable", "a member failed");
                }
                Some(format!("{name} failed"))
            }
            _ => None,
        }
    }

    /// Warns once if this member receives no children although no operator has cordoned it.
    fn warn_if_excluded(&mut self, me: &MemberView) {
        if mem::replace(&mut self.is_excluded, me.forgotten || me.probation) {
            return;
        }

        if me.forgotten {
            tracing::warn!(target: LOG, "this member was forgotten; `pogo uncordon` readmits it");
        } else if me.probation {
            tracing::warn!(target: LOG, "this member crashed or stalled repeatedly; it receives no children until its probation ends");
        }
    }
}

/// Returns the application's version, if it has set one.
fn version_of(view: &MemberView) -> Option<&str> {
    Some(view.version.as_str()).filter(|version| !version.is_empty())
}
