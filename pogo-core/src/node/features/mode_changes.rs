//! Finds the entities and singletons whose mode is outdated, and decides when they may change it (R39).
//!
//! The rules are in `design/algorithm/entities.md`.
//!
//! `pogo_runtime::operations::mode_changes` performs the change.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    id::{ChildId, Kind},
    membership::{MemberStatus, Role},
    node::{
        Inspect, Node, Signal,
        child::Child,
        table::modes::{follows_kind, follows_quorum},
    },
    spec::{ChildSpec, Exclusivity},
};

/// The number of a signal which says that the mode depends on each entity's name, so that the kind has none.
pub const VARIES: u64 = 0;

/// Begins the id in a signal about a change of mode. The kind follows it.
const SIGNAL_PREFIX: &str = "@mode/";

/// Returns the signal with which a member says that it is changing `number` entities of `kind`, or [`VARIES`].
pub fn signal(kind: &Kind, number: u64) -> Option<Signal> {
    Some(Signal { child: ChildId::new(format!("{SIGNAL_PREFIX}{kind}")).ok()?, number })
}

/// Returns the kind that a [`signal`] names, or `None` for any other signal.
fn signalled_kind(signal: &Signal) -> Option<Kind> {
    signal.child.as_str().strip_prefix(SIGNAL_PREFIX)?.parse().ok()
}

/// The entities or singletons of one kind that do not have the mode of that kind yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ModeChange {
    /// The kind.
    pub kind: Kind,
    /// The mode that the members' code or URLs name.
    pub mode: Exclusivity,
    /// The number of entities that still have another mode.
    pub remaining: usize,
    /// Whether all members that run the kind name this mode. If not, a rolling update is incomplete.
    pub is_agreed: bool,
    /// Why no entity can change its mode now, if there is a reason.
    pub waits_for: Option<String>,
    /// Which children of the kind change their mode.
    #[serde(skip)]
    #[doc(hidden)]
    pub subject: Subject,
}

/// Which children of a kind change their mode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Subject {
    /// Those that calls have created, and those whose specs name no mode. The members publish their mode.
    #[default]
    Entities,
    /// The singletons. They follow the quorum in the voters' URLs.
    Singletons,
}

impl std::fmt::Display for ModeChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { kind, remaining, .. } = self;
        write!(f, "children of the kind {kind:?} that still have their old mode: {remaining}")?;
        self.waits_for.as_ref().map_or(Ok(()), |reason| write!(f, "; {reason}"))
    }
}

impl Inspect<'_> {
    /// Returns whether this member names a quorum or the mode of a kind, or `None` before its first join.
    pub fn names_modes(self) -> Option<bool> {
        let record = self.node().members.get(self.node().boot)?.record.as_ref()?;
        Some(!record.modes.is_empty() || record.quorum.is_some())
    }

    /// Returns the changes of mode that are not complete.
    pub fn mode_changes(self) -> Vec<ModeChange> {
        let mut changes = BTreeMap::new();
        let signals = self.signals();
        let records = self.node().members.iter().filter_map(|it| it.record.as_deref());
        let mut wanted: Vec<_> = records
            .flat_map(|it| &it.modes)
            .map(|(kind, mode)| (kind, Subject::Entities, *mode))
            .collect();

        let voters = self.node().members.voters();
        let sizes: BTreeSet<_> = voters.filter_map(|voter| voter.record.as_ref()?.quorum).collect();
        // A change is also incomplete while a member signals it, although all specs may have the new mode.
        let signalled: Vec<Kind> = signals
            .iter()
            .filter_map(signalled_kind)
            .filter(|kind| !self.node().children.modes.singletons(kind).is_empty())
            .collect();
        for mode in sizes.into_iter().map(|size| Exclusivity::Quorum { size }) {
            let kinds = self.node().children.modes.singletons_outside(mode).chain(&signalled);
            wanted.extend(kinds.map(|kind| (kind, Subject::Singletons, mode)));
        }

        for (kind, subject, mode) in wanted {
            if !changes.contains_key(kind) {
                changes.extend(
                    change_of(self.node(), kind, subject, mode, &signals).map(|it| (kind, it)),
                );
            }
        }
        changes.into_values().collect()
    }

    /// Returns the entities of this member that `change` concerns.
    pub fn entities_to_change(self, change: &ModeChange) -> Vec<ChildId> {
        self.node()
            .children
            .ids_where(|_, child| outdated_spec(self.node(), child, change).is_some())
    }

    /// Returns the specs of those `ids` that this member can still change. The flag is set if a call has created the child.
    pub fn specs_to_change(
        self,
        change: &ModeChange,
        ids: &[ChildId],
    ) -> Vec<(Arc<ChildSpec>, bool)> {
        let node = self.node();
        let current = change_of(node, &change.kind, change.subject, change.mode, &[]);
        if current.is_none_or(|it| it.waits_for.is_some()) {
            return Vec::new();
        }
        let children = ids.iter().filter_map(|id| node.children.get(id));
        children
            .filter_map(|it| {
                Some((Arc::clone(outdated_spec(node, it, change)?), it.activation().is_on_demand))
            })
            .collect()
    }

    /// Returns whether an instance on this member can still write in another mode than that of its child.
    pub fn runs_in_old_mode(self, id: &ChildId) -> bool {
        let Some(child) = self.node().children.get(id) else { return false };
        let local = child.local().filter(|it| it.is_instance());
        local.zip(child.live_spec()).is_some_and(|(it, (spec, _))| {
            it.spec().resolved_exclusivity() != spec.resolved_exclusivity()
        })
    }

    /// Returns the number of voters, including failed ones, if each has its own replica.
    pub fn replicating_voters(self) -> Option<NonZeroU32> {
        let count = u32::try_from(
            self.node().members.voters().count() + self.node().takeover.voters().failed.len(),
        )
        .ok();
        count.filter(|_| !self.has_store()).and_then(NonZeroU32::new)
    }
}

