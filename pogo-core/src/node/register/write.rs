//! Builds the record that a change writes. Only an explicit start revives a stopped child (R2, R20).

use std::{
    num::{NonZeroU32, NonZeroU64},
    sync::Arc,
    time::Duration,
};

use super::desired::Desired;
use crate::{
    history::{History, SpecPosition},
    id::{BootId, MemberName, StateSequence},
    node::wire::{Activation, Declaration, Encoding, RecordError, SpecRecord, Suspension},
    record::{Record, Stage, Stamp, Version},
    spec::{ChildSpec, Restart},
};

/// A change that a client requests.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) enum Intent<'a> {
    Put(&'a Arc<ChildSpec>, Put<'a>),
    Stop,
    /// Removes a child that a list lacks (R33).
    Prune(&'a Declaration),
}

/// The ways to store a spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Put<'a> {
    /// Creates the child, or overwrites whatever exists.
    Start,
    /// Creates a child from a member's list of initial children (R20).
    Initial,
    /// Creates a child for its first call (R32).
    OnDemand,
    Replace,
    Restart,
    Transition(Transition),
    /// Makes the child equal to its entry in a list (R33).
    Declare(&'a Arc<Declaration>),
}

/// A change to whether a child is suspended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Transition {
    Pause,
    Resume,
    Wake,
    /// Pauses the child for this replacement, unless another one holds it (R41).
    Hold(NonZeroU32),
    /// Ends this replacement's hold, and resumes the child unless a client has paused it.
    Release(NonZeroU32),
}

impl Transition {
    /// Returns whether this is a client's decision. Any other transition loses to a concurrent change by a client.
    pub(in crate::node) const fn is_update(self) -> bool {
        matches!(self, Self::Pause | Self::Resume)
    }

    pub(in crate::node) fn apply(self, current: Activation) -> Activation {
        let paused = current.with_suspension(Some(Suspension::Paused));
        match self {
            Self::Pause => paused,
            Self::Wake if current.suspension == paused.suspension => current,
            Self::Hold(_) if current.held_by.is_some() => current,
            Self::Hold(owner) => {
                // The next start must know that the child was paused, but any client's pause or resume is later.
                let toggled_at = current.toggled_at.or(Some(NonZeroU64::MIN));
                let stays_paused = current.is_paused_by_client();
                Activation { held_by: Some(owner), stays_paused, toggled_at, ..paused }
            }
            Self::Release(owner) if current.held_by != Some(owner) => current,
            Self::Release(_) if current.stays_paused => paused,
            Self::Resume | Self::Wake | Self::Release(_) => current.with_suspension(None),
        }
    }
}

/// What the writing member knows besides the record.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Writer {
    pub(in crate::node) boot: BootId,
    /// A hybrid clock time above every stamp that the member has seen.
    pub(in crate::node) time: u64,
    /// Whether the child is one of the member's initial children, or is pruned from a set that the member declares.
    pub(in crate::node) lists_child: bool,
    /// Whether the backend holds a newer record that cannot be decoded. Only a plain version is certain to replace it.
    pub(in crate::node) is_outranked: bool,
    pub(in crate::node) prior_grace: Option<Duration>,
    pub(in crate::node) previous_end: Option<SpecPosition>,
}

/// Returns the record for `intent`, with its decoded value. Fails if the spec cannot be encoded.
pub(in crate::node) fn write(
    intent: Intent<'_>,
    known: Option<&Desired>,
    writer: &Writer,
) -> Result<(Record, Option<SpecRecord>), RecordError> {
    let value = match intent {
        Intent::Put(spec, put) => Some(value_of(spec, put, known, writer)),
        Intent::Stop | Intent::Prune(_) => None,
    };
    let bytes = value.as_ref().map(|it| it.write(Encoding::Short)).transpose()?;
    let plain = Version::of(writer.time, writer.boot, bytes.as_deref());
    let stamp = if writer.is_outranked {
        Stamp { version: plain, stage: Stage::Live }
    } else {
        Stamp { version: version_of(intent, known, plain), stage: stage_of(intent, known, writer) }
    };
    Ok((Record { stamp, value: bytes }, value))
}

