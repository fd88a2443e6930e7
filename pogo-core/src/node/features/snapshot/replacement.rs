//! Plans the replacement of a child's state, and decides when no instance can write on top of the old one (R41).

use std::{num::NonZeroU32, time::Duration};

use bytes::Bytes;

use super::state_choice::FoundStates;
use crate::{
    entity_format::is_checkpoint,
    history::{Alarm, Content, Decision, Entry},
    id::{ChildId, Kind, MemberName},
    membership::{Put, Role},
    node::{
        Inspect, Node,
        child::{Child, Local},
    },
    record::Record,
    shell::Advice,
    spec::ChildSpec,
    time::WallTime,
};

/// The highest rank that a clock can give a decision. It leaves room for further decisions after a wrong clock.
const MAX_CLOCK_RANK: u32 = u32::MAX - (1 << 20);
/// How long a replacement can keep its child paused.
pub const HOLD_TIME: Duration = crate::node::features::holds::HOLD_TIME;

/// Where the new state of a child comes from.
#[derive(Debug, Clone)]
pub enum Source {
    /// The fork with this name.
    Fork(String),
    /// The state record in a snapshot.
    Saved(Record),
    /// The application's state as JSON.
    Given(Bytes),
}

/// A state that the child's kind must check, and may combine with the current one.
#[derive(Debug, Clone)]
pub enum NewState {
    /// A state that a child of this kind has stored.
    Stored(Bytes),
    /// The application's state as JSON.
    Given(Bytes),
}

/// What a replacement must know about its child.
#[derive(Debug, Clone)]
pub struct Subject {
    /// The child's kind.
    pub kind: Kind,
    /// Whether the child is an entity, or may be one of a kind that no live member runs.
    pub is_entity: bool,
    /// Whether a client has paused the child.
    pub is_paused_by_client: bool,
    /// The replacement that holds the child.
    pub held_by: Option<NonZeroU32>,
    /// The number of members that must have its state, if the backend does not decide that itself.
    pub quorum: Option<NonZeroU32>,
    /// Whether a conditional write fences every instance.
    pub has_central_store: bool,
    /// The quorum size that makes a read include every live member, if a plain read does not.
    pub every_member: Option<NonZeroU32>,
    /// Why a member that is not listed may run the child, if there is a reason.
    pub obstacle: Option<Obstacle>,
    /// A member that has an instance of the child.
    pub holder: Option<MemberName>,
}

/// The reason why an instance may be running out of this member's sight.
#[derive(Debug, Clone)]
pub enum Obstacle {
    /// The reason may end by itself.
    Transient(String),
    /// An operator must remove the reason.
    Permanent(String),
}

impl Inspect<'_> {
    /// Returns `None` if the child does not exist or has ended.
    pub fn subject(self, id: &ChildId) -> Option<Subject> {
        let node = self.node();
        let child = node.children.get(id)?;
        let (spec, _) = child.live_spec()?;
        let is_here = child.local().is_some_and(Local::is_instance);
        let holder = child.reports().find(|it| it.is_holder()).map(|it| it.by);
        let holder = holder.or_else(|| is_here.then_some(node.boot));
        Some(Subject {
            kind: spec.kind.clone(),
            is_entity: self.may_be_entity(id),
            is_paused_by_client: child.activation().is_paused_by_client(),
            held_by: child.activation().held_by,
            quorum: node.member_facts().replacement_quorum(spec),
            has_central_store: node.session.has_central_store(),
            every_member: node.session.capabilities.as_ref().and_then(|it| it.every_member),
            obstacle: obstacle(node, child, spec),
            holder: holder.and_then(|it| node.members.name(it)).cloned(),
        })
    }

    /// Returns whether the live peers have echoed every barrier of this member.
    pub fn has_all_echoes(self) -> bool {
        self.node().disruptions.barrier.is_complete()
    }

    /// Returns the number of a hold after this process has requested `count` others. The random boot id makes it differ from
    /// those of other members.
    pub fn hold_number(self, count: u64) -> NonZeroU32 {
        let number = self.node().boot.bits().wrapping_add(count.into()) % u128::from(u32::MAX);
        NonZeroU32::MIN.saturating_add(u32::try_from(number).unwrap_or_default())
    }
}

