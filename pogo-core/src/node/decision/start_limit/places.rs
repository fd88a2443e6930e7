//! Counts the children of one kind that are about to start on this member, and orders those that wait.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
};

use crate::{id::ChildId, mutant::is_mutated};

/// How far a child has come on its way to a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// It must move here, and keeps running on its holder until this member requests it.
    HeldBack,
    /// It is requested, or is being prepared without a place.
    Expected,
    /// It needs only a place.
    Queued,
    /// It has a place, and is being prepared.
    Admitted,
    /// Its run is launched and not ready.
    Starting,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) stage: Stage,
    /// Whether the previous run ended before it was ready. Such a start may hang again.
    pub(super) is_retry: bool,
}

impl Position {
    pub(super) const fn first(stage: Stage) -> Self {
        Self { stage, is_retry: false }
    }

    const fn retry(stage: Stage) -> Self {
        Self { stage, is_retry: true }
    }
}

/// The places of one kind.
#[derive(Debug, Clone)]
pub(super) struct Places {
    limit: usize,
    /// Each child's position, with the ticket that it got on reaching that position.
    children: BTreeMap<ChildId, (Position, u64)>,
    /// The children in each position, in the order of their tickets.
    lines: BTreeMap<Position, BTreeSet<(u64, ChildId)>>,
    next_ticket: u64,
    /// Whether a retry has started since the last held-back child had its turn.
    has_retried: bool,
    /// The held-back child that this member has requested last, until it starts.
    requested: Option<ChildId>,
}

impl Places {
    pub(super) const fn new(limit: NonZeroU32) -> Self {
        Self {
            limit: limit.get() as usize,
            children: BTreeMap::new(),
            lines: BTreeMap::new(),
            next_ticket: 0,
            has_retried: false,
            requested: None,
        }
    }

    pub(super) fn position(&self, id: &ChildId) -> Option<Position> {
        self.children.get(id).map(|(position, _)| *position)
    }

    pub(super) fn stages(&self) -> impl Iterator<Item = (&ChildId, Stage)> {
        self.children.iter().map(|(id, (position, _))| (id, position.stage))
    }

    /// Puts a child at the end of a line, unless it is in that line already. `None` removes it.
    pub(super) fn set(&mut self, id: &ChildId, position: Option<Position>) {
        if self.position(id) == position {
            return;
        }

        if let Some((former, ticket)) = self.children.remove(id) {
            self.lines.entry(former).or_default().remove(&(ticket, id.clone()));
        }

        let has_had_turn = position.is_none_or(|position| position.stage == Stage::Starting);
        if has_had_turn && self.requested.take_if(|requested| requested == id).is_some() {
            self.has_retried = false;
        }
        if position == Some(Position::first(Stage::Starting))
            && is_mutated("any start ends the turn of a move")
        {
            self.has_retried = false;
        }
        self.has_retried |= position == Some(Position::retry(Stage::Starting));

        if let Some(position) = position {
            self.next_ticket += 1;
            self.children.insert(id.clone(), (position, self.next_ticket));
            self.lines.entry(position).or_default().insert((self.next_ticket, id.clone()));
        }
    }

    fn length(&self, position: Position) -> usize {
        self.lines.get(&position).map_or(0, BTreeSet::len)
    }

    pub(super) fn count(&self, stage: Stage) -> usize {
        self.length(Position::first(stage)) + self.length(Position::retry(stage))
    }

    pub(super) fn may_launch(&self) -> bool {
        self.count(Stage::Starting) < self.limit
    }

    /// Returns whether another child may take a place. Retries hold at most half of the places, or one.
    ///
    /// Unless the member `can_report`, the admitted children wait for the backend. They must not hold up a restart then.
    pub(super) fn has_place(&self, is_retry: bool, can_report: bool) -> bool {
        let holders: &[Stage] =
            if can_report { &[Stage::Starting, Stage::Admitted] } else { &[Stage::Starting] };
        let taken: usize = holders.iter().map(|stage| self.count(*stage)).sum();
        let by_retries: usize =
            holders.iter().map(|stage| self.length(Position::retry(*stage))).sum();

        let is_reserved = can_report && self.is_reserved_for_move();

        taken < self.limit && (!is_retry || (by_retries < (self.limit / 2).max(1) && !is_reserved))
    }

    /// Returns whether the only place must stay free for a child that moves here. Retries and moves take turns at that
    /// place, because two hanging children would otherwise never leave it.
    fn is_reserved_for_move(&self) -> bool {
        let moves = self.length(Position::first(Stage::HeldBack))
            + self.length(Position::first(Stage::Expected));

        self.limit == 1 && self.has_retried && moves > 0 && !is_mutated("moves get no turn")
    }

    /// Returns whether a child that is requested now will find a place. It goes ahead of the retries that have none.
    pub(super) fn may_request(&self) -> bool {
        let holders = self.count(Stage::Starting) + self.count(Stage::Admitted);
        let waiting = self.length(Position::first(Stage::Queued))
            + self.length(Position::first(Stage::Expected));

        holders + waiting < self.limit
    }

    /// Advances the next child that waits for a place or a request, if the limit allows. Returns it with its new stage.
    pub(super) fn advance(&mut self, can_report: bool) -> Option<(ChildId, Stage)> {
        let candidates = [
            (Position::first(Stage::Queued), Stage::Admitted, self.has_place(false, can_report)),
            (Position::retry(Stage::Queued), Stage::Admitted, self.has_place(true, can_report)),
            (Position::first(Stage::HeldBack), Stage::Expected, self.may_request()),
        ];
        let (id, position) = candidates.into_iter().find_map(|(line, stage, is_allowed)| {
            let (_, id) = self.lines.get(&line).filter(|_| is_allowed)?.first()?;
            Some((id.clone(), Position { stage, ..line }))
        })?;

        if position.stage == Stage::Expected {
            self.requested = Some(id.clone());
        }
        self.set(&id, Some(position));
        Some((id, position.stage))
    }
}
