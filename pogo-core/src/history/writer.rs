//! The entries that one instance appends to its child's history.
//!
//! An entry counts at most one checkpoint more than the backend has acknowledged. Failed and repeated writes therefore
//! do not lengthen a history.
//!
//! # Quorum checkpoints
//!
//! An earlier instance may have left an unacknowledged checkpoint on a minority, where a quorum read misses it. That entry
//! must never replace an acknowledged one. Let `n` be the count that a new instance inherits:
//!
//! * An instance writes the count `k + 1` only after it has stored the count `k` on a quorum.
//! * Its read includes a member of every quorum, so no earlier entry has a count above `n + 1`.
//! * It therefore writes its first checkpoint with the counts `n`, `n + 1` and `n + 2`, and acknowledges only the last.
//!
//! An instance whose first write is an alarm change or a completion does the same. Apart from that, these do not count.

use bytes::Bytes;

use super::{
    Alarm, Branch, Content, Entry, History, Life, Replica, SpecPosition,
    entry::deleted_until,
    order::{Origin, Position},
};
use crate::{
    id::{BootId, Kind},
    mutant::is_mutated,
    packed::RecordError,
    record::Stamp,
};

/// The process that writes an entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Author {
    pub(crate) boot: BootId,
    /// The instance's launch time in milliseconds. It keeps branches distinct if the member has forgotten the child.
    pub(crate) launched: u64,
    /// The number of previous holders that crashed before any entry was known, and that no replica has counted.
    pub(crate) early_crashes: u8,
}

/// The reason for an entry, which determines how far it advances the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// A checkpoint that the run waits for.
    Checkpoint,
    /// A change of the alarm, which repeats the stored state.
    Alarm(Content),
    /// The completion of the child, which has no state and no alarm.
    Completion,
    /// The final state of the instance, or its lack of state.
    Final(Content),
    /// The final state of a losing instance, which is stored as a fork.
    Fork(Content),
}

impl Step {
    /// Returns whether the entry counts as stored only if every successor will find it.
    pub(crate) const fn is_acknowledged(self) -> bool {
        matches!(self, Self::Checkpoint | Self::Alarm(_) | Self::Completion)
    }
}

/// An entry that is about to be written.
#[derive(Debug, Clone)]
pub(crate) struct Draft {
    pub(crate) kind: Kind,
    /// The life of the instance's spec version.
    pub(crate) life: Life,
    pub(crate) step: Step,
    /// Whether only a quorum can acknowledge the entry.
    pub(crate) needs_quorum: bool,
    pub(crate) state: Bytes,
    pub(crate) alarm: Alarm,
}

/// One instance's position in its child's history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Writer {
    /// The last entry that the instance issued or inherited, without its value.
    tip: Option<Entry>,
    /// The number of checkpoints that the instance inherited.
    inherited: u64,
    /// The number of checkpoints in the instance's last acknowledged entry.
    acknowledged: Option<u64>,
    /// The term of the instance's entries.
    term: u64,
    /// The branch of the instance's entries, once it has issued one.
    branch: Option<Branch>,
}

impl Writer {
    /// The writer of an instance that has inherited and issued nothing.
    pub(crate) const NONE: Self =
        Self { tip: None, inherited: 0, acknowledged: None, term: 0, branch: None };

    /// Creates the writer of an instance that starts from the head of `replica`.
    pub(crate) fn new(replica: &Replica, life: Life) -> Self {
        let tip = replica.head(life).map(|head| Entry { value: None, ..head.clone() });
        let position = tip.as_ref().map_or_default(|tip| tip.history.position);
        let term = position.term.saturating_add(1 + u64::from(replica.failovers));
        Self { tip, inherited: position.checkpoints, acknowledged: None, term, branch: None }
    }

    /// Returns whether the instance has issued or inherited `entry` or a descendant.
    pub(crate) fn knows(&self, entry: &Entry) -> bool {
        self.tip.as_ref().is_some_and(|tip| tip.history.contains(&entry.history))
    }

    /// Returns whether `entry` is the last one that the instance issued or inherited.
    pub(crate) fn is_at(&self, entry: &Entry) -> bool {
        self.tip.as_ref().is_some_and(|tip| tip.version == entry.version)
    }

    /// Returns the alarm of the last entry that the instance issued or inherited.
    pub(crate) fn alarm(&self) -> Option<Alarm> {
        self.tip.as_ref()?.alarm
    }

    /// Returns whether the backend has acknowledged a checkpoint or an alarm change of this instance.
    pub(crate) const fn has_committed(&self) -> bool {
        self.acknowledged.is_some()
    }

    /// Returns whether the last entry counts a checkpoint that the instance has neither inherited nor had acknowledged.
    pub(crate) fn counts_unconfirmed_checkpoint(&self) -> bool {
        let confirmed = self.acknowledged.unwrap_or(self.inherited);
        self.tip.as_ref().is_some_and(|tip| tip.history.position.checkpoints > confirmed)
    }

    /// Returns whether the stored entry `head` makes this instance outdated. That is true of a checkpoint or alarm that
    /// it does not know, even a missing one, of a completion, of an operator's decision, and of any entry of a later life.
    pub(crate) fn is_outdated_by(&self, head: &Entry, life: Life) -> bool {
        let is_missing =
            |missing: &History| self.tip.as_ref().is_none_or(|tip| missing.replaces(&tip.history));
        let is_committed = head.content == Content::Checkpoint
            || head.has_alarm_change()
            || head.missing.as_deref().is_some_and(is_missing);
        !self.knows(head) && (is_committed || self.is_overruled(head, life))
    }

