//! Errors from starting a supervisor and from waiting for a child.

use std::{error::Error as _, fmt, io, time::Duration};

use pogo_backend::BackendError;
use pogo_core::{
    id::{ChildId, IdError, Kind},
    membership::{Guarantee, MembershipError},
    node::{ChildInfo, StartChildError, Status},
    spec::SpecError,
};

/// An error from starting a supervisor. Nothing is left running.
///
/// `Debug` shows the message and its causes, because that format is printed if `main` returns the error.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A member name, scope, cluster name or kind is invalid.
    #[error(transparent)]
    Id(#[from] IdError),
    /// The member's labels exceed a limit.
    #[error(transparent)]
    Labels(SpecError),
    /// A builder setting is invalid.
    #[error("{setting} {reason}")]
    Setting {
        /// The name of the builder method.
        setting: &'static str,
        /// The requirement that the value violates.
        reason: &'static str,
    },
    /// A kind was registered twice.
    #[error("kind {kind:?} was registered twice")]
    DuplicateKind {
        /// The duplicate kind.
        kind: Kind,
    },
    /// An initial or declared child is invalid.
    #[error("initial child {id:?}: {source}")]
    Child {
        /// The child's id.
        id: ChildId,
        /// The validation error.
        source: StartChildError,
    },
    /// Neither `backend` nor `membership` was called.
    #[error("no backend: set one with `backend` or `membership`")]
    NoBackend,
    /// The backend URL is invalid.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// The backend's claims (locks) are too weak for strict exclusivity.
    #[error("{}", weak_claims_text(backend, *claims))]
    ClaimsTooWeak {
        /// The backend's name.
        backend: &'static str,
        /// The consistency guarantee of its claims.
        claims: Guarantee,
    },
    /// The lease is too short for a strict child to stop before it expires.
    #[error(
        "leases of {ttl:?} are too short for strict children: give {backend} a ttl of 2 s or more"
    )]
    LeaseTooShort {
        /// The backend's name.
        backend: &'static str,
        /// The configured lease duration.
        ttl: Duration,
    },
    /// Quorum mode needs leases or peer probe results, and the backend provides neither.
    #[error(
        "{backend} does not support quorum mode: it provides neither leases nor peer probe results"
    )]
    QuorumNotOffered {
        /// The backend's name.
        backend: &'static str,
    },
    /// `start` was called outside a tokio runtime. Children need one to run on.
    #[error("no tokio runtime to run children on: call `start` from within one")]
    NoRuntime,
    /// The operating system could not provide a thread, a clock or random numbers.
    #[error("the operating system could not provide {what}")]
    System {
        /// The requested resource.
        what: &'static str,
        /// The system error.
        source: io::Error,
    },
    /// The backend refused the join.
    #[error("{backend} refused the join")]
    Join {
        /// The backend's name.
        backend: &'static str,
        /// The backend's error.
        source: MembershipError,
    },
    /// The join did not succeed within `join_timeout`.
    #[error("could not join the cluster via {backend} within {waited:?}{}", last_text(last.as_ref()))]
    JoinTimeout {
        /// The backend's name.
        backend: &'static str,
        /// How long the join was retried.
        waited: Duration,
        /// The error of the last attempt, if it finished.
        last: Option<MembershipError>,
    },
    /// A kind of entity must be linearizable, but would run in available mode without a store.
    #[error(
        "entities of the kind {kind:?} must be linearizable, which needs quorum mode on {backend}: add `quorum=N` to the \
         URL (1 for a single member, 2 for three members), and do not make them available in `configure`; to accept that a \
         partition loses acknowledged writes, add `accept_loss=yes` or set POGO_ACCEPT_LOSS=yes"
    )]
    NeedsQuorum {
        /// The kind.
        kind: Kind,
        /// The backend's name.
        backend: &'static str,
    },
    /// The member stores state, and an ordinary failure of its backend would lose acknowledged writes.
    #[error(
        "this member stores state, but {reason}. To accept that acknowledged writes can be lost, add `accept_loss=yes` \
         to the URL or set POGO_ACCEPT_LOSS=yes"
    )]
    #[non_exhaustive]
    MayLoseState {
        /// The cause and its remedies.
        reason: &'static str,
    },
    /// The member has a strict child, and an ordinary failure of its store would lose that child's lock.
    #[error(
        "this member has a singleton, a scheduled job or a strict child, but {reason}. To accept that it can run twice, add \
         `accept_best_effort_claims=yes` to the URL"
    )]
    #[non_exhaustive]
    MayLoseClaims {
        /// The cause and its remedies.
        reason: &'static str,
    },
    /// The member stores state, and the store has neither an epoch nor a child. It is new, or it has lost its data.
    #[error(
        "this member stores state, but {backend} has no data for this cluster. If the cluster is new, run \
         `pogo init --backend URL`, or add `new=yes` to the URL for this start. Otherwise check the URL, or restore the \
         data as docs/production/recovery.md describes"
    )]
    #[non_exhaustive]
    EmptyStore {
        /// The backend's name.
        backend: &'static str,
    },
    /// SIGTERM or Ctrl-C arrived during the join. Only process 1 gets this error, because a signal ends any other process.
    #[error("the process was asked to stop before it had joined the cluster")]
    Interrupted,
    /// A client has found no member within `join_timeout`.
    #[error(
        "this client found no member via {backend} within {waited:?}: check that the members run, and that the URL, \
         the cluster name and the scope are theirs"
    )]
    NoCluster {
        /// The backend's name.
        backend: &'static str,
        /// How long the client waited.
        waited: Duration,
    },
    /// Live members run a release that cannot form a cluster with this one.
    #[error(
        "cannot join a cluster with members older than Pogo 0.8.0 ({}): upgrade every member to 0.8.0 first, or stop all \
         members before you start this release",
        members.iter().map(pogo_core::id::MemberName::as_str).collect::<Vec<_>>().join(", ")
    )]
    UnsupportedMembers {
        /// The names of those members.
        members: Vec<pogo_core::id::MemberName>,
    },
    /// An element of the list of [`tasks`](crate::Builder::tasks) gives an invalid child id.
    #[error("task {id:?}: {source}")]
    TaskId {
        /// The invalid id.
        id: String,
        /// The validation error.
        source: IdError,
    },
    /// `Exclusivity::Singleton` is set, but the backend has neither claims nor a quorum.
    #[error(
        "singletons need a quorum on {backend}: add `quorum=N` to the URL (1 for a single member, 2 for three members)"
    )]
    SingletonNeedsQuorum {
        /// The backend's name.
        backend: &'static str,
    },
    /// [`configure`](crate::Builder::configure) names a kind whose children the builder does not declare.
    #[error(
        "`configure` names the kind {kind:?}, which this builder does not declare: use the name that you have passed to \
         `singleton`, `tasks`, `tasks_from` or `cron`"
    )]
    NothingToConfigure {
        /// The argument of `configure`.
        kind: String,
    },
    /// [`configure`](crate::Builder::configure) gives a polled list invalid settings.
    #[error("`configure` gives the kind {kind:?} invalid settings: {source}")]
    ListSettings {
        /// The kind of the polled list.
        kind: Kind,
        /// The validation error.
        source: SpecError,
    },
    /// A set has both a fixed and a polled list, which would undo each other.
    #[error("the set {kind:?} has both a fixed and a polled list: give them different names")]
    TwoLists {
        /// The kind of the polled list, which names its set.
        kind: Kind,
    },
    /// Several settings of the backend are missing or wrong. A single one has its own variant.
    #[error("{} settings of {backend} are missing or wrong: {}", problems.len(), numbered(problems))]
    #[non_exhaustive]
    MissingSettings {
        /// The backend's name.
        backend: &'static str,
        /// The problem and the remedy of each setting.
        problems: Vec<String>,
    },
    /// A kind of entity cannot be sharded, or must be.
    #[error("cannot run the kind {kind:?}: {reason}")]
    #[non_exhaustive]
    Sharding {
        /// The kind.
        kind: Kind,
        /// The cause and its remedy.
        reason: String,
    },
    /// [`isolate`](crate::Builder::isolate) names a kind that is not registered, or a kind of entity.
    #[error("cannot isolate the kind {kind:?}: {reason}")]
    #[non_exhaustive]
    Isolation {
        /// The argument of `isolate`.
        kind: String,
        /// The cause and its remedy.
        reason: &'static str,
    },
    /// Workers name no mode, and cannot be singletons on this member.
    #[error(
        "the workers of {kind:?} are singletons unless their mode is named, but {reason}. If a worker may run twice during a \
         partition, name that mode instead: `.configure({kind:?}, |spec| spec.exclusivity(Exclusivity::Available))`"
    )]
    #[non_exhaustive]
    WorkersNeedMode {
        /// The name of the job.
        kind: Kind,
        /// Why they cannot be singletons, and the remedy for that.
        reason: String,
    },
    /// A method of the builder cannot apply to the kind that it names.
    #[error("`{method}` cannot apply to the kind {kind:?}: {reason}")]
    #[non_exhaustive]
    KindSetting {
        /// The name of the method.
        method: &'static str,
        /// The kind that was passed to it.
        kind: String,
        /// The cause and its remedy.
        reason: String,
    },
}

