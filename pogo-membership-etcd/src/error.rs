//! Classification of etcd client errors.
//!
//! A failed request may still have been applied: etcd returns `Unavailable` even for a proposal
//! whose outcome is unknown. Failed writes therefore map to `Ambiguous` unless they were definitely
//! rejected. Failed reads map to `Unavailable`.

use std::{error::Error as _, time::Duration};

use etcd_client::Error;
use pogo_core::membership::MembershipError;

use crate::NAME;

/// The message for a full store. The order of its steps matters, because defragmenting the leader
/// blocks all lease renewals.
const FULL: &str = "the store is full (NOSPACE): compact it, defragment its servers one by one (the followers first, \
     then `etcdctl move-leader`, then the former leader), disarm the alarm, and set --auto-compaction-retention";

/// Whether a request is a read or a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Intent {
    Read,
    Write,
}

/// An etcd client error, classified by how it must be handled.
#[derive(Debug, Clone)]
pub(crate) enum Failure {
    /// The connection is unusable, for the given reason.
    Broken(String),
    /// The request timed out after this duration.
    TimedOut(Duration),
    /// The authentication token expired. The next request obtains a new one.
    AuthExpired(String),
    /// The server does not know the lease.
    LeaseGone,
    /// Authentication or authorization failed.
    Denied(String),
    /// The request is above the server's limit.
    TooLarge,
    /// The requested revision has been compacted.
    Compacted,
    /// The server refused the request, which did not run.
    Refused(String),
    /// The store is over its quota. The write that exceeds the quota is applied even though it
    /// returns this error.
    Full,
}

impl Failure {
    pub(crate) fn of(error: &Error, user: Option<&str>) -> Self {
        if let Error::GRpcStatus(status) = error {
            return Self::of_status(status.code() as i32, status.message(), error, user);
        }
        let is_gone = |text: &str| text.contains("not found");
        if matches!(error, Error::LeaseKeepAliveError(text) if is_gone(text)) {
            return Self::LeaseGone;
        }
        Self::Broken(error_chain(error))
    }

    /// Classifies a gRPC status. The codes are numeric because the client does not re-export their
    /// names.
    fn of_status(code: i32, message: &str, error: &Error, user: Option<&str>) -> Self {
        const INVALID_ARGUMENT: i32 = 3;
        const NOT_FOUND: i32 = 5;
        const PERMISSION_DENIED: i32 = 7;
        const RESOURCE_EXHAUSTED: i32 = 8;
        const FAILED_PRECONDITION: i32 = 9;
        const OUT_OF_RANGE: i32 = 11;
        const UNAUTHENTICATED: i32 = 16;

        let mentions = |part: &str| message.contains(part);
        let who = user.map_or_else(|| "this member".to_owned(), |user| format!("user {user:?}"));

        if mentions("requested lease not found") {
            return Self::LeaseGone;
        }
        if mentions("request is too large") || mentions("message larger than max") {
            return Self::TooLarge;
        }
        // Match on the text, because some versions use a generic status code.
        if mentions("space exceeded") {
            return Self::Full;
        }
        if mentions("too many requests") {
            return Self::Refused(message.to_owned());
        }
        if code == UNAUTHENTICATED || mentions("invalid auth token") {
            return Self::AuthExpired(format!("the login of {who} has expired ({message})"));
        }

        // Some versions report a denied maintenance request with a generic status code.
        let code = if message == "auth: permission denied" { PERMISSION_DENIED } else { code };
        match code {
            PERMISSION_DENIED => Self::Denied(format!(
                "{who} may not read and write the keys under /pogo/: grant a role with `etcdctl role \
                 grant-permission ROLE --prefix=true readwrite /pogo/CLUSTER/`"
            )),
            INVALID_ARGUMENT if mentions("authentication failed") => Self::Denied(format!(
                "the name or the password of {who} is wrong: check `user` and `password_file`, or the \
                 variable POGO_ETCD_PASSWORD"
            )),
            INVALID_ARGUMENT if mentions("user name is empty") => Self::Denied(
                "the server requires authentication: set `user` and `password_file`".to_owned(),
            ),
            FAILED_PRECONDITION if mentions("authentication is not enabled") => Self::Denied(
                "the server has authentication disabled: remove `user` from the URL, or enable \
                 authentication on the server"
                    .to_owned(),
            ),
            INVALID_ARGUMENT if mentions("auth store is old") => Self::Broken(message.to_owned()),
            // The client also uses this code for an oversized response.
            OUT_OF_RANGE if mentions("has been compacted") => Self::Compacted,
            NOT_FOUND | INVALID_ARGUMENT | FAILED_PRECONDITION | RESOURCE_EXHAUSTED => {
                Self::Refused(message.to_owned())
            }
            _ => Self::Broken(error_chain(error)),
        }
    }

