//! Declared sets: the API that makes children equal to a list of specs (R33).

mod amendment;
mod steps;

use std::{collections::BTreeMap, sync::Arc};

use pogo_core::{
    id::{ChildId, IdError, MemberName, SetName},
    membership::MembershipError,
    node::{RequestError, StartChildError},
    spec::{ChildSpec, limits},
};

use crate::{
    LOG,
    error::Stopped,
    handle::{access::Access, entity_support::detached, supervisor::Supervisor},
};

/// Options of [`Supervisor::apply`]. By default, it only creates and replaces children.
///
/// Without revisions, the latest write to each child wins. Pruning with an empty list needs a `set`. It stops all
/// children of that set, but the set's revision is remembered for ever.
///
/// The HTTP route `POST /v1/apply` takes the same options. The body is `{"specs": [...], "keep": [...]}`, and the
/// other options are query parameters. The status is 200 even if some changes failed, so check `failed`. If the call
/// names no set, the field `sets` says which set each listed child belongs to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ApplyOptions {
    /// The set that the listed children join. Without one, each child stays in its current set.
    pub set: Option<SetName>,
    /// The revision of the list. It requires `set`. Once a set has a revision, every list needs one.
    pub revision: Option<u64>,
    /// Stops the set's children that are not listed. Without a set, this covers every child that is
    /// in no set and was not created on demand.
    pub prune: bool,
    /// Returns the difference without changing anything.
    pub dry_run: bool,
    /// Children that `prune` spares, for a list that is applied in several calls.
    pub keep: Vec<ChildId>,
}

/// The difference between a list and the cluster. Children are in the order of the list, and
/// stopped children are sorted by id.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ApplyReport {
    /// Children that did not exist.
    pub created: Vec<ChildId>,
    /// Children whose spec was replaced.
    pub changed: Vec<ChildId>,
    /// Children that were pruned, except jobs that had already finished.
    pub stopped: Vec<ChildId>,
    /// Children that already had the listed spec, including finished jobs.
    pub unchanged: Vec<ChildId>,
    /// The former spec of each child in `changed`.
    pub previous: Vec<Arc<ChildSpec>>,
    /// The children in `changed` and `unchanged` that had finished before the call.
    pub finished: Vec<ChildId>,
    /// The set of each listed child that is in one. It is empty if the options name a set.
    pub sets: BTreeMap<ChildId, SetName>,
    /// Changes that were refused or not confirmed. See [`ApplyError::Incomplete`].
    pub failed: Vec<(ChildId, StartChildError)>,
    /// The set's newer revision, if it has one. The call made no changes after it found that revision.
    pub superseded_by: Option<u64>,
    /// The members that must agree before this list replaces another one of the same revision. If there are any, the call
    /// has changed nothing yet. See [`Supervisor::apply_set`].
    pub waits_for: Vec<MemberName>,
}