    /// Returns whether `head` makes this instance outdated even if the child allows concurrent writers.
    pub(crate) fn is_overruled(&self, head: &Entry, life: Life) -> bool {
        let decisions = self.tip.as_ref().map_or(0, |tip| tip.history.position.decisions);
        head.history.position.decisions > decisions
            || head.history.is_completion
            || head.history.life.excludes(life)
    }

    /// Issues the instance's next entry, with a stamp above `stored`.
    ///
    /// If the head of `replica` comes from another instance, the entry replaces it without descending from it.
    pub(crate) fn append(
        &mut self,
        replica: &mut Replica,
        draft: Draft,
        author: Author,
        stored: Option<Stamp>,
    ) -> Result<Entry, RecordError> {
        let Draft { kind, mut life, step, needs_quorum, state, alarm } = draft;

        // If the spec's tombstone has been collected, only the state's shows that an earlier life has ended.
        let tombstone =
            stored.map(|stamp| stamp.version).filter(|version| version.is_of_tombstone());
        let deleted = tombstone
            .map(|version| deleted_until(version).unwrap_or_else(|| SpecPosition::of(version)));
        let end = deleted.max(replica.head(life).and_then(|head| head.history.life.after));
        life.after = life.after.max(end.filter(|end| *end < life.at));

        // Such a holder may have left an unacknowledged first entry, which this instance must outrank.
        if author.early_crashes > 0 && !is_mutated("first checkpoints tie") {
            self.term = self.term.max(1 + u64::from(author.early_crashes));
        }

        let content = match step {
            Step::Checkpoint => Content::Checkpoint,
            Step::Completion => Content::Empty,
            Step::Alarm(content) | Step::Final(content) | Step::Fork(content) => content,
        };
        let is_rival = |head: &&Entry| !self.knows(head) && !matches!(step, Step::Fork(_));
        let rival = replica.head(life).filter(is_rival).map(|head| head.history.position);
        let mut position =
            self.next_position(step, needs_quorum, content, rival.unwrap_or_default());
        position.sequence = position.sequence.max(replica.highest).saturating_add(1);

        let branch = self.branch.unwrap_or_else(|| self.choose_branch(replica, author, life));
        let mut history = match &self.tip {
            Some(tip) => tip.history.descendant(life, position, branch),
            None => History::root(life, position, branch),
        };
        history.is_completion = step == Step::Completion;
        if needs_quorum {
            history.origin = Origin::Quorum;
        }

        let offset = self.tip.as_ref().map_or(0, Entry::offset).max(history.life.first_clock());
        let hlc = offset.saturating_add(position.checkpoints);
        let mut entry = Entry::new(kind, content, history, state, Some(alarm), hlc)?;

        let tip_version = self.tip.as_ref().map(|tip| tip.version);
        entry.raise_above(replica.barrier(life, stored).max(tip_version));

        replica.highest = position.sequence;
        replica.own = Some((branch, position.sequence));
        self.tip = Some(Entry { value: None, ..entry.clone() });
        self.branch = Some(branch);
        Ok(entry)
    }

    /// Returns a position that is at least as high as the tip and `rival` in every field.
    fn next_position(
        &self,
        step: Step,
        needs_quorum: bool,
        content: Content,
        rival: Position,
    ) -> Position {
        let tip = self.tip.as_ref().map_or_default(|tip| tip.history.position);
        let after = |count: u64| count.saturating_add(1);

        // An instance's first write to a quorum always counts, so that it outranks what a predecessor left on a minority.
        let counts_on_quorum =
            needs_quorum && (step == Step::Checkpoint || !self.outranks_predecessors());
        let checkpoints = if counts_on_quorum {
            self.acknowledged.map_or(self.inherited, after)
        } else if step == Step::Checkpoint {
            after(self.acknowledged.unwrap_or(self.inherited).max(rival.checkpoints))
        } else {
            0
        };
        let min_checkpoints = u64::from(content == Content::Checkpoint);

        // Starting empty must not outrank what a duplicate hands over next.
        let term = if step == Step::Final(Content::Empty) { 0 } else { self.term };

        Position {
            decisions: tip.decisions.max(rival.decisions),
            checkpoints: checkpoints
                .max(min_checkpoints)
                .max(tip.checkpoints)
                .max(rival.checkpoints),
            term: term.max(tip.term).max(rival.term),
            sequence: tip.sequence,
        }
    }

    /// Continues this member's previous branch if possible, so that a child that stays on one member needs only one.
    fn choose_branch(&self, replica: &Replica, author: Author, life: Life) -> Branch {
        let is_continued = |(branch, sequence): &(Branch, u64)| {
            self.tip.as_ref().is_some_and(|tip| tip.history.reaches(*branch, *sequence))
        };
        let fresh = || Branch::new(author.boot, &[author.launched, replica.highest, life.at.1]);
        replica.own.filter(is_continued).map_or_else(fresh, |(branch, _)| branch)
    }

    /// Records that the backend has acknowledged `entry`. Returns whether that completes its write.
    /// If not, the same state must be appended again.
    pub(crate) fn acknowledge(&mut self, entry: &Entry) -> bool {
        let count = entry.history.position.checkpoints;
        self.acknowledged = self.acknowledged.max(Some(count));
        entry.history.origin != Origin::Quorum || self.outranks_predecessors()
    }

    /// Returns whether an acknowledged entry outranks whatever earlier instances have left on a minority.
    fn outranks_predecessors(&self) -> bool {
        self.acknowledged >= Some(self.inherited.saturating_add(2))
    }
}
