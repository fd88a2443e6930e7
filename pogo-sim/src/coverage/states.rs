//! The states that random plans must reach, and a detector for each.

use std::time::Duration;

use pogo_core::{
    membership::{ClaimOutcome, MembershipError},
    node::{Answer, Event, Input, Output, Status},
    spec::Exclusivity,
};

use super::collector::{FactContext, InputContext};
use crate::{
    observation::{Observation, Route},
    observed_state::{Host, Instance, Picture},
    plan::Mode,
    scenario::cluster::infrastructure_faults::INFRASTRUCTURE_FAULTS,
    trace_event::Fact,
};

/// A live member was suspected of having failed and refuted the suspicion.
pub(crate) const REFUTED: &str = "false suspicion refuted";
/// A renewal reached the store with less than a tenth of the lease time left.
pub(crate) const RENEWED_LATE: &str = "lease renewed in the last tenth";
/// A deposed store leader acknowledged a lease renewal, and the confirming read failed.
pub(crate) const UNCONFIRMED: &str = "renewal acknowledged by a deposed leader";
/// A full store, which rejects writes, renewed a lease over a new connection.
pub(crate) const KEPT_IN_FULL: &str = "session kept over a new connection to a full store";

/// The time without faults after which the cluster counts as being in steady state.
const STEADY_AFTER: Duration = Duration::from_secs(6);

/// One row of the coverage report.
pub(super) struct State {
    pub(super) name: &'static str,
    pub(super) by: By,
    /// The only mode that can reach this state, or `None` if all can.
    pub(super) mode: Option<Mode>,
    /// The only backend that can reach this state, or `None` if all can.
    pub(super) backend: Option<&'static str>,
}