fn obstacle(node: &Node, child: &Child, spec: &ChildSpec) -> Option<Obstacle> {
    if node.session.has_central_store() {
        return None;
    }
    if node.member_facts().state_quorum(spec).is_some() && node.members.own_role() == Role::Voter {
        // If this member could take the child over, no unreachable member runs it (R17).
        let context = node.context();
        let reason =
            context.launch_blocker(spec).or_else(|| context.orphan_blocker(child))?.reason()?;
        return Some(Obstacle::Transient(reason.to_string()));
    }
    if node.inspect().has_never_reached_cluster() || node.inspect().is_lone_client() {
        return Some(Obstacle::Permanent("this member has not reached its cluster".to_owned()));
    }
    let name = node.absent_members(Some(spec)).pop_first()?;
    let forget = Advice::new("forget").operand(name.as_str());
    Some(Obstacle::Permanent(format!(
        "the failed member {name} may still run it: restart that member, or use `{forget}` if its process has ended"
    )))
}

impl FoundStates {
    /// Returns whether an entity has written the current state. No live member needs to know its kind.
    pub fn is_of_entity(&self) -> bool {
        let current = self.current.as_ref().filter(|it| it.kind == self.query.kind);
        current.and_then(Entry::state).is_some_and(|it| is_checkpoint(&it))
    }

    /// Returns the name of the fork that would retain the current state, if there is a state.
    pub fn name_of_current(&self) -> Option<String> {
        Some(self.current.as_ref().filter(|it| it.has_state())?.history.branch.to_string())
    }

    /// Returns the writes that replace the current state, in order. If a conditional one fails, the rest must not be sent.
    ///
    /// `adapt` gets the current state and the new one, and returns the state to store.
    ///
    /// # Errors
    /// Returns the reason if the replacement is not possible.
    pub fn replace(
        &self,
        source: &Source,
        is_entity: bool,
        now: WallTime,
        adapt: impl FnOnce(Option<Bytes>, NewState) -> Result<Bytes, String>,
    ) -> Result<Vec<Put>, String> {
        let current = self.current.as_ref().filter(|it| it.kind == self.query.kind);
        let adapt = |new| adapt(current.and_then(Entry::state), new);
        let state_of = |entry: &Entry| entry.state().ok_or("the chosen entry has no state");
        let mut fork = None;
        let (state, content, alarm) = match source {
            Source::Given(state) => {
                let is_handover = current.is_some_and(|it| it.content == Content::Handover);
                let content = if is_handover { Content::Handover } else { Content::Checkpoint };
                (adapt(NewState::Given(state.clone()))?, content, current.and_then(|it| it.alarm))
            }
            Source::Saved(record) => {
                let saved = Entry::read(record).ok_or("the saved state cannot be read")?;
                if saved.kind != self.query.kind {
                    return Err(format!("the saved state is of the kind {:?}", saved.kind));
                }
                (adapt(NewState::Stored(state_of(&saved)?))?, saved.content, saved.alarm)
            }
            Source::Fork(name) => {
                let (_, chosen) = self.fork(name).inspect(|it| fork = Some(*it))?;
                let mut state = state_of(chosen)?;
                // The entity has continued the delivery records of such a fork. Any other fork has records of its own.
                if is_entity && current.is_some_and(|it| it.history.has_overruled(&chosen.history))
                {
                    state = adapt(NewState::Stored(state))?;
                }
                (state, chosen.content, chosen.alarm)
            }
        };

        // The backend may have lost an earlier decision, of which a member still has a copy. The clock alone does not outrank
        // it if its author's clock was ahead.
        let above_known = self.query.highest_decision.saturating_add(1);
        let seconds = u32::try_from(now.as_millis() / 1_000).unwrap_or(u32::MAX);
        let decision = Decision {
            parent: fork.map(|(_, entry)| entry),
            content: if is_entity { Content::Checkpoint } else { content },
            state,
            alarm: next_alarm(current.and_then(|it| it.alarm), alarm, is_entity, now),
            min_rank: seconds.min(MAX_CLOCK_RANK).max(above_known),
        };
        let mut puts = self.apply(decision, now)?;
        puts.extend(fork.map(|(record, entry)| self.deletion(record, entry, now)));
        Ok(puts)
    }
}

/// Returns the alarm of a replacement whose source has the alarm `chosen`.
///
/// An entity is woken at once instead. Only its run knows what its new state and its records need, and sets the alarm for that.
fn next_alarm(
    current: Option<Alarm>,
    chosen: Option<Alarm>,
    is_entity: bool,
    now: WallTime,
) -> Option<Alarm> {
    let both = || current.into_iter().chain(chosen);
    let at = if is_entity {
        both().filter_map(|it| it.at).chain([now]).min()
    } else if chosen.is_none() || chosen == current {
        return current;
    } else {
        chosen?.at
    };
    let latest = both().map(|it| it.changed).max().unwrap_or_default();
    Some(Alarm { at, changed: latest.saturating_add(1).max(now.as_millis()) })
}
