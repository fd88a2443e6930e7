//! The seal of a store, which keeps the members of a lost cluster from undoing a restore (R15).
//!
//! After data loss, a process writes back the records that it knows. If an operator has meanwhile restored a snapshot into
//! a new cluster, those records would replace the restored ones. A restore therefore stores a seal with the store
//! generations that its own cluster has used. A process that has used none of them cannot rejoin.

use bytes::Bytes;
use pogo_core::{
    membership::MembershipError,
    mutant::is_mutated,
    record::{Key, Record},
    stored::SEAL_KEY,
    time::WallTime,
};
use serde::{Deserialize, Serialize};

use super::FeedRecord;

/// The number of generations that a seal or a process retains.
const MAX_GENERATIONS: usize = 256;

/// The record that the latest restore of a whole snapshot has stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal {
    /// The store generations of the restored cluster, oldest first.
    generations: Vec<u64>,
    sealed_at: WallTime,
}

impl Seal {
    /// Returns the seal of a cluster that has used these generations. It also admits the processes that `previous` admits.
    pub fn new(previous: Option<Self>, generations: &[u64], now: WallTime) -> Self {
        let mut all = previous.map_or_default(|seal| seal.generations);
        append(&mut all, generations);

        Self { generations: all, sealed_at: now }
    }

    /// Returns the key of the shared record.
    pub fn key() -> Key {
        Key::new(SEAL_KEY)
    }

    /// Decodes the shared record. An invalid one refuses no process.
    pub fn read(record: &Record) -> Option<Self> {
        serde_json::from_slice(record.value.as_ref()?).ok()
    }

    /// Like [`read`](Self::read), for a record of a feed.
    pub fn read_from_feed(record: &FeedRecord) -> Option<Self> {
        if let FeedRecord::Whole(record) = record { Self::read(record) } else { None }
    }

    /// Encodes the value of the shared record.
    pub fn value(&self) -> Bytes {
        serde_json::to_vec(self).unwrap_or_default().into()
    }
}

/// The store generations that a process knows to be those of its cluster.
#[derive(Debug, Clone, Default)]
pub struct GenerationHistory {
    /// The current generation is last.
    generations: Vec<u64>,
    first_join: Option<WallTime>,
}

impl GenerationHistory {
    /// Records a join of `generation`, whose store has the given seal.
    pub fn record_join(&mut self, generation: u64, seal: Option<&Seal>, now: WallTime) {
        self.first_join.get_or_insert(now);

        if let Some(seal) = seal {
            append(&mut self.generations, &seal.generations);
        }
        self.record(generation);
    }

    /// Records that a session continues in another generation.
    pub fn record(&mut self, generation: u64) {
        append(&mut self.generations, &[generation]);
    }

    /// Returns the generations, with the current one last.
    pub fn generations(&self) -> Vec<u64> {
        self.generations.clone()
    }

    /// Checks that a process may rejoin a store that has lost data. Call this before any write, even that of a generation.
    ///
    /// # Errors
    /// Returns [`MembershipError::ClusterReplaced`] if a restore has replaced the cluster of this process.
    pub fn check_rejoin(&self, seal: Option<&Seal>) -> Result<(), MembershipError> {
        let Some(seal) = seal.filter(|_| !is_mutated("lost member may rejoin")) else {
            return Ok(());
        };

        let is_same_cluster = self.generations.iter().any(|known| seal.generations.contains(known));
        // A backup of the store can bring back the seal of an earlier cluster. Later processes must repair that rollback.
        let is_older = self.first_join.is_some_and(|joined| joined <= seal.sealed_at);

        if is_older && !is_same_cluster {
            return Err(MembershipError::ClusterReplaced);
        }
        Ok(())
    }
}

/// Moves or adds `newer` to the end of `generations`, and drops the oldest ones above the limit.
fn append(generations: &mut Vec<u64>, newer: &[u64]) {
    generations.retain(|known| !newer.contains(known));
    generations.extend(newer);

    let excess = generations.len().saturating_sub(MAX_GENERATIONS);
    generations.drain(..excess);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> WallTime {
        WallTime::from_millis(second * 1_000)
    }

    fn joined(generation: u64, seal: Option<&Seal>, second: u64) -> GenerationHistory {
        let mut history = GenerationHistory::default();
        history.record_join(generation, seal, at(second));
        history
    }

    fn is_admitted(history: &GenerationHistory, seal: &Seal) -> bool {
        history.check_rejoin(Some(seal)).is_ok()
    }

    #[test]
    fn only_members_of_another_cluster_are_refused() {
        let old = joined(1, None, 10);
        let new = joined(2, None, 20);
        let seal = Seal::new(None, &new.generations(), at(30));

        assert!(!is_admitted(&old, &seal));
        assert!(is_admitted(&new, &seal));
        assert!(is_admitted(&GenerationHistory::default(), &seal));
        assert!(old.check_rejoin(None).is_ok());
    }

    #[test]
    fn restore_through_a_survivor_of_the_loss_admits_the_other_survivors() {
        let late = joined(1, None, 10);
        let mut survivor = late.clone();
        survivor.record_join(2, None, at(20));

        assert!(is_admitted(&late, &Seal::new(None, &survivor.generations(), at(30))));
    }

    #[test]
    fn repeated_restore_admits_the_members_that_have_missed_the_first() {
        let before = joined(1, None, 10);
        let first = Seal::new(None, &[1], at(20));
        let between = joined(2, Some(&first), 30);
        let second = Seal::new(Some(first), &[3], at(40));

        assert!(is_admitted(&before, &second));
        assert!(is_admitted(&between, &second));
    }

    #[test]
    fn seal_in_an_old_backup_refuses_no_later_process() {
        assert!(is_admitted(&joined(2, None, 30), &Seal::new(None, &[1], at(20))));
    }

    #[test]
    fn oldest_generations_are_dropped() {
        let mut history = GenerationHistory::default();
        (0..300).chain([100]).for_each(|generation| history.record(generation));

        let generations = history.generations();
        assert_eq!(generations.len(), MAX_GENERATIONS);
        assert_eq!((generations.first(), generations.last()), (Some(&44), Some(&100)));
    }

    #[test]
    fn format_is_frozen() {
        let seal = Seal::new(None, &[7, 8], at(1));
        assert_eq!(seal.value(), r#"{"generations":[7,8],"sealed_at":1000}"#);
    }
}