fn version_of(intent: Intent<'_>, known: Option<&Desired>, plain: Version) -> Version {
    match (intent, known) {
        (Intent::Put(_, Put::Transition(transition)), Some(known)) if !transition.is_update() => {
            plain.succeeding(known.version)
        }
        (Intent::Put(_, Put::Replace | Put::Restart | Put::Transition(_)), Some(known)) => {
            plain.updating(known.version)
        }
        (Intent::Put(_, Put::Declare(_)), Some(known)) if known.written_spec().is_some() => {
            plain.updating(known.version)
        }
        // This member may be isolated from those that know of a stop or a replacement.
        (Intent::Put(_, Put::Initial), None) => plain.initial(),
        (Intent::Prune(Declaration { set: Some(set), revision: Some(revision), .. }), _) => {
            let is_paused = known.is_some_and(Desired::has_lasting_pause);
            Version::pruned(plain.hlc, set, *revision).with_pause(is_paused)
        }
        (Intent::Put(..) | Intent::Stop | Intent::Prune(_), _) => plain,
    }
}

fn stage_of(intent: Intent<'_>, known: Option<&Desired>, writer: &Writer) -> Stage {
    let is_initial = writer.lists_child || known.is_some_and(|it| it.version.is_initial());
    match (intent, known) {
        // An adopted child keeps its stage, so that a job does not run again.
        (Intent::Put(spec, Put::Declare(_)), Some(known)) if known.written_spec() == Some(spec) => {
            known.stamp().stage
        }
        // The tombstone of an initial child is permanent.
        (Intent::Stop | Intent::Prune(_), _) if is_initial => Stage::Done,
        (Intent::Put(..) | Intent::Stop | Intent::Prune(_), _) => Stage::Live,
    }
}

fn value_of(
    spec: &Arc<ChildSpec>,
    put: Put<'_>,
    known: Option<&Desired>,
    writer: &Writer,
) -> SpecRecord {
    let head = known.and_then(Desired::value);
    let restarts_asked = head.as_ref().map_or(0, |it| it.restarts_asked);
    let mut next = SpecRecord {
        generation: head.as_ref().map_or_default(|it| it.generation).next(),
        restarts_asked: restarts_asked + u64::from(put == Put::Restart),
        over: known.map(|it| it.version),
        prior_grace: writer.prior_grace,
        activation: Activation { is_on_demand: put == Put::OnDemand, ..Activation::NONE },
        declaration: None,
        failure: None,
        previous_end: writer.previous_end,
        completion: None,
        spec: Arc::clone(spec),
    };
    if let Some(current) = head.filter(|_| known.is_some_and(|it| it.spec().is_some())) {
        next = with_activation(next, current, put, writer.time);
    }

    // A list brings a child back with its state, and therefore also with its pause.
    let returns_paused = matches!(put, Put::Declare(_))
        && known.is_some_and(|known| known.is_pruned() && known.has_lasting_pause())
        && spec.restart != Restart::Temporary;
    if returns_paused {
        next.activation.suspension = Some(Suspension::Paused);
        next.activation.toggled_at = NonZeroU64::new(writer.time);
    }

    with_declaration(next, known, put)
}

/// Carries over the activation of a child that has not ended. A new spec leaves the child suspended (R32).
fn with_activation(next: SpecRecord, current: SpecRecord, put: Put<'_>, time: u64) -> SpecRecord {
    let former = current.activation;
    let is_same_kind = current.spec.kind == next.spec.kind;
    if let Put::Transition(transition) = put {
        let mut changed = SpecRecord { activation: transition.apply(former), ..current };
        if transition.is_update() {
            changed.over = next.over;
            changed.activation.toggled_at = NonZeroU64::new(time);
        }
        return changed;
    }
    // A child of another kind may never be called.
    let wakes = put == Put::Restart || !is_same_kind;
    let mut activation = if wakes { Transition::Wake.apply(former) } else { former };
    activation.state = former.state.filter(|_| is_same_kind);
    SpecRecord { activation, ..next }
}

