//! Decides whether a voluntary stop may begin. A drain overrides the decision at its deadline.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::placement::disruption_budget;

/// The reason why a healthy child is not stopped yet for a move or a drain.
// Reports contain the index of the variant, so add new variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum StopDelay {
    /// The child holds a busy guard.
    Busy,
    /// The child has read a request whose caller is still waiting.
    Request,
    /// The child has state, and the backend cannot store it now.
    Storage,
    /// The child has state, and the state of other children is still being stored.
    Backlog,
    /// Other children of its `spread` group are starting or moving.
    Group,
    /// The new member has not requested the child yet. It limits the children on their way, by `max_moves` and `max_starts`.
    MoveLimit,
}

impl fmt::Display for StopDelay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Busy => "the child is busy",
            Self::Request => "a caller is waiting for the child's reply",
            Self::Storage => "the child's state cannot be stored now",
            Self::Backlog => "the state of other children is still being stored",
            Self::Group => "another child of its spread group is starting or moving",
            Self::MoveLimit => {
                "the new member has not requested it yet, because `max_moves` or `max_starts` limits how many children it takes at once"
            }
        })
    }
}

/// Everything that decides a voluntary stop.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Facts {
    /// Whether the run holds a busy guard.
    pub(in crate::node) is_busy: bool,
    /// Whether the successor's member has requested the child, or the stop needs no successor.
    pub(in crate::node) is_requested: bool,
    pub(in crate::node) storage: Storage,
    /// The `spread` group, if the stop would take a ready child from one.
    pub(in crate::node) group: Option<Group>,
    /// Whether the child would get no successor, while other children of its group have yet to move.
    pub(in crate::node) is_needed_by_group: bool,
    pub(in crate::node) requests: Requests,
}

/// Whether the backend can take the child's state. A stateless child always has `Available`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Storage {
    Available,
    Congested,
    Failing,
}

/// A `spread` group as one of its ready children sees it. Broken children are not counted.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Group {
    pub(in crate::node) size: usize,
    /// The children that are starting or moving.
    pub(in crate::node) down: usize,
    /// The other children whose holders have announced a stop.
    pub(in crate::node) announced: usize,
    /// Those of them that have a lower id, and therefore precedence.
    pub(in crate::node) preceding: usize,
    pub(in crate::node) announcement: Announcement,
}

/// The progress of this member's own announcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Announcement {
    None,
    Sent,
    /// Every other holder has seen it, so this member knows all concurrent announcements.
    Seen,
}

/// What is known about the requests that the run has read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::node) enum Requests {
    /// The driver has not said yet.
    #[default]
    Unknown,
    /// A caller is waiting.
    Open,
    /// No caller is waiting, and the run reads no further request.
    Answered,
}

/// How far a stop has advanced. Each stage includes the earlier ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::node) enum Stage {
    #[default]
    Waiting,
    /// The stop is announced, and takes one place in its group's budget.
    Announced,
    /// The run finishes the requests that it has read.
    Quiescing,
    Stopping,
}

/// The stage that a stop may have now, and what keeps it from advancing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) struct Verdict {
    pub(in crate::node) stage: Stage,
    /// `None` if the stop begins, or waits only for a prompt response of the driver or of other holders.
    pub(in crate::node) delay: Option<StopDelay>,
}

/// Returns how far a voluntary stop may advance.
pub(in crate::node) fn decide(facts: &Facts) -> Verdict {
    let wait = |stage, delay| Verdict { stage, delay: Some(delay) };
    // A guard that belongs to an open request must not reopen the mailbox, or steady traffic would postpone the stop.
    if facts.is_busy && facts.requests != Requests::Open {
        return wait(Stage::Waiting, StopDelay::Busy);
    }
    if facts.storage == Storage::Failing {
        return wait(Stage::Waiting, StopDelay::Storage);
    }
    if facts.is_needed_by_group {
        return wait(Stage::Waiting, StopDelay::Group);
    }
    if let Some(verdict) = facts.group.and_then(wait_for_group) {
        return verdict;
    }
    let admitted = if facts.group.is_some() { Stage::Announced } else { Stage::Waiting };
    if !facts.is_requested {
        return wait(admitted, StopDelay::MoveLimit);
    }
    if facts.storage == Storage::Congested {
        return wait(admitted, StopDelay::Backlog);
    }
    match facts.requests {
        Requests::Unknown => Verdict { stage: Stage::Quiescing, delay: None },
        Requests::Open => wait(Stage::Quiescing, StopDelay::Request),
        Requests::Answered => Verdict { stage: Stage::Stopping, delay: None },
    }
}