/// An error from applying a list of specs. The call is idempotent, so it can always be repeated.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ApplyError {
    /// The set's name is invalid. Nothing was changed.
    #[error(transparent)]
    Name(#[from] IdError),
    /// The options have a revision but no set. Nothing was changed.
    #[error("a revision belongs to a set: name the set, or omit the revision")]
    RevisionWithoutSet,
    /// An empty list would prune the whole scope. Nothing was changed.
    #[error("the list is empty, so pruning would stop every child: name a set, or stop them by id")]
    EmptyList,
    /// A list with a revision exceeds [`limits::SET_CHILDREN`]. Nothing was changed.
    #[error("the list has {count} children, at most {max} are allowed: use several sets", max = limits::SET_CHILDREN)]
    TooManyChildren {
        /// The number of listed children.
        count: usize,
    },
    /// The set has another list under the same revision, or the call has no revision. Nothing was
    /// changed, unless the other list was applied concurrently.
    #[error("set {set:?} already has a list with revision {current}: use a higher revision")]
    RevisionConflict {
        /// The set's name.
        set: SetName,
        /// The set's revision.
        current: u64,
    },
    /// Some changes failed, and the others were applied. If a spec failed, nothing was pruned.
    #[error("{}", describe_failures(.0))]
    Incomplete(Box<ApplyReport>),
    /// A request to the cluster has failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// A backend request failed. The list may be applied in part.
    #[error("the list may be applied in part, so apply it again: {0}")]
    Backend(MembershipError),
    /// The supervisor is stopping. The list may be applied in part.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

fn describe_failures(report: &ApplyReport) -> String {
    let first = report.failed.first().map(|(id, error)| format!("; the first is {id:?}: {error}"));
    format!("{} of the changes failed{}", report.failed.len(), first.unwrap_or_default())
}

/// # Apply a list of children
impl<B> Supervisor<B> {
    /// Makes the children of a set equal to a list that changes at run time, and returns the difference.
    ///
    /// The call creates missing children, replaces changed ones and stops the rest of the set. It
    /// leaves all other children alone. Paused children stay paused, and a finished job runs again
    /// only if its spec has changed. A stopped child keeps its stored state for the retention.
    ///
    /// Every member may make this call. Raise `revision` whenever the list changes. A call with an
    /// older revision changes nothing, and returns [`superseded_by`](ApplyReport::superseded_by).
    ///
    /// # Deploys
    /// A new release may build other specs from the same revision. If this process has started since that revision was stored,
    /// the call succeeds and returns [`waits_for`](ApplyReport::waits_for). The member then applies the list in the background,
    /// once every live member that applies the set has passed the same list. A rollback works in the same way.
    ///
    /// If this member cannot run its children and has halted a rollout, a call that would replace specs first waits up to
    /// 60 s for another caller to store the revision.
    ///
    /// # Errors
    /// Returns [`ApplyError::Incomplete`] if a spec is refused, for example because its child is in
    /// another set. The other specs are then applied, but no child is stopped.
    ///
    /// Returns [`ApplyError::RevisionConflict`] if this process has passed another list under the same revision. It also does if
    /// another member has stored its list first while this one ran. That conflict ends once all live callers agree, so repeat the call.
    ///
    /// # Cancel safety
    /// Dropping the future may leave the list applied in part. Repeat the call to finish it.
    pub async fn apply_set(
        &self,
        set: &str,
        revision: u64,
        specs: impl IntoIterator<Item = ChildSpec>,
    ) -> Result<ApplyReport, ApplyError> {
        let member = &self.access();
        let set = Some(set.parse()?);
        let revision = Some(revision);
        let options = ApplyOptions { set, revision, prune: true, ..ApplyOptions::default() };
        apply_for(member, Caller::Application, specs.into_iter().collect(), &options).await
    }

    /// Creates or replaces many children, as `pogo apply` does, and returns the difference.
    ///
    /// With the default options, no child is stopped. The options add a dry run, or any of the set, the revision and the
    /// pruning of [`apply_set`](Self::apply_set). A finished job runs again only if its spec has changed.
    ///
    /// # Errors
    /// Returns an [`ApplyError`], as [`apply_set`](Self::apply_set) does. Another list under an equal revision is always a
    /// conflict.
    ///
    /// # Cancel safety
    /// Dropping the future may leave the list applied in part. Repeat the call to finish it.
    pub async fn apply(
        &self,
        specs: impl IntoIterator<Item = ChildSpec>,
        options: &ApplyOptions,
    ) -> Result<ApplyReport, ApplyError> {
        let member = &self.access();
        apply_for(member, Caller::Operator, specs.into_iter().collect(), options).await
    }
}

async fn apply_for(
    member: &Access,
    caller: Caller,
    specs: Vec<ChildSpec>,
    options: &ApplyOptions,
) -> Result<ApplyReport, ApplyError> {
    let count = specs.len() + options.keep.len();
    match (&options.set, options.revision) {
        (None, Some(_)) => return Err(ApplyError::RevisionWithoutSet),
        (None, None) if options.prune && count == 0 => return Err(ApplyError::EmptyList),
        (_, Some(_)) if count > limits::SET_CHILDREN => {
            return Err(ApplyError::TooManyChildren { count });
        }
        _ => {}
    }

    let specs = member.read(move |node| node.with_default_mode(specs)).await?;
    let report = if caller == Caller::Application {
        amendment::apply_or_defer(detached(member.handle()).access(), specs, options).await?
    } else {
        run(member.clone(), caller, specs, options).await?
    };

    if let (Some(set), Some(current), false) = (&options.set, report.superseded_by, options.dry_run)
    {
        tracing::warn!(
            target: LOG,
            %set,
            revision = options.revision,
            current,
            "the list was ignored, because the set has a newer revision; to roll back, use a higher revision or \
             `Builder::declare`"
        );
    }
    Ok(report)
}

/// The origin of a list, which decides what happens if its revision has another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    /// `apply_set`, which proposes its list.
    Application,
    /// `apply`, which gets a conflict.
    Operator,
    /// `Builder::declare`, which has its own agreement (R36), or a poller's first list. Both can come from a new release.
    Declaration,
    /// A poller's later lists, which differ only because the data has changed.
    Poller,
    /// Such a list that keeps the stored manifest and its revision, because this run of the poller has written them.
    Extension,
}

/// Applies a list whose options are valid.
pub(super) async fn run(
    member: Access,
    caller: Caller,
    specs: Vec<ChildSpec>,
    options: &ApplyOptions,
) -> Result<ApplyReport, ApplyError> {
    let report = steps::run(member, caller, specs, options).await?;
    if report.failed.is_empty() { Ok(report) } else { Err(ApplyError::Incomplete(report.into())) }
}
