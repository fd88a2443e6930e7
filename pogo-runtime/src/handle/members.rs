//! Listing, cordoning, draining and forgetting members, and publishing this member's allow-lists (R28).

use std::time::Duration;

use pogo_core::{
    id::{MemberId, MemberName},
    node::{
        AllowListError, DrainReport, Drained, LeavePlan, MemberView, Reply, Request, RequestError,
    },
};

use super::supervisor::{Supervisor, unexpected};
use crate::{error::Stopped, messages::command::Command};

/// The result of a drain request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DrainOutcome {
    /// This member has drained and left.
    Drained(Drained),
    /// The request is stored, and the other member drains asynchronously.
    Asked,
}

/// # Manage members
impl<B> Supervisor<B> {
    /// Waits until this member has read the cluster's records, has met `min_members`, and views
    /// have settled once.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn ready(&self) -> Result<(), Stopped> {
        let mut ready = self.inner.ready.clone();
        ready.wait_for(|ready| *ready).await.map_err(|_closed| Stopped)
    }

    /// Returns this member as others see it. That includes any suffix added to its name, and its
    /// advertised address if the backend has one.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn me(&self) -> Result<MemberView, Stopped> {
        // The member list includes the local member from its join until it stops.
        self.inner
            .ask(Command::Members)
            .await?
            .into_iter()
            .find(|member| member.is_me)
            .ok_or(Stopped)
    }

    /// Lists the members known to this member, sorted by name.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn members(&self) -> Result<Vec<MemberView>, Stopped> {
        self.inner.ask(Command::Members).await
    }

    /// Stops placing new children on a member. Its current children keep running.
    ///
    /// # Errors
    /// Returns a [`RequestError`]. Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn cordon(&self, member: &MemberName) -> Result<(), RequestError> {
        of_member(self.inner.request(Request::Cordon(member.clone())).await?)
    }

    /// Undoes [`cordon`](Self::cordon). Also ends a member's probation, and readmits a member that
    /// returned after [`forget`](Self::forget).
    ///
    /// # Errors
    /// Returns a [`RequestError`]. Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn uncordon(&self, member: &MemberName) -> Result<(), RequestError> {
        of_member(self.inner.request(Request::Uncordon(member.clone())).await?)
    }

    /// Previews where a member's children would move if it left. Returns `None` if no live member
    /// has that name.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn plan_leave(&self, member: &MemberName) -> Result<Option<LeavePlan>, Stopped> {
        let member = member.clone();
        self.read(move |node| node.plan_leave(&member)).await
    }

    /// Asks another member to move its children elsewhere within the given time, and to leave.
    ///
    /// Returns once the request is stored; [`last_drain`](Self::last_drain) has the result once the member has left.
    /// If `member` is this member, returns when its children are ready elsewhere or the time is over.
    ///
    /// # Errors
    /// Returns a [`RequestError`]. Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn drain(
        &self,
        member: &MemberName,
        within: Duration,
    ) -> Result<DrainOutcome, RequestError> {
        let report = request_drain(self, member, within).await?;
        Ok(report.map_or(DrainOutcome::Asked, |report| DrainOutcome::Drained(report.children)))
    }

    /// Returns the result of the latest [drain](Self::drain) of another member with this name, and the process that was
    /// drained. The result arrives just before that process leaves.
    ///
    /// Returns `None` if the drain was not requested through another member, or if the process failed first.
    /// Each member keeps the 16 latest results in memory.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn last_drain(
        &self,
        member: &MemberName,
    ) -> Result<Option<(MemberId, DrainReport)>, Stopped> {
        let member = member.clone();
        self.read(move |node| node.last_drain(&member)).await
    }

    /// Stops counting a failed member towards quorums, so that another machine can take its place.
    ///
    /// If a member with this name returns, it is cordoned and part of no quorum until
    /// [`uncordon`](Self::uncordon) readmits it. The request is idempotent.
    ///
    /// If the unreachable members are enough for a quorum, first make sure that they are shut
    /// down. Behind a partition they would not learn of the request, and children would run twice.
    ///
    /// # Errors
    /// Returns a [`RequestError`], for example if the member is live or unknown.
    /// Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn forget(&self, member: &MemberName) -> Result<(), RequestError> {
        of_member(self.inner.request(Request::Forget(member.clone())).await?)
    }

    /// Calls [`Child::allow_list`](crate::Child::allow_list) again for every kind, and publishes the lists. A
    /// kind that returns `None` keeps its previous list. Children that this member has rejected
    /// through [`Child::accepts`](crate::Child::accepts) are checked again.
    ///
    /// A running child that is no longer allowed moves to a member that allows it. If there is
    /// none, the child keeps running here.
    ///
    /// # Errors
    /// Returns [`AllowListError`] if the lists cannot be published. Nothing was changed.
    ///
    /// # Cancel safety
    /// The lists may be published even if the future is dropped.
    pub async fn refresh_allow_lists(&self) -> Result<(), AllowListError> {
        let lists = self.inner.kinds.allow_lists();
        let result = self.inner.ask(|reply| Command::AllowLists(lists, reply)).await;
        result.unwrap_or(Err(AllowListError::Stopped))
    }
}

fn of_member(reply: Reply) -> Result<(), RequestError> {
    let Reply::Member(result) = reply else { return Err(unexpected(&reply)) };
    result
}

/// Requests a drain. Returns its report for this member, and `None` for another.
///
/// # Errors
/// Returns the same errors as [`drain`](Supervisor::drain).
///
/// # Cancel safety
/// Dropping the future does not cancel the drain.
pub async fn request_drain<B>(
    member: &Supervisor<B>,
    name: &MemberName,
    within: Duration,
) -> Result<Option<DrainReport>, RequestError> {
    let request = Request::Drain { member: name.clone(), deadline: within };
    let reply = member.inner.request(request).await?;
    if let Reply::DrainReport(report) = reply {
        return Ok(Some(*report));
    }
    of_member(reply).map(|()| None)
}
