//! Classification of Redis errors.

use std::time::Duration;

use pogo_backend::store::log_store::{ErrorKind, Intent, StoreError};
use pogo_core::membership::MembershipError;
use redis::RedisError;

use crate::NAME;

/// The message for a server that is out of memory.
pub(crate) const FULL: &str = "the server's memory is full (OOM): raise its `maxmemory`, or delete other data. Running \
     children continue and can be stopped, but new ones cannot be started";

/// The message for a server that is not the primary.
pub(crate) const REPLICA: &str =
    "the server is a replica: use the primary's address, or use `redis+sentinel://`";

const CLOSED: &str = "the server closed the connection";

/// A Redis error, classified by how it must be handled.
#[derive(Debug, Clone)]
pub(crate) enum Failure {
    /// The connection is unusable, for the given reason.
    Broken(String),
    /// The request timed out after this duration.
    TimedOut(Duration),
    /// Authentication or authorization failed.
    Denied(String),
    /// The server's configuration is unsuitable.
    Misconfigured(String),
    /// The server refused the request, which did not run.
    Refused(String),
    /// The keys are on another node of a Redis Cluster.
    Moved(String),
    /// Redis Cluster is moving the keys to another node. The request did not run.
    Migrating,
    /// The session has ended, because the store generation changed or the member was removed.
    Gone,
    /// Another client made a conflicting change first.
    Conflict,
    /// The server is out of memory.
    Full,
}

impl Failure {
    pub(crate) fn of(error: &RedisError, user: Option<&str>) -> Self {
        // `ASK` cannot be followed, because a script needs all of its keys on one node.
        if matches!(error.code(), Some("ASK" | "TRYAGAIN")) {
            return Self::Migrating;
        }
        if let Some((node, _)) = error.redirect_node() {
            return Self::Moved(node.to_owned());
        }

        let text = match (error.code(), error.detail()) {
            (Some(code), Some(detail)) => format!("{code} {detail}"),
            _ => error.to_string(),
        };
        let who = user.map_or_else(|| "this member".to_owned(), |user| format!("user {user:?}"));
        let mentions = |part: &str| text.contains(part);

        if mentions("NOPERM") {
            return Self::Denied(format!(
                "{who} lacks a required permission ({text}): see docs/backends/redis.md for the `ACL SETUSER` command"
            ));
        }
        if mentions("NOAUTH") || mentions("Authentication required") {
            return Self::Denied(
                "the server requires a password: set `password_file`, or set POGO_REDIS_PASSWORD"
                    .to_owned(),
            );
        }
        if mentions("max number of clients") {
            return Self::Broken(
                "the server has reached its connection limit: raise its `maxclients`".to_owned(),
            );
        }
        if mentions("protected mode") {
            return Self::Misconfigured(
                "the server rejects remote clients (protected mode): set a password on the server"
                    .to_owned(),
            );
        }
        if mentions("without any password configured") {
            return Self::Denied(
                "the server has no password, but one was given: remove it, or set one on the server"
                    .to_owned(),
            );
        }
        if mentions("WRONGPASS")
            || mentions("invalid password")
            || error.kind() == redis::ErrorKind::AuthenticationFailed
        {
            return Self::Denied(format!(
                "the name or the password of {who} is wrong: check `user` and `password_file`, or the variable \
                 POGO_REDIS_PASSWORD"
            ));
        }

        Self::of_state(&text).unwrap_or_else(|| {
            if error.code().is_some() {
                Self::Refused(text)
            } else {
                Self::Broken(with_hint(error.to_string()))
            }
        })
    }

    /// Classifies errors caused by the server's state, such as being full, read-only or loading.
    fn of_state(text: &str) -> Option<Self> {
        let mentions = |part: &str| text.contains(part);
        Some(if mentions("OOM ") {
            Self::Full
        } else if mentions("READONLY") {
            Self::Broken(REPLICA.to_owned())
        } else if mentions("MISCONF") {
            Self::Refused(
                "the server cannot save to its disk, and rejects writes until it can (MISCONF): see its log".to_owned(),
            )
        } else if mentions("NOREPLICAS") {
            Self::Refused(
                "the server rejects writes while it has too few replicas (min-replicas-to-write)"
                    .to_owned(),
            )
        } else if mentions("DB index is out of range") {
            Self::Misconfigured(
                "the server has no such database: correct the number in the URL".to_owned(),
            )
        } else if mentions("unknown command") || mentions("cluster support disabled") {
            Self::Misconfigured(format!("the server does not support a required command: {text}"))
        } else if ["LOADING", "CLUSTERDOWN", "MASTERDOWN", "BUSY "].into_iter().any(mentions) {
            Self::Broken(text.to_owned())
        } else {
            return None;
        })
    }

