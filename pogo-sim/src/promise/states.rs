//! Acknowledged checkpoints survive, and refused ones have no effect.
//!
//! A state stands for a list of writes: those of the state that its instance has inherited, and then that instance's own up
//! to this one. A state that the operator has written begins a new list.

use std::collections::{BTreeMap, BTreeSet};

use super::{Durability, Instance, UserEvent};

/// The latest write of each instance that a state contains.
type Writes = BTreeMap<Instance, u64>;

/// The replacement from which a state descends, if any.
type Origin = Option<u64>;

/// The states of one child.
#[derive(Debug, Default)]
pub(super) struct States {
    writers: BTreeMap<u64, Instance>,
    inherited: BTreeMap<Instance, u64>,
    acknowledged: Writes,
    refused: BTreeSet<u64>,
    /// The states that user code has merged, and which therefore need no fork.
    absorbed: Vec<u64>,
    /// The latest state that existed when a loss was last reported.
    reported_until: Option<u64>,
    is_loss_accepted: bool,
    /// The operator's states, each with the origins that were certain to precede it.
    replacements: BTreeMap<u64, Vec<Origin>>,
    /// The replacements that have taken effect as checkpoints.
    succeeded: BTreeSet<u64>,
    /// The replacements of a child without checkpoints. They can be stored as handovers, for which no start waits if the backend loses them.
    volatile: BTreeSet<u64>,
}

impl States {
    pub(super) fn record(&mut self, event: &UserEvent) {
        match *event {
            UserEvent::Started { instance, inherited, .. } => {
                self.inherited.extend(inherited.map(|state| (instance, state)));
            }
            UserEvent::Wrote(instance, state) | UserEvent::HandedOver(instance, state) => {
                self.writers.insert(state, instance);
            }
            UserEvent::Acknowledged(state) => {
                if let Some(writer) = self.writers.get(&state) {
                    let latest = self.acknowledged.entry(*writer).or_default();
                    *latest = state.max(*latest);
                }
                self.succeeded.extend(self.origin_of(Some(state)));
            }
            UserEvent::Refused(state) => _ = self.refused.insert(state),
            UserEvent::Absorbed(state) => self.absorbed.push(state),
            UserEvent::LossReported => self.reported_until = self.latest(),
            UserEvent::LossAccepted => self.is_loss_accepted = true,
            UserEvent::Replacing(state) => {
                let earlier = self.succeeded.iter().copied().map(Some).chain([None]);
                self.replacements.insert(state, earlier.collect());
                self.volatile.extend(self.acknowledged.is_empty().then_some(state));
            }
            UserEvent::Replaced(state) if !self.volatile.contains(&state) => {
                _ = self.succeeded.insert(state);
            }
            _ => {}
        }
    }

    pub(super) fn check(&self, event: &UserEvent, durability: Durability) -> Result<(), String> {
        match (event, durability) {
            (UserEvent::Started { inherited, .. }, Durability::EveryStart) => {
                self.check_complete("an instance inherits", *inherited)
            }
            (
                UserEvent::Read { current, forks },
                Durability::EveryStart | Durability::FinalState,
            ) => {
                self.check_complete("the final state is", *current)?;

                // "The old state is retained as a fork, with every write that was acknowledged earlier."
                if self.replacements.is_empty() {
                    Ok(())
                } else {
                    self.check_retained(*current, forks)
                }
            }
            (UserEvent::Read { current, forks }, Durability::ForkOrReport) => {
                self.check_retained(*current, forks)
            }
            _ => Ok(()),
        }
    }

    /// Checks that a planned stop loses nothing, not even the state that an instance only hands over.
    pub(super) fn check_handover(&self, event: &UserEvent) -> Result<(), String> {
        match event {
            UserEvent::LossReported => Err("a member reports that state was lost".to_owned()),
            UserEvent::Started { inherited, .. } if *inherited != self.latest() => {
                Err(format!("an instance inherits {inherited:?} instead of {:?}", self.latest()))
            }
            _ => Ok(()),
        }
    }

    fn latest(&self) -> Option<u64> {
        self.writers.keys().next_back().copied()
    }

    /// Checks that `state` has every acknowledged write, and is no refused one.
    fn check_complete(&self, subject: &str, state: Option<u64>) -> Result<(), String> {
        if state.is_some_and(|state| self.refused.contains(&state)) {
            return Err(format!("{subject} {state:?}, which was refused"));
        }

        let origin = self.origin_of(state);
        if let Some(newer) = self.succeeded.iter().find(|it| self.follows(**it, origin)) {
            return Err(format!(
                "{subject} {state:?}, which the operator has replaced with {newer}"
            ));
        }

        let absent = self.absent_from(state).find(|write| self.origin_of(Some(*write)) == origin);
        let absent = absent.filter(|_| !self.is_loss_accepted);
        absent.map_or(Ok(()), |write| {
            Err(format!("{subject} {state:?}, which lacks the acknowledged checkpoint {write}"))
        })
    }

    /// Checks that the user can find each acknowledged write, or has been told of its loss.
    fn check_retained(&self, current: Option<u64>, forks: &[u64]) -> Result<(), String> {
        let retained = current.iter().chain(forks).chain(&self.absorbed).copied();
        let mut absent = self.absent_from(retained);

        absent.find(|write| Some(*write) > self.reported_until).map_or(Ok(()), |write| {
            Err(format!(
                "no loss is reported, but neither {current:?} nor the forks {forks:?} have the acknowledged checkpoint {write}"
            ))
        })
    }

    /// Returns the latest acknowledged write of each instance, if none of `states` contains it.
    fn absent_from(&self, states: impl IntoIterator<Item = u64>) -> impl Iterator<Item = u64> {
        let contents: Vec<_> = states.into_iter().map(|state| self.writes_of(state)).collect();

        self.acknowledged.iter().filter_map(move |(writer, write)| {
            let is_present = contents.iter().any(|writes| writes.get(writer) >= Some(write));
            (!is_present).then_some(*write)
        })
    }

    /// Returns whether `replacement` was requested after `origin` had taken effect.
    fn follows(&self, replacement: u64, origin: Origin) -> bool {
        self.replacements.get(&replacement).is_some_and(|earlier| earlier.contains(&origin))
    }

    fn origin_of(&self, state: Option<u64>) -> Origin {
        let parent = |state: &u64| self.inherited.get(self.writers.get(state)?).copied();
        std::iter::successors(state, parent).find(|state| self.replacements.contains_key(state))
    }

    fn writes_of(&self, state: u64) -> Writes {
        let with_writer = |state: u64| Some((*self.writers.get(&state)?, state));
        let parent = |(writer, _): &(Instance, u64)| with_writer(*self.inherited.get(writer)?);

        std::iter::successors(with_writer(state), parent).collect()
    }
}
