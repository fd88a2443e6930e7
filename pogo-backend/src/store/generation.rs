//! Store generations and fencing token epochs (R18).
//!
//! A store starts a new generation when it is wiped or restored from a backup. The first member to
//! notice writes a new generation record: a random number, the id of the server cluster, and the
//! epoch. A member detects data loss if:
//!
//! * the generation number or the server cluster id has changed;
//! * the store's revision is lower than one that it has seen; or
//! * a write that it has seen is missing. A backup can be restored with a higher revision.
//!
//! The new epoch is greater than every known epoch, so tokens keep increasing. No claims are
//! granted while the epoch is unknown. After it increases, none are granted for one lease period,
//! so that previous holders have time to stop.

use pogo_core::{
    id::{FencingToken, Incarnation},
    membership::{MembershipError, TokenEpoch},
    stored::encode,
    time::WallTime,
};
use serde::{Deserialize, Serialize};

/// The largest epoch that fits in a fencing token.
pub const LARGEST_EPOCH: u64 = 0xffff;

/// The store state that a process remembers between sessions, to detect data loss.
#[derive(Debug, Clone, Default)]
pub struct KnownState {
    /// The store generation and server cluster id at the last join.
    pub life: Option<(StoreGeneration, u64)>,
    /// The highest epoch seen.
    pub epoch: Option<u64>,
    /// The highest revision seen in that generation.
    pub revision: i64,
    /// Writes that must still be in the store unless it has lost data.
    pub witnesses: Witnesses,
    /// The member's latest incarnation.
    pub incarnation: Incarnation,
}

/// The key and revision of recent writes. If one is missing and no garbage was collected after it,
/// the store has lost data.
#[derive(Debug, Clone, Default)]
pub struct Witnesses {
    /// The latest write by this process.
    pub own: Option<(Vec<u8>, i64)>,
    /// The latest shared record received from the watch.
    pub seen: Option<(Vec<u8>, i64)>,
}

impl Witnesses {
    /// Records a write in `slot`, unless the slot holds a newer one.
    pub fn note(slot: &mut Option<(Vec<u8>, i64)>, key: &[u8], revision: i64) {
        match slot {
            Some((_, known)) if *known >= revision => {}
            Some((there, known)) if there == key => *known = revision,
            _ => *slot = Some((key.to_vec(), revision)),
        }
    }

    /// Iterates over the recorded writes.
    pub fn iter(&self) -> impl Iterator<Item = &(Vec<u8>, i64)> {
        self.own.iter().chain(&self.seen)
    }
}

/// A store generation. It changes when the store is wiped or restored from a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreGeneration {
    /// A random number that identifies the generation.
    pub number: u64,
    /// The id of the server cluster on which this record was written.
    pub cluster: u64,
    /// The fencing token epoch, if known.
    pub epoch: Option<u64>,
    /// The number of the lost generation that this one replaces, if known.
    pub after: Option<u64>,
}

/// The store generation found when joining, and whether data was lost since the previous join.
#[derive(Debug, Clone, Copy)]
pub struct JoinedGeneration {
    /// The current store generation.
    pub life: StoreGeneration,
    /// The id of the server cluster.
    pub cluster: u64,
    /// The epoch, if it can be trusted. An epoch restored onto other servers may be outdated.
    pub epoch: Option<u64>,
    /// Data was lost since this process last joined.
    pub rolled_back: bool,
}

impl StoreGeneration {
    /// Encodes the generation record for the store.
    pub fn value(self) -> Vec<u8> {
        encode(&self)
    }
}

impl JoinedGeneration {
    /// Describes a join of the server cluster `cluster`, whose generation record is `stored`.
    pub fn new(stored: Option<StoreGeneration>, cluster: u64, rolled_back: bool) -> Self {
        let life =
            stored.unwrap_or(StoreGeneration { number: 0, cluster, epoch: None, after: None });
        let epoch = life.epoch.filter(|_| life.cluster == cluster);
        Self { life, cluster, epoch, rolled_back }
    }