    /// Converts this to a [`MembershipError`]. `len` is the request size in bytes.
    pub(crate) fn into_error(self, intent: Intent, len: usize) -> MembershipError {
        match (self, intent) {
            (Self::Broken(reason), Intent::Write) => ambiguous(reason),
            (Self::Broken(reason), Intent::Read) | (Self::Refused(reason), _) => {
                unavailable(reason)
            }
            (Self::TimedOut(request_timeout), Intent::Write) => {
                ambiguous(timeout_message(request_timeout))
            }
            (Self::TimedOut(request_timeout), Intent::Read) => {
                unavailable(timeout_message(request_timeout))
            }
            (Self::Full, Intent::Write) => ambiguous(FULL),
            (Self::Full, Intent::Read) => unavailable(FULL),
            (Self::Compacted, _) => unavailable("the requested revision has been compacted"),
            (Self::LeaseGone, _) => MembershipError::SessionEnded,
            (Self::AuthExpired(reason) | Self::Denied(reason), _) => denied(reason),
            (Self::TooLarge, _) => MembershipError::TooLarge { len, max: len.saturating_sub(1) },
        }
    }
}

fn timeout_message(request_timeout: Duration) -> String {
    format!("no response within {request_timeout:?}")
}

/// Formats an error with all its causes, because the outer error is often just `transport error`.
fn error_chain(error: &Error) -> String {
    let mut text = error.to_string();
    let mut cause = None;
    if let Error::GRpcStatus(status) = error {
        // The `Display` output of a status includes the `Debug` output of its cause.
        let message = status.message();
        text = if message.is_empty() { status.code().to_string() } else { message.to_owned() };
        cause = status.source();
    } else if let Error::TransportError(error) = error {
        cause = error.source();
    }

    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }

    // Only that `Debug` output has the names of some TLS errors.
    match hint(&format!("{text} {error}")) {
        Some(hint) => format!("{text}; {hint}"),
        None => text,
    }
}

/// Suggests a remedy for a connection error.
fn hint(text: &str) -> Option<&'static str> {
    let has = |part: &str| text.contains(part);
    if has("UnknownIssuer") || has("BadSignature") {
        Some("the server's certificate is not signed by the CA in `ca`: check that file")
    } else if has("NotValidForName") {
        Some("the server's certificate is for another name: use that name as the host")
    } else if has("Expired") {
        Some("the server's certificate has expired")
    } else if has("CertificateRequired") || has("certificate required") || has("HandshakeFailure") {
        Some("the server requires a client certificate: set `cert` and `key`")
    } else if has("BadCertificate") || has("UnknownCA") || has("UnknownCa") {
        // Go's TLS library also sends this alert if the client presented no certificate.
        Some(
            "the server rejected this member's certificate: set `cert` and `key`, signed by the CA that the \
             server trusts",
        )
    } else if has("InvalidContentType") || has("frame with invalid size") {
        Some(
            "one side encrypts and the other does not: use `etcds://` with servers that have TLS, else `etcd://`",
        )
    } else if has("Connection refused") || has("dns error") || has("No route to host") {
        Some("is etcd running there, and is the address right?")
    } else {
        None
    }
}

/// Suggests a remedy for a connection error that either wrong TLS settings or an outage can cause.
pub(crate) fn tls_advice(reason: &str) -> Option<&'static str> {
    if reason.contains("stream closed because of a broken pipe") {
        // A TLS server sends an alert before closing, but the client may see the close first.
        Some(
            "the server closed the connection at once: if it has TLS, use `etcds://`, and if it requires a client \
             certificate, set `cert` and `key`",
        )
    } else if reason.contains("tls handshake eof") {
        Some("if the server does not speak TLS, use `etcd://` instead of `etcds://`")
    } else {
        None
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

/// Returns whether etcd has responded to a write that it is full. It may have applied that write, but will not do so later.
pub(crate) fn is_response_of_full_store(error: &MembershipError) -> bool {
    matches!(error, MembershipError::Ambiguous { reason, .. } if reason == FULL)
}

pub(crate) fn denied(reason: impl Into<String>) -> MembershipError {
    MembershipError::Denied { backend: NAME, reason: reason.into() }
}

pub(crate) fn misconfigured(reason: impl Into<String>) -> MembershipError {
    MembershipError::Misconfigured { backend: NAME, reason: reason.into() }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn denial_with_a_generic_code_is_recognized() {
        const UNKNOWN: i32 = 2;
        let error = Error::WatchError(String::new());
        let failure = Failure::of_status(UNKNOWN, "auth: permission denied", &error, None);
        assert_matches!(failure, Failure::Denied(_));
    }

    #[test]
    fn compaction_is_distinguished_from_a_broken_connection() {
        const OUT_OF_RANGE: i32 = 11;
        let of = |message: &str| {
            let error = Error::WatchError(message.to_owned());
            Failure::of_status(OUT_OF_RANGE, message, &error, None)
        };
        let compacted = of("etcdserver: mvcc: required revision has been compacted");
        assert_matches!(compacted, Failure::Compacted);
        let too_large =
            of("Error, decoded message length too large: found 9 bytes, the limit is 8");
        assert_matches!(too_large, Failure::Broken(_));
    }
}
