//! The results and errors of client commands.

use std::{
    io::{self, Write},
    net::IpAddr,
    path::PathBuf,
};

use pogo::{
    error::{IdError, SpecError},
    http::TokenError,
};

use crate::text::{NameError, printable_lines};

/// An error from a client command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    /// The agent returned an error response. Its message states whether anything was changed.
    #[error("{error}")]
    Refused {
        /// The human-readable message.
        error: String,
        /// The machine-readable error code.
        code: String,
    },
    /// Connecting to the agent failed. Nothing was changed.
    #[error(
        "cannot connect to the agent at {address} ({source}): is it running? Start one with \
         `pogo agent`, or set another address with --http"
    )]
    Unreachable {
        /// The agent's address.
        address: String,
        /// The connection error.
        source: io::Error,
    },
    /// A trusted TLS connection could not be established. No request was sent.
    #[error("cannot establish a TLS connection to {address}: {reason}")]
    Untrusted {
        /// The agent's address.
        address: String,
        /// The cause and the remedy.
        reason: String,
    },
    /// The token would have crossed the internet without TLS. No request was sent.
    #[error(
        "the token was not sent, because {ip} is a public address and the connection is not encrypted: use \
         `--http https://{target}`, or `--http http://{target}` to send the token in plain text"
    )]
    PlainText {
        /// The agent's address and path prefix.
        target: String,
        /// The address that the command has connected to.
        ip: IpAddr,
    },
    /// The connection broke or timed out. The request may have been applied.
    #[error(
        "no response from the agent at {address} ({source}): the request may have been applied"
    )]
    Broken {
        /// The agent's address.
        address: String,
        /// The I/O error.
        source: io::Error,
    },
    /// The response does not have the expected JSON format.
    #[error("unexpected response from {address} ({source}): is it a compatible Pogo agent?")]
    Strange {
        /// The agent's address.
        address: String,
        /// The decoding error.
        source: serde_json::Error,
    },
    /// The `--wait` timeout expired.
    #[error("{0}")]
    TooLate(String),
    /// The child failed, or the agent exited, while the command was waiting.
    #[error("{0}")]
    Ended(String),
    /// Ctrl-C or SIGTERM ended a deploy or rollback. What it has left has been printed.
    #[error("interrupted by signal {signal}")]
    Interrupted {
        /// The signal's number.
        signal: u8,
    },
    /// An argument is missing or invalid.
    #[error("{0}")]
    Usage(String),
    /// The `--http` address is invalid.
    #[error("--http: {address:?} is not a valid address: use HOST:PORT, such as 127.0.0.1:7900")]
    Address {
        /// The address as the user entered it.
        address: String,
    },
    /// The bearer token is unreadable or invalid.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The `--http-ca` file is unreadable or invalid.
    #[cfg(feature = "tls")]
    #[error("--http-ca {0}")]
    Authority(#[from] pogo::http::TlsError),
    /// An id, kind or label is invalid.
    #[error(transparent)]
    Id(#[from] IdError),
    /// A name contains an invisible character.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The child spec is invalid.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// The value of `--args` is not valid JSON.
    #[error("--args is not valid JSON ({0}): strings need double quotes, as in --args '\"text\"'")]
    Args(serde_json::Error),
    /// The request passed to `pogo call` is not valid JSON.
    #[error("the request is not valid JSON ({0}): strings need double quotes, as in '\"status\"'")]
    Request(serde_json::Error),
    /// A spec file is unreadable or invalid.
    #[error("{}: {reason}", path.display())]
    File {
        /// The path of the file.
        path: PathBuf,
        /// A description of the problem.
        reason: String,
    },
    /// A local I/O operation failed.
    #[error(transparent)]
    System(#[from] io::Error),
}

impl ClientError {
    /// Returns whether this is a usage error, such as an invalid argument or input file.
    pub(crate) const fn is_usage(&self) -> bool {
        #[cfg(feature = "tls")]
        if matches!(self, Self::Authority(_)) {
            return true;
        }
        matches!(
            self,
            Self::Address { .. }
                | Self::PlainText { .. }
                | Self::Token(_)
                | Self::Usage(_)
                | Self::Id(_)
                | Self::Name(_)
                | Self::Spec(_)
                | Self::Args(_)
                | Self::Request(_)
                | Self::File { .. }
        )
    }
}

impl ClientError {
    /// Returns whether the error affects only one child, so the command can continue with others.
    pub(super) fn affects_one_child(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if code != "unauthorized")
            || matches!(self, Self::TooLate(_) | Self::Ended(_))
    }
}

/// Returns whether an error code means that the change may have been applied. A numeric code is the status of a
/// response that did not come from an agent, such as a proxy's timeout.
pub(super) fn is_unknown_outcome(code: &str) -> bool {
    matches!(code, "unknown_outcome" | "502" | "504")
}

pub(super) fn is_absent(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { code, .. } if code == "not_found")
}

/// The result of a client command that ran to completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answered {
    /// The command succeeded.
    Done,
    /// At least one request was refused or has an unknown outcome. The errors have been printed.
    Refused,
    /// A drain timed out before other members took over all children.
    LeftChildrenBehind,
    /// `pogo status` found problems, and has printed them.
    NeedsAttention,
}

/// Runs `act` for each child. An error that affects one child does not skip the others.
pub(super) async fn each(
    ids: &[String],
    mut act: impl AsyncFnMut(&str) -> Result<Answered, ClientError>,
) -> Result<Answered, ClientError> {
    let mut all = Answered::Done;
    for id in ids {
        let refusal = match act(id).await {
            Ok(Answered::Done) => continue,
            Ok(other) => {
                all = other;
                continue;
            }
            Err(refusal) if ids.len() > 1 && refusal.affects_one_child() => refusal,
            Err(error) => return Err(error),
        };
        drop(writeln!(io::stderr(), "pogo: {}", printable_lines(&refusal.to_string())));
        all = Answered::Refused;
    }
    Ok(all)
}