    /// Checks that claims may be granted.
    ///
    /// # Errors
    /// Returns [`MembershipError::Unavailable`] if the epoch is unknown.
    pub fn require_epoch(&self, backend: &'static str) -> Result<(), MembershipError> {
        if self.epoch.is_some() {
            return Ok(());
        }

        let reason = "the store's fencing token epoch is not known, so singletons and strict children cannot \
             start: if the store is new, run `pogo init --backend URL` or add `new=yes` to the URL; otherwise set the epoch \
             with `pogo epoch`";
        Err(MembershipError::Unavailable { backend, reason: reason.to_owned() })
    }

    /// Returns the stored epoch, if there is one.
    pub fn token_epoch(&self) -> Option<TokenEpoch> {
        let counter = self.epoch.map(|_| self.life.number);
        Some(TokenEpoch { number: self.life.epoch?, counter })
    }

    /// Returns the generation record that raises the epoch to `at_least`, or `None` if it is high
    /// enough. `number` must be random. An unknown epoch also reaches [`first_epoch`].
    pub fn raised(&self, at_least: u64, number: u64, now: WallTime) -> Option<StoreGeneration> {
        let epoch =
            Some(if self.epoch.is_some() { at_least } else { at_least.max(first_epoch(now)) });
        let next =
            StoreGeneration { number, cluster: self.cluster, epoch, after: Some(self.life.number) };
        (self.life.epoch.unwrap_or(0) < at_least).then_some(next)
    }

    /// Returns the fencing token for a claim created at `revision`, or `None` if the epoch is
    /// unknown.
    pub fn token(&self, revision: i64) -> Option<FencingToken> {
        Some(FencingToken::of(self.epoch?, u64::try_from(revision).ok()?))
    }
}

impl KnownState {
    /// Records a completed join. `revision` and `witnesses` include its first snapshot.
    pub fn record_join(
        &mut self,
        joined: &JoinedGeneration,
        incarnation: Incarnation,
        revision: i64,
        witnesses: Witnesses,
    ) {
        self.life = Some((joined.life, joined.cluster));
        self.epoch = self.epoch.max(joined.epoch);
        self.revision = revision;
        self.witnesses = witnesses;
        self.incarnation = incarnation;
    }

    /// Returns whether the store has lost data since the last join. The arguments are those of
    /// [`next`](Self::next).
    pub fn has_lost(&self, there: Option<StoreGeneration>, is_older: bool) -> bool {
        self.life.is_some_and(|(known, _)| {
            is_older || there.is_none_or(|there| there.number != known.number)
        })
    }

    /// Decides whether the stored generation record must be replaced. Returns `None` if it is up to
    /// date.
    ///
    /// `is_older` means that the server cluster has changed or known writes are missing.
    /// `first_epoch` is set if the operator has declared the store new (see [`first_epoch`]).
    pub fn next(
        &self,
        there: Option<StoreGeneration>,
        is_older: bool,
        first_epoch: Option<u64>,
    ) -> Option<NextGeneration> {
        let has_lost = self.has_lost(there, is_older);
        let epoch = there.and_then(|there| there.epoch);

        let raised = match (epoch, self.epoch) {
            (Some(there), Some(known)) if known > there || (known == there && has_lost) => {
                Some(known + 1)
            }
            (None, Some(known)) => Some(known + 1),
            (None, None) if !has_lost => first_epoch,
            _ => None,
        };

        // Keep a generation that another member started after the same loss, even if its revision
        // is low.
        let is_next = self
            .life
            .is_some_and(|(known, _)| there.is_some_and(|there| there.after == Some(known.number)));
        let is_stale = has_lost && is_older && !is_next;
        if raised.is_none() && there.is_some() && !is_stale {
            return None;
        }

        let epoch = raised.or_else(|| epoch.map(|epoch| epoch + u64::from(is_stale)));
        Some(NextGeneration { epoch, settles: has_lost || self.epoch.is_some() })
    }
}