impl fmt::Debug for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = self.to_string();
        f.write_str(&message)?;
        std::iter::successors(self.source(), |&cause| cause.source())
            .map(ToString::to_string)
            // Some messages include their cause.
            .filter(|cause| !message.contains(cause))
            .try_for_each(|cause| write!(f, ": {cause}"))
    }
}

fn weak_claims_text(backend: &str, claims: Guarantee) -> String {
    if claims == Guarantee::None {
        return format!(
            "strict children need locks, which {backend} lacks (claims: {claims}): use quorum mode, etcd or PostgreSQL"
        );
    }

    format!(
        "a singleton, a scheduled job or a strict child can run twice if {backend} loses writes in a restart or a failover: use one \
         Redis server with `appendonly yes`, `appendfsync always` and no replica, or etcd, or PostgreSQL, or accept that risk \
         with `accept_best_effort_claims=yes`"
    )
}

fn numbered(items: &[String]) -> String {
    let items: Vec<_> =
        items.iter().zip(1..).map(|(item, number)| format!("({number}) {item}")).collect();
    items.join("; ")
}

fn last_text(last: Option<&MembershipError>) -> String {
    last.map_or_else(String::new, |error| format!(": {error}"))
}

impl StartError {
    /// Returns whether starting with the same settings may succeed later.
    pub const fn is_retryable(&self) -> bool {
        // Retryable join errors end as `JoinTimeout`, so `Join` is always permanent.
        matches!(self, Self::JoinTimeout { .. } | Self::System { .. })
    }
}