/// Returns the spec of an entity in an old mode, if this member holds it, or owns it while no member does.
fn outdated_spec<'a>(
    node: &Node,
    child: &'a Child,
    change: &ModeChange,
) -> Option<&'a Arc<ChildSpec>> {
    let (spec, _) = child.live_spec()?;
    let is_subject = match change.subject {
        Subject::Entities => {
            follows_kind(child)
                && (child.activation().is_on_demand || spec.fits(change.mode).is_ok())
        }
        Subject::Singletons => follows_quorum(spec),
    };
    let is_outdated =
        is_subject && spec.kind == change.kind && spec.resolved_exclusivity() != Some(change.mode);
    let is_mine =
        (child.owner() == Some(node.boot) || child.has_instance()) && !child.is_held_elsewhere();
    (is_outdated && is_mine).then_some(spec)
}

fn change_of(
    node: &Node,
    kind: &Kind,
    subject: Subject,
    mode: Exclusivity,
    signals: &[Signal],
) -> Option<ModeChange> {
    let varies = signal(kind, VARIES)
        .filter(|it| subject == Subject::Singletons || !signals.contains(it))?;
    let in_progress: u64 =
        signals.iter().filter(|it| it.child == varies.child).map(|it| it.number).sum();
    let counts = match subject {
        Subject::Entities => node.children.modes.entities(kind),
        Subject::Singletons => node.children.modes.singletons(kind),
    };
    let outdated = || counts.iter().filter(|(it, _)| *it != Some(mode));
    let remaining: usize = outdated().map(|(_, count)| count).sum();
    let remaining = remaining.max(usize::try_from(in_progress).unwrap_or(usize::MAX));
    if remaining == 0 {
        return None;
    }
    let dissent = match subject {
        Subject::Entities => dissent(node, kind, mode),
        Subject::Singletons => dissenting_voter(node, mode),
    };
    let obstacle = || {
        outdated().find_map(|(old, _)| obstacle(node, old.unwrap_or(node.config.exclusivity), mode))
    };
    let is_agreed = dissent.is_none();
    Some(ModeChange {
        kind: kind.clone(),
        mode,
        remaining,
        is_agreed,
        waits_for: dissent.or_else(obstacle),
        subject,
    })
}

/// Returns which member is not ready for `mode`, if there is one.
fn dissent(node: &Node, kind: &Kind, mode: Exclusivity) -> Option<String> {
    let mut runners =
        node.members.iter().filter(|it| it.offers(kind) && it.info.metadata.weight > 0);
    let other = runners
        .find(|it| it.record.as_ref().is_some_and(|it| it.modes.get(kind) != Some(&mode)))?;
    Some(format!("the code or URL of the member {} names another mode", other.info.id.name))
}

/// Returns which member is not ready to run singletons in `mode`, if there is one.
fn dissenting_voter(node: &Node, mode: Exclusivity) -> Option<String> {
    let other = node.members.voters().find(|voter| {
        let Some(record) = &voter.record else { return false };
        record.quorum.map(|size| Exclusivity::Quorum { size }) != Some(mode)
    })?;
    Some(format!("the URL of the member {} names another quorum", other.info.id.name))
}

/// Returns why it is not safe to change an entity from the mode `old` to `new`, if there is a reason.
fn obstacle(node: &Node, old: Exclusivity, new: Exclusivity) -> Option<String> {
    let members = &node.members;
    let is_changing = members.iter().any(|it| {
        it.role == Role::Voter && (it.info.status != MemberStatus::Active || !it.has_published())
    });
    if is_changing
        || !node.inspect().is_ready()
        || !(members.have_voters_agreed() || members.are_many_voters())
    {
        return Some("a member is joining or leaving".to_owned());
    }
    let voters = members.voters().count();
    let size = |mode| {
        if let Exclusivity::Quorum { size } = mode { Some(size.get() as usize) } else { None }
    };
    if let Some(size) = size(new).filter(|it| !(*it..2 * it).contains(&voters)) {
        return Some(format!(
            "a quorum of {size} needs {size} to {} voters, but there are {voters}",
            2 * size - 1
        ));
    }
    // A store orders the writes of both modes.
    if node.session.has_central_store() {
        return None;
    }
    if let Some(health) = node.session.quorum.as_ref().filter(|it| it.has_list) {
        if let Some((name, reason)) = health.unusable.first_key_value() {
            return Some(format!("the voter {name} is needed, but {reason}"));
        }
        let is_from_url = node
            .session
            .configured_quorum()
            .is_some_and(|size| new == Exclusivity::Quorum { size });
        if is_from_url && node.session.configured_quorum() != Some(health.needed) {
            return Some("every listed voter needs the same `quorum=N` first".to_owned());
        }
    }
    // A member that has just restarted does not know who is missing, so the smaller cluster must be complete.
    let complete = [old, new].into_iter().filter_map(size).min().map_or(0, |it| 2 * it - 1);
    if voters < complete {
        return Some(format!("{complete} voters must be live, but there are {voters}"));
    }
    let non_voters = node.takeover.lost().non_voters(node.now.mono).filter(|it| {
        old == Exclusivity::Available
            && members.by_name(it).is_none()
            && !members.forgotten().contains(*it)
    });
    let failed = node.takeover.voters().failed.iter().chain(non_voters).next()?;
    Some(format!("the failed member {failed} may still run them: restart it, or use `pogo forget`"))
}