/// Returns the initial epoch of a new store: the number of six-hour periods since the start
/// of 2025.
///
/// Tokens therefore still increase if a store is wiped while it is declared new, unless the
/// previous generation started in the same period.
pub fn first_epoch(now: WallTime) -> u64 {
    const START: u64 = 1_735_689_600_000;
    const QUARTER: u64 = 6 * 60 * 60 * 1_000;
    (now.as_millis().saturating_sub(START) / QUARTER).clamp(1, LARGEST_EPOCH)
}

/// Returns a random number from the operating system, for example for a new generation.
///
/// # Errors
/// Returns [`MembershipError::Unavailable`] if the random number generator fails.
pub fn random_u64(backend: &'static str) -> Result<u64, MembershipError> {
    crate::random().map(u64::from_le_bytes).map_err(|error| MembershipError::Unavailable {
        backend,
        reason: format!("cannot get random bytes: {error}"),
    })
}

/// The parameters of the next generation record to write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextGeneration {
    /// The epoch, if known.
    pub epoch: Option<u64>,
    /// Whether older claims may still be held, so that new ones must wait for one lease period.
    pub settles: bool,
}

/// The reason why the epoch could not be increased. Nothing was changed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum EpochError {
    /// The store request failed.
    #[error(transparent)]
    Store(#[from] MembershipError),
    /// The store has no epoch, and none was specified.
    #[error(
        "the store has no epoch: specify one that is greater than the epoch (token >> 48) of \
         every fencing token issued so far, or 1 if none was issued"
    )]
    Unknown,
    /// The requested epoch is not greater than the current one, or exceeds [`LARGEST_EPOCH`].
    #[error("the current epoch is {there}: specify a higher one, at most 65535")]
    NotHigher {
        /// The current epoch.
        there: u64,
    },
    /// Another client changed the epoch concurrently.
    #[error("another client changed the epoch concurrently: check it before retrying")]
    Raced,
}