/// Returns the verdict if the group's budget does not admit the stop yet.
fn wait_for_group(group: Group) -> Option<Verdict> {
    let places = disruption_budget(group.size).saturating_sub(group.down);
    let rivals =
        if group.announcement == Announcement::None { group.announced } else { group.preceding };
    if rivals >= places {
        return Some(Verdict { stage: Stage::Waiting, delay: Some(StopDelay::Group) });
    }
    // A rival without precedence may have passed already. Otherwise it withdraws its announcement.
    let is_clear = group.announcement == Announcement::Seen && group.announced < places;
    (!is_clear).then_some(Verdict { stage: Stage::Announced, delay: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FREE: Facts = Facts {
        is_busy: false,
        is_requested: true,
        storage: Storage::Available,
        group: None,
        is_needed_by_group: false,
        requests: Requests::Answered,
    };

    fn in_group(size: usize, [down, announced, preceding]: [usize; 3], it: Announcement) -> Facts {
        Facts { group: Some(Group { size, down, announced, preceding, announcement: it }), ..FREE }
    }

    #[test]
    fn each_condition_alone_delays_the_stop() {
        assert_eq!(decide(&FREE), Verdict { stage: Stage::Stopping, delay: None });
        for (facts, delay) in [
            (Facts { is_busy: true, ..FREE }, StopDelay::Busy),
            (Facts { requests: Requests::Open, ..FREE }, StopDelay::Request),
            (Facts { storage: Storage::Failing, ..FREE }, StopDelay::Storage),
            (Facts { storage: Storage::Congested, ..FREE }, StopDelay::Backlog),
            (in_group(3, [1, 0, 0], Announcement::Seen), StopDelay::Group),
            (Facts { is_needed_by_group: true, ..FREE }, StopDelay::Group),
            (Facts { is_requested: false, ..FREE }, StopDelay::MoveLimit),
        ] {
            let verdict = decide(&facts);
            assert_eq!(verdict.delay, Some(delay));
            assert!(verdict.stage < Stage::Stopping, "{facts:?}");
        }
    }

    #[test]
    fn guard_of_an_open_request_keeps_the_run_quiescing() {
        let facts = Facts { is_busy: true, requests: Requests::Open, ..FREE };
        assert_eq!(decide(&facts).stage, Stage::Quiescing);
    }

    #[test]
    fn large_group_moves_a_quarter_at_once() {
        let stage = |down| decide(&in_group(20, [down, 0, 0], Announcement::Seen)).stage;
        assert_eq!([stage(4), stage(5)], [Stage::Stopping, Stage::Waiting]);
    }

    #[test]
    fn concurrent_announcements_leave_one_holder_and_stop_none() {
        let stage = |counts, it| decide(&in_group(2, counts, it)).stage;
        assert_eq!(stage([0, 1, 0], Announcement::Seen), Stage::Announced);
        assert_eq!(stage([0, 1, 1], Announcement::Seen), Stage::Waiting);
        assert_eq!(stage([0, 1, 0], Announcement::None), Stage::Waiting);
        assert_eq!(stage([0, 0, 0], Announcement::Sent), Stage::Announced);
        assert_eq!(stage([0, 0, 0], Announcement::Seen), Stage::Stopping);
    }

    #[test]
    fn delay_is_displayed_as_its_reason() {
        assert_eq!(StopDelay::Busy.to_string(), "the child is busy");
    }
}
