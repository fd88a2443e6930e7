//! Derives the problems and notices of the status from the health of the quorum.

use pogo_core::{membership::QuorumHealth, node::MemberView};

use crate::status::{ClusterStatus, POSSIBLE_LOSS, Problem};

impl ClusterStatus {
    /// Adds a lost quorum and the unusable voters, unless another problem already reports them.
    pub(super) fn with_quorum(
        mut self,
        members: &[MemberView],
        quorum: Option<QuorumHealth>,
    ) -> Self {
        let Some(quorum) = quorum else { return self };
        for (name, reason) in quorum.unusable.iter().rev() {
            let is_known = |it: &Problem| {
                it.child.is_none()
                    && it.member.as_ref() == Some(name)
                    && matches!(&*it.status, "failed" | "degraded")
            };
            if !self.problems.iter().any(is_known) {
                self.problems.insert(0, Problem::of_member(name, "unusable-voter", reason));
            }
        }
        if quorum.is_lost()
            && self.problems.iter().all(|it| it.status != "no-quorum")
            && let Some(me) = members.iter().find(|it| it.is_me)
        {
            let reason = format!("too few voters can store writes: {quorum}");
            self.problems.insert(0, Problem::of_member(&me.id.name, "no-quorum", reason));
        }
        let waiting = quorum.candidates.iter();
        self.notices.extend(
            waiting.map(|(name, reason)| format!("the member {name} waits to vote: {reason}")),
        );
        self.notices.extend(quorum.may_have_lost_writes.then(|| POSSIBLE_LOSS.to_owned()));
        self.healthy &= self.problems.is_empty();
        self.quorum = Some(quorum);
        self
    }
}