/// Returns the epoch for a manual increase: the requested one, or by default the current one
/// plus 1.
///
/// # Errors
/// Returns [`EpochError::Unknown`] if neither is given, or [`EpochError::NotHigher`] if the result
/// is out of range.
pub fn next_epoch(there: Option<u64>, requested: Option<u64>) -> Result<u64, EpochError> {
    let epoch = match (there, requested) {
        (None, None) => return Err(EpochError::Unknown),
        (Some(there), None) => there + 1,
        (_, Some(requested)) => requested,
    };

    let there = there.unwrap_or(0);
    if epoch <= there || epoch > LARGEST_EPOCH {
        return Err(EpochError::NotHigher { there });
    }
    Ok(epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn life(number: u64, epoch: impl Into<Option<u64>>) -> StoreGeneration {
        StoreGeneration { number, cluster: 7, epoch: epoch.into(), after: None }
    }

    fn knows(number: u64, epoch: impl Into<Option<u64>>) -> KnownState {
        let life = life(number, epoch);
        KnownState {
            life: Some((life, 7)),
            epoch: life.epoch,
            revision: 10,
            ..KnownState::default()
        }
    }

    fn raises(epoch: u64) -> NextGeneration {
        NextGeneration { epoch: Some(epoch), settles: true }
    }

    #[test]
    fn store_gets_a_first_epoch_only_if_declared_new() {
        let new_process = KnownState::default();
        let first = new_process.next(None, false, Some(9));
        assert_eq!(first, Some(NextGeneration { epoch: Some(9), settles: false }));
        let unknown = new_process.next(None, false, None);
        assert_eq!(unknown, Some(NextGeneration { epoch: None, settles: false }));
        // The operator declares the store new only later.
        assert_eq!(new_process.next(Some(life(1, None)), false, Some(9)), first);
        assert_eq!(new_process.next(Some(life(1, None)), false, None), None);
    }

    #[test]
    fn intact_store_keeps_its_generation() {
        assert_eq!(knows(1, 3).next(Some(life(1, 3)), false, None), None);
        assert_eq!(KnownState::default().next(Some(life(1, 3)), false, Some(9)), None);
    }

    #[test]
    fn first_member_to_rejoin_a_wiped_store_increments_its_highest_known_epoch() {
        assert_eq!(knows(1, 3).next(None, true, None), Some(raises(4)));
        assert_eq!(knows(1, 3).next(None, false, Some(9)), Some(raises(4)));
    }

    #[test]
    fn restored_backup_gets_an_epoch_above_all_known_ones() {
        assert_eq!(knows(1, 3).next(Some(life(1, 3)), true, None), Some(raises(4)));
        assert_eq!(knows(2, 5).next(Some(life(1, 2)), true, None), Some(raises(6)));
        // The restored epoch may be higher than the one that the first rejoining member knows.
        assert_eq!(knows(0, 2).next(Some(life(1, 3)), true, None), Some(raises(4)));
    }

    #[test]
    fn epoch_raised_by_another_member_is_kept() {
        assert_eq!(knows(1, 3).next(Some(life(2, 4)), false, None), None);
        // A member that saw this epoch before the loss must increase it again.
        assert_eq!(knows(1, 4).next(Some(life(2, 4)), false, None), Some(raises(5)));
    }

    #[test]
    fn generation_started_after_the_same_loss_is_kept() {
        let next_life = StoreGeneration { after: Some(1), ..life(2, 4) };
        assert_eq!(knows(1, 3).next(Some(next_life), true, None), None);
        // Restoring a backup of the new generation counts as another loss.
        assert_eq!(knows(2, 4).next(Some(next_life), true, None), Some(raises(5)));
    }

    #[test]
    fn unknown_epoch_stays_unknown_after_a_wipe() {
        let next = knows(1, None).next(None, true, Some(9));
        assert_eq!(next, Some(NextGeneration { epoch: None, settles: true }));
    }

    #[test]
    fn epoch_restored_onto_other_servers_grants_no_claims() {
        let joined = |cluster| JoinedGeneration::new(Some(life(1, 3)), cluster, false);
        assert!(joined(7).require_epoch("store").is_ok());
        let error = joined(8).require_epoch("store").unwrap_err();
        assert!(error.to_string().contains("`pogo epoch`"), "{error}");
    }

    #[test]
    fn join_never_lowers_the_known_epoch() {
        let mut known = knows(1, 5);
        let joined = JoinedGeneration::new(Some(life(2, 3)), 7, true);
        assert!(known.has_lost(Some(joined.life), false));
        known.record_join(&joined, Incarnation::new(1), 4, Witnesses::default());
        assert!(!known.has_lost(Some(joined.life), false));
        assert_eq!((known.epoch, known.revision), (Some(5), 4));
    }

    #[test]
    fn first_epoch_increases_with_time() {
        let day = 24 * 60 * 60 * 1_000;
        let now = 1_797_638_400_000;
        let at = |now| first_epoch(WallTime::from_millis(now));
        assert_eq!(at(now), at(now - day) + 4);
        assert_eq!((at(0), at(u64::MAX)), (1, LARGEST_EPOCH));
    }

    #[test]
    fn only_the_newest_write_is_remembered() {
        let mut witnesses = Witnesses::default();
        for (key, revision) in [("a", 3), ("b", 2), ("a", 5), ("b", 7), ("a", 6)] {
            Witnesses::note(&mut witnesses.seen, key.as_bytes(), revision);
        }
        assert_eq!(witnesses.iter().collect::<Vec<_>>(), [&(b"b".to_vec(), 7)]);
    }
}