/// Sets the declaration. Every change keeps the child in its set (R33).
fn with_declaration(next: SpecRecord, known: Option<&Desired>, put: Put<'_>) -> SpecRecord {
    let same = known.filter(|it| it.written_spec() == Some(&next.spec));
    let inherited = known.and_then(Desired::declaration).map(|it| {
        let revision = it.revision.filter(|_| same.is_some());
        Arc::new(Declaration { set: it.set.clone(), revision, is_copy: false })
    });
    let Put::Declare(list) = put else { return SpecRecord { declaration: inherited, ..next } };
    if let Some(adopted) = same.and_then(Desired::value) {
        let declaration = Some(Arc::new(Declaration { is_copy: true, ..(**list).clone() }));
        return SpecRecord { over: next.over, declaration, ..adopted };
    }
    // A service outside a set needs no declaration, and keeps the compact record.
    let is_job = next.spec.restart != Restart::Permanent;
    let is_declared = list.set.is_some() || (is_job && inherited.is_none());
    let declaration = if is_declared { Some(Arc::clone(list)) } else { inherited };
    SpecRecord { declaration, ..next }
}

/// Returns the record that marks a child as idle, with the sequence number of its stored state (R32).
pub(in crate::node) fn idle(
    known: &Desired,
    state: Option<StateSequence>,
    is_undecodable: bool,
    boot: BootId,
    time: u64,
) -> Option<Record> {
    let activation = Activation {
        suspension: Some(Suspension::Idle),
        state,
        is_undecodable,
        ..known.activation().unwrap_or_default()
    };
    succeeding(known, activation, boot, time)
}

/// Returns the record that wakes an idle child. It equals the record that a call writes (R35).
pub(in crate::node) fn woken(known: &Desired, boot: BootId, time: u64) -> Option<Record> {
    succeeding(known, Transition::Wake.apply(known.activation()?), boot, time)
}

/// Returns the record that announces a checkpoint that the store has lost (R9).
pub(in crate::node) fn announcing(
    known: &Desired,
    lost: StateSequence,
    boot: BootId,
    time: u64,
) -> Option<Record> {
    let current = known.activation().unwrap_or_default();
    succeeding(
        known,
        Activation { state: Some(lost), is_undecodable: false, ..current },
        boot,
        time,
    )
}

/// Returns the record that ends an expired hold. It equals the record that its owner would write (R41).
pub(in crate::node) fn released(known: &Desired, boot: BootId, time: u64) -> Option<Record> {
    let current = known.activation()?;
    succeeding(known, Transition::Release(current.held_by?).apply(current), boot, time)
}

fn succeeding(known: &Desired, activation: Activation, boot: BootId, time: u64) -> Option<Record> {
    let bytes = SpecRecord { activation, ..known.value()? }.write(Encoding::Short).ok()?;
    let version = Version::of(time, boot, Some(&bytes)).succeeding(known.version);
    Some(Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(bytes) })
}

/// Returns the record that marks a child as finished, with the member and the error that ended it (R4). An error or
/// a `completion` entry changes the value, so it needs a successor version.
pub(in crate::node) fn finished(
    known: &Desired,
    failure: Option<Arc<(MemberName, String)>>,
    completion: Option<Arc<History>>,
) -> Option<Record> {
    let value = known.value().filter(|it| it.failure != failure || it.completion != completion);
    let changed = value.and_then(|value| {
        let bytes = SpecRecord { failure, completion, ..value }.write(Encoding::Short).ok()?;
        Some((known.version.successor(&bytes)?, Some(bytes)))
    });
    let (version, value) = changed.or_else(|| Some((known.version, known.to_record()?.value)))?;
    Some(Record { stamp: Stamp { version, stage: Stage::Done }, value })
}

/// Returns the record that undoes the completion `known`, because another branch of the child's history survives (R9).
pub(in crate::node) fn revived(known: &Desired) -> Option<Record> {
    let mut value =
        SpecRecord { over: Some(known.version), failure: None, completion: None, ..known.value()? };
    // The announced state belongs to the completed branch.
    value.activation.state = None;
    // As a restart, the record is never mistaken for a copy of the completed one.
    value.restarts_asked = value.restarts_asked.saturating_add(1);
    let bytes = value.write(Encoding::Short).ok()?;
    let version = known.version.successor(&bytes).or_else(|| known.version.copy_above(&bytes))?;
    Some(Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(bytes) })
}