/// The supervisor has stopped. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the supervisor has stopped")]
pub struct Stopped;

/// An error from waiting for a child. Nothing was changed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum WaitError {
    /// The timeout expired.
    #[error("{id:?} is {} after {within:?}", seen_text(last.as_deref()))]
    Timeout {
        /// The child's id.
        id: ChildId,
        /// The timeout.
        within: Duration,
        /// The child's last status, or `None` if it is not listed.
        last: Option<Box<ChildInfo>>,
    },
    /// The supervisor has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// This member does not list the child, but the child may exist or is about to be created.
    #[error("{id:?} is not present on this member: {reason}")]
    #[non_exhaustive]
    Unlisted {
        /// The child's id.
        id: ChildId,
        /// Why the child may exist. For example, this member has lost its store, or the child's declared list waits
        /// for other members.
        reason: String,
    },
}

impl WaitError {
    /// Returns whether waiting again may succeed.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Timeout { .. } | Self::Unlisted { .. })
    }
}

fn seen_text(last: Option<&ChildInfo>) -> String {
    let Some(child @ ChildInfo { status, .. }) = last else { return "not present".to_owned() };
    match (status, &child.wait_reason()) {
        (Status::Moving { to }, _) => format!("moving to {to}"),
        (Status::Backoff { last }, _) => format!("in backoff ({last})"),
        (Status::Quarantined { last: reason }, _) | (_, Some(reason)) => {
            format!("{} ({reason})", status.name())
        }
        (_, None) => status.name().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn wait_error_describes_the_status_in_words() {
        let child = json!({"id": "c", "kind": "k", "restarts": 1, "generation": 1, "labels": {},
            "status": {"state": "backoff", "last": "exit 3"}});
        let id = "c".parse().unwrap();
        let last = from_value(child).unwrap();
        let error = WaitError::Timeout { id, within: Duration::from_secs(1), last };
        assert_eq!(error.to_string(), "\"c\" is in backoff (exit 3) after 1s");
    }
}