/// How a coverage state is detected.
#[derive(Clone, Copy)]
pub(super) enum By {
    /// From a fact and the cluster state just before it.
    Fact(ByFact),
    /// From an input to a node.
    Input(ByInput),
    /// From an output of a node.
    Output(ByOutput),
    /// From a checkpoint, call or request outcome.
    Observation(ByObservation),
    /// From flags that the backend reports at the end of a run.
    Backend,
    /// The simulator cannot reach the state until it has the named feature.
    Waits(&'static str),
}

pub(super) type ByFact = fn(&FactContext<'_>) -> bool;
pub(super) type ByInput = fn(&InputContext<'_>) -> bool;
pub(super) type ByObservation = fn(&Observation, &Picture) -> bool;
pub(super) type ByOutput = fn(&Output) -> bool;

const fn state(name: &'static str, by: By) -> State {
    State { name, by, mode: None, backend: None }
}

/// Declares a state that only strict children reach.
const fn strict(name: &'static str, by: By) -> State {
    State { mode: Some(Mode::Strict), ..state(name, by) }
}

/// Declares a state that only the store backend reaches.
const fn store(name: &'static str, by: By) -> State {
    State { backend: Some("store"), ..state(name, by) }
}

/// Declares a state that is unreachable until the simulator has the feature `what`.
const fn waits(name: &'static str, what: &'static str) -> State {
    state(name, By::Waits(what))
}

/// Declares a gossip state that needs firewall, clock or host-replacement faults.
const fn ordinary(name: &'static str, by: ByFact) -> State {
    if INFRASTRUCTURE_FAULTS {
        State { backend: Some("gossip"), ..state(name, By::Fact(by)) }
    } else {
        waits(name, "backend support for this fault")
    }
}

pub(super) const STATES: &[State] = &[
    State { backend: Some("gossip"), ..state(REFUTED, By::Backend) },
    state("two owners at once", By::Fact(two_owners)),
    state("both sides of a partition start the same child", By::Fact(started_on_both_sides)),
    state("stop overtaken by a new start", By::Fact(stop_overtaken)),
    strict("claim denied while its holder lives", By::Input(claim_denied)),
    strict("claim granted after the owner changed", By::Input(claim_too_late)),
    strict("release lost", By::Input(release_lost)),
    state("child quarantined", By::Output(quarantined)),
    state("instance superseded", By::Output(superseded)),
    state("accepted change overwritten", By::Output(overwritten)),
    state("handover completed", By::Output(handover_completed)),
    state("resync of a returning member", By::Fact(resync)),
    state("restart before detection", By::Fact(restart_before_detection)),
    state("same name twice", By::Fact(same_name_twice)),
    state("drain interrupted by a crash", By::Fact(drain_crashed)),
    state("drain during a partition", By::Fact(drain_partitioned)),
    state("planned join in steady state", By::Fact(steady_state_join)),
    state("view changed while a child starts or stops", By::Fact(view_changed_midway)),
    state("request outcome unknown", By::Observation(|it, _| *it == Observation::OutcomeUnknown)),
    state(
        "move waits for a request",
        By::Input(|it| matches!(it.input, Input::ChildRequests { are_open: true, .. })),
    ),
    state("stop undone", By::Output(|it| matches!(it, Output::Event(Event::StopUndone { .. })))),
    state("busy guard granted", By::Observation(|it, _| *it == Observation::Busy)),
    state(
        "move prevented",
        By::Observation(
            |it, picture| matches!(it, Observation::Rejected(child) if !picture.of(child).is_empty()),
        ),
    ),
    state(
        "failed child handed on",
        By::Observation(
            |it, picture| matches!(it, Observation::Rejected(child) if picture.of(child).is_empty()),
        ),
    ),
    state("only child tries another member", By::Output(only_child_rejected)),
    state("rejection withdrawn", By::Observation(|it, _| *it == Observation::RejectionWithdrawn)),
    state("request not applied", By::Observation(|it, _| *it == Observation::NotApplied)),
    state("replace or restart during a stop", By::Observation(update_during_stop)),
    state("grace period shortened during a partition", By::Fact(grace_shortened)),
    state("checkpoint inherited by another member", By::Fact(checkpoint_inherited)),
    state("checkpoint after a successor has started", By::Observation(stale_checkpoint)),
    state("call waits for a moving child", By::Observation(call_waits)),
    state("call delivered after a move", By::Observation(call_follows)),
    state("handover lost", By::Fact(handover_lost)),
    strict("self-fence fired", By::Fact(self_fence)),
    strict("token rejected by the resource", By::Fact(token_rejected)),
    State { mode: Some(Mode::Quorum), ..state("minority stopped", By::Fact(minority_stopped)) },
    store("watch gap", By::Fact(watch_gap)),
    store("backend lost data", By::Fact(data_lost)),
    store(RENEWED_LATE, By::Backend),
    store(UNCONFIRMED, By::Backend),
    store(KEPT_IN_FULL, By::Backend),
    state("member rebalances", By::Input(|it| it.inspect.is_rebalancing())),
    state("moves held back", By::Input(moves_held_back)),
    state("start waits for its turn", By::Input(start_awaits_turn)),
    ordinary("connection to a live peer refused", refused_alive),
    ordinary("half-open connection", half_open),
    ordinary("clocks set together", stepped_together),
    ordinary("rejoining member finds its name taken", name_taken_over),
    state(
        "idle child stored its state",
        By::Observation(|it, _| *it == Observation::IdleStateStored),
    ),
    state("idle child woke up on another member", By::Fact(|it| continues_elsewhere(it, "idle"))),
    state(
        "paused child resumed on another member",
        By::Fact(|it| continues_elsewhere(it, "paused")),
    ),
    state(
        "child paused during a partition",
        By::Observation(|it, picture| *it == Observation::PauseRequested && picture.divided),
    ),
    state("list superseded", By::Observation(|it, _| *it == Observation::ListSuperseded)),
    state(
        "older list written after a newer one",
        By::Observation(|it, _| *it == Observation::OlderListWritten),
    ),
    state("ended child collected", By::Observation(|it, _| *it == Observation::Collected)),
    store("tombstone collected while a member was away", By::Observation(collected_while_away)),
    state(
        "child revived with its saved state",
        By::Observation(|it, _| {
            matches!(it, Observation::Restoring { has_state: true, is_revived: true, .. })
        }),
    ),
    state(
        "lost records restored from a snapshot",
        By::Observation(|it, _| matches!(it, Observation::Restoring { is_revived: false, .. })),
    ),
    state("state replaced and retained", By::Observation(|it, _| *it == Observation::Retained)),
    waits("queue full", "connections with a byte limit"),
    waits(
        "data loss detected after a restore with a raised revision",
        "a store that stays closed for one lease time",
    ),
];

fn two_owners(seen: &FactContext<'_>) -> bool {
    let Fact::Started(started) = seen.fact else { return false };
    let others = seen.picture.of(&started.child).iter();
    let mut others = others.filter(|one| one.boot != started.boot);
    started.owned
        && others.any(|one| seen.history.owned.contains(&(started.child.clone(), one.boot)))
}

fn started_on_both_sides(seen: &FactContext<'_>) -> bool {
    let Fact::Started(started) = seen.fact else { return false };
    let side = seen.history.side(&started.host);
    seen.picture.divided
        && seen
            .history
            .started_on
            .get(&started.child)
            .is_some_and(|on| on.iter().any(|it| *it != side))
}

fn stop_overtaken(seen: &FactContext<'_>) -> bool {
    let Fact::Started(started) = seen.fact else { return false };
    seen.picture.of(&started.child).iter().any(|one| one.stopping.is_some())
}

fn claim_denied(taken: &InputContext<'_>) -> bool {
    let Input::Answer(_, Answer::Acquired(outcomes)) = taken.input else { return false };
    outcomes.iter().any(|outcome| match outcome {
        ClaimOutcome::HeldBy { owner, .. } => {
            taken.picture.hosts.values().any(|host| host.boot == owner.boot && host.joined)
        }
        _ => false,
    })
}

fn claim_too_late(taken: &InputContext<'_>) -> bool {
    let Input::Answer(id, Answer::Acquired(outcomes)) = taken.input else { return false };
    let children = taken.history.claimed(taken.host, *id);
    let me = taken.inspect.me().map(|me| me.boot);
    children.iter().zip(outcomes).any(|(child, outcome)| {
        matches!(outcome, ClaimOutcome::Held { .. })
            && taken.inspect.owner(child).map(|owner| owner.boot) != me
    })
}

fn release_lost(taken: &InputContext<'_>) -> bool {
    let Input::Answer(id, Answer::Failed(MembershipError::Ambiguous { .. })) = taken.input else {
        return false;
    };
    taken.history.releases.contains(&(taken.host.clone(), *id))
}

fn quarantined(output: &Output) -> bool {
    match output {
        Output::Event(Event::Child(info)) => matches!(info.status, Status::Quarantined { .. }),
        _ => false,
    }
}

fn superseded(output: &Output) -> bool {
    matches!(output, Output::Event(Event::Superseded { .. }))
}

fn overwritten(output: &Output) -> bool {
    matches!(output, Output::Event(Event::Overwritten { .. }))
}

fn handover_completed(output: &Output) -> bool {
    matches!(output, Output::StartChild(start) if start.inherited.is_some())
}

/// Detects that a member reads another snapshot after its first one.
fn resync(seen: &FactContext<'_>) -> bool {
    let Fact::SnapshotBegan { host } = seen.fact else { return false };
    seen.picture.hosts.get(host).is_some_and(|host| host.synced)
}

/// Detects a member restarting while a peer still considers its previous process alive.
fn restart_before_detection(seen: &FactContext<'_>) -> bool {
    let Fact::Booted { host, .. } = seen.fact else { return false };
    let Some(former) = seen.history.boots.get(host) else { return false };
    seen.picture.hosts.values().any(|other| other.sees_member(*former))
}

fn same_name_twice(seen: &FactContext<'_>) -> bool {
    matches!(seen.fact, Fact::Refused { why, .. } if why.contains("is already in use: set another `name`"))
}

fn drain_crashed(seen: &FactContext<'_>) -> bool {
    let Fact::Crashed { host, .. } = seen.fact else { return false };
    seen.picture.hosts.get(host).is_some_and(|host| host.leaving)
}

fn drain_partitioned(seen: &FactContext<'_>) -> bool {
    match seen.fact {
        Fact::Leaving { .. } => seen.picture.divided,
        Fact::Cut(_) => seen.picture.hosts.values().any(|host| host.leaving),
        _ => false,
    }
}

/// Detects a new member joining a fault-free cluster that already runs children.
fn steady_state_join(seen: &FactContext<'_>) -> bool {
    let Fact::Synced { host } = seen.fact else { return false };
    let picture = seen.picture;
    let is_new = picture.hosts.get(host).is_some_and(|host| !host.synced);
    is_new
        && !picture.divided
        && picture.instances.len() > 1
        && picture.disturbed + STEADY_AFTER < seen.now
        && picture.instances.values().flatten().all(Instance::is_running)
}

fn view_changed_midway(seen: &FactContext<'_>) -> bool {
    let Fact::Views { host, .. } = seen.fact else { return false };
    let mut here = seen.picture.instances.values().flatten().filter(|one| one.host == *host);
    here.any(|one| !one.is_running())
}

fn update_during_stop(observation: &Observation, picture: &Picture) -> bool {
    let Observation::UpdateRequested(child) = observation else { return false };
    picture.open.values().flatten().any(|(id, wanted)| id == child && wanted.is_none())
}

/// Detects a request that shortens the grace period of a quorum instance across a partition.
fn grace_shortened(seen: &FactContext<'_>) -> bool {
    let Fact::Asked { host, changes, .. } = seen.fact else { return false };
    changes.iter().any(|(child, wanted)| {
        seen.picture.of(child).iter().any(|one| {
            matches!(one.exclusivity, Exclusivity::Quorum { .. })
                && wanted.is_some_and(|plan| plan.grace < one.plan.grace)
                && seen.history.side(host) != seen.history.side(&one.host)
        })
    })
}

fn checkpoint_inherited(seen: &FactContext<'_>) -> bool {
    let Fact::Started(started) = seen.fact else { return false };
    let writer = started.inherited.and_then(|state| seen.history.checkpoints.get(&state));
    writer.is_some_and(|boot| *boot != started.boot)
}

fn stale_checkpoint(observation: &Observation, picture: &Picture) -> bool {
    let Observation::CheckpointRequested { child, boot, .. } = observation else { return false };
    picture.of(child).last().is_some_and(|newest| newest.boot != *boot)
}

fn call_waits(observation: &Observation, picture: &Picture) -> bool {
    let Observation::CallRouted(child, Route::Retry) = observation else {
        return false;
    };
    picture.of(child).iter().any(|one| one.stopping == Some("moving"))
}

fn call_follows(observation: &Observation, picture: &Picture) -> bool {
    let Observation::CallRouted(child, Route::Delivered) = observation else {
        return false;
    };
    picture.last.get(child).is_some_and(|last| last.stopping == Some("moving"))
}

/// Detects a start with the state of an instance that another member stopped for this reason.
fn continues_elsewhere(seen: &FactContext<'_>, reason: &str) -> bool {
    let Fact::Started(started) = seen.fact else { return false };
    let last = seen.picture.last.get(&started.child);
    started.inherited.is_some()
        && last.is_some_and(|it| it.stopping == Some(reason) && it.host != started.host)
}

fn collected_while_away(observation: &Observation, picture: &Picture) -> bool {
    let is_away = |host: &Host| host.synced && (!host.joined || host.paused.is_some());
    *observation == Observation::Collected
        && (picture.divided || picture.hosts.values().any(is_away))
}

fn handover_lost(seen: &FactContext<'_>) -> bool {
    matches!(seen.fact, Fact::HandoverLost { .. })
}

fn refused_alive(seen: &FactContext<'_>) -> bool {
    let Fact::Unlinked { from, to, how } = seen.fact else { return false };
    let is_there = |name| seen.picture.hosts.get(name).is_some_and(|host| host.joined);
    how.contains("refused") && from.iter().any(is_there) && to.iter().any(is_there)
}

fn half_open(seen: &FactContext<'_>) -> bool {
    let Fact::Forgotten { from, to, .. } = seen.fact else { return false };
    let is_there = |name| seen.picture.hosts.get(name).is_some_and(|host| host.joined);
    from.iter().any(is_there) && to.iter().any(is_there)
}

fn stepped_together(seen: &FactContext<'_>) -> bool {
    let Fact::Stepped { hosts, .. } = seen.fact else { return false };
    hosts.iter().filter(|host| seen.picture.hosts.contains_key(*host)).count() > 1
}

/// Detects that a member with running children rejoins and finds its name taken.
fn name_taken_over(seen: &FactContext<'_>) -> bool {
    let Fact::Refused { host, .. } = seen.fact else { return false };
    same_name_twice(seen) && seen.picture.instances.values().flatten().any(|one| one.host == *host)
}

/// Returns whether an instance of a matching mode is stopped because its lease or quorum is lost.
fn lost_ownership(seen: &FactContext<'_>, is_it: impl Fn(Exclusivity) -> bool) -> bool {
    let Fact::StopAsked { host, child, run, reason: "ownership lost" } = seen.fact else {
        return false;
    };
    let mut instances = seen.picture.of(child).iter();
    instances.any(|one| one.host == *host && one.run == *run && is_it(one.exclusivity))
}

/// Detects a strict instance stopping at its lease deadline while its session is still open.
fn self_fence(seen: &FactContext<'_>) -> bool {
    lost_ownership(seen, |exclusivity| exclusivity == Exclusivity::Strict)
        && seen
            .fact
            .host()
            .and_then(|host| seen.picture.hosts.get(host))
            .is_some_and(|it| it.joined)
}

fn minority_stopped(seen: &FactContext<'_>) -> bool {
    lost_ownership(seen, |exclusivity| matches!(exclusivity, Exclusivity::Quorum { .. }))
}

fn only_child_rejected(output: &Output) -> bool {
    matches!(output, Output::Event(Event::Rejected { reason, .. }) if reason.contains("tries another member"))
}

fn token_rejected(seen: &FactContext<'_>) -> bool {
    let Fact::Wrote { child, token } = seen.fact else { return false };
    seen.history.tokens.get(child).is_some_and(|highest| token < highest)
}

/// Detects a new snapshot within an existing session, which follows a gap in the event stream.
fn watch_gap(seen: &FactContext<'_>) -> bool {
    let Fact::SnapshotBegan { host } = seen.fact else { return false };
    seen.picture.hosts.get(host).is_some_and(|it| it.synced && it.joined)
        && !seen.history.joined.contains(host)
}

fn data_lost(seen: &FactContext<'_>) -> bool {
    matches!(seen.fact, Fact::DataLost { .. })
}

fn moves_held_back(taken: &InputContext<'_>) -> bool {
    taken.inspect.moves_held_back() > 0
}

fn start_awaits_turn(taken: &InputContext<'_>) -> bool {
    taken.inspect.waiting_starts() > 0
}