    /// Converts this to a read error that names the server.
    pub(crate) fn at(self, place: &impl std::fmt::Display) -> MembershipError {
        StoreError::from(self).at(place)
    }
}

impl From<Failure> for StoreError {
    fn from(failure: Failure) -> Self {
        let new = |kind, reason: &str| Self::new(NAME, kind, reason);
        match failure {
            Failure::Broken(reason) => new(ErrorKind::Broken, &reason),
            Failure::TimedOut(within) => Self::timed_out(NAME, within),
            Failure::Denied(reason) => Self::denied(NAME, reason),
            Failure::Misconfigured(reason) => Self::misconfigured(NAME, reason),
            Failure::Refused(reason) => new(ErrorKind::Refused, &reason),
            Failure::Moved(node) => {
                new(ErrorKind::Unusable, &format!("Redis Cluster has moved the keys to {node}"))
            }
            Failure::Migrating => {
                new(ErrorKind::Unusable, "Redis Cluster is migrating the keys to another node")
            }
            Failure::Gone => Self::GONE,
            Failure::Conflict => {
                new(ErrorKind::Conflict, "another client made a conflicting change; retry")
            }
            Failure::Full => new(ErrorKind::Full, FULL),
        }
    }
}

pub(crate) fn read_error(failure: Failure) -> MembershipError {
    StoreError::from(failure).into_error(Intent::Read)
}

pub(crate) fn write_error(failure: Failure) -> MembershipError {
    StoreError::from(failure).into_error(Intent::Write)
}

/// Appends a suggested remedy to a connection error.
fn with_hint(text: String) -> String {
    let has = |part: &str| text.contains(part);
    let hint = if has("UnknownIssuer") || has("BadSignature") || has("CaUsedAsEndEntity") {
        "the server's certificate is not trusted: set `ca` to its CA, or to the certificate itself if it is \
         self-signed"
    } else if has("NotValidForName") || has("not valid for name") {
        "the server's certificate is for another name: set `domain` to that name"
    } else if has("Expired") {
        "the server's certificate has expired"
    } else if has("CertificateRequired") || has("HandshakeFailure") {
        "the server requires a client certificate: set `cert` and `key`"
    } else if has("InvalidContentType") {
        "the server does not speak TLS: use `redis://`, or `rediss://` with one that does"
    } else if has("broken pipe") || has("Connection reset") || has("unexpected end of file") {
        CLOSED
    } else if has("Connection refused") || has("failed to lookup") || has("No route to host") {
        "is Redis running there, and is the address right?"
    } else {
        return text;
    };
    format!("{text}; {hint}")
}

/// Suggests a remedy for a connection error that either a wrong scheme or an outage can cause.
pub(crate) fn tls_advice(reason: &str, uses_tls: bool) -> Option<&'static str> {
    if uses_tls {
        reason.contains("handshake").then_some("if the server does not speak TLS, use `redis://`")
    } else {
        reason.contains(CLOSED).then_some("if it has TLS, use `rediss://`")
    }
}

/// Creates the error for a request that was not applied.
pub(crate) fn unavailable(reason: impl Into<String>) -> MembershipError {
    MembershipError::Unavailable { backend: NAME, reason: reason.into() }
}

/// Creates the error for a request whose outcome is unknown.
pub(crate) fn ambiguous(reason: impl Into<String>) -> MembershipError {
    MembershipError::Ambiguous { backend: NAME, reason: reason.into() }
}

pub(crate) fn misconfigured(reason: impl Into<String>) -> MembershipError {
    MembershipError::Misconfigured { backend: NAME, reason: reason.into() }
}
