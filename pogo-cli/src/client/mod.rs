//! Client commands that use an agent's HTTP API: `pogo members`, `start`, `stop` and others.
//!
//! Commands print tables by default, and the agent's response with `--json`.

mod app_status;
mod apply;
mod call;
mod children;
mod colour;
mod connection;
mod control;
mod display;
mod drain;
mod events;
mod explain;
pub(crate) mod export;
mod groups;
mod jobs;
pub(crate) mod kinds;
mod logs;
mod members;
mod options;
mod paging;
mod scheduled_runs;
pub(crate) mod snapshot;
mod specs;
pub(crate) mod state;
pub(crate) mod status;
mod table;
#[cfg(feature = "top")]
mod top;
pub(crate) mod wait;

use std::{
    io::{self, Write},
    path::PathBuf,
};

use pogo::{
    IdError, SpecError,
    http::{Token, TokenError},
};
use serde::Serialize;

pub use self::apply::{ApplyArgs, DeployArgs};
use self::control::Action;
pub use self::jobs::TriggerArgs;
pub use self::options::{
    ChildFilter, ClientCommand, PlacementArgs, ReplaceArgs, SpecArgs, StartArgs, Target, When,
};
pub(crate) use self::{
    apply::rollback, connection::Connection, control::WaitOptions, paging::Paging,
};
use crate::text::{NameError, printable_json, printable_lines};

/// An error from a client command.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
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
    #[non_exhaustive]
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
    pub const fn is_usage(&self) -> bool {
        #[cfg(feature = "tls")]
        if matches!(self, Self::Authority(_)) {
            return true;
        }
        matches!(
            self,
            Self::Address { .. }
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
    fn affects_one_child(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if code != "unauthorized")
            || matches!(self, Self::TooLate(_) | Self::Ended(_))
    }
}

/// Returns whether an error code means that the change may have been applied. A numeric code is the status of a
/// response that did not come from an agent, such as a proxy's timeout.
fn is_unknown_outcome(code: &str) -> bool {
    matches!(code, "unknown_outcome" | "502" | "504")
}

/// The result of a client command that ran to completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Answered {
    /// The command succeeded.
    Done,
    /// At least one request was refused or has an unknown outcome. The errors have been printed.
    Refused,
    /// A drain timed out before other members took over all children.
    LeftChildrenBehind,
    /// `pogo status` found problems, and has printed them.
    NeedsAttention,
}

/// Runs a client command and prints its output.
///
/// # Errors
/// Returns [`ClientError`] if the input is invalid or a request fails.
pub async fn run(command: ClientCommand) -> Result<Answered, ClientError> {
    run_with(command, WaitOptions::default(), Paging::default()).await
}

/// Like [`run`], with the options that [`ClientCommand`] does not have.
pub(crate) async fn run_with(
    command: ClientCommand,
    options: WaitOptions,
    paging: Paging,
) -> Result<Answered, ClientError> {
    use ClientCommand as C;
    match command {
        C::Members { gone, target } => members::list(&Client::of(&target)?, gone).await,
        C::Children { local, specs: true, filter, target } => {
            specs::show_all(&Client::of(&target)?, &children::query(&filter, local), &paging).await
        }
        C::Children { local, specs: false, filter, target } => {
            children::list(&Client::of(&target)?, &children::query(&filter, local), &paging).await
        }
        C::Apply { apply, target } => apply::run(&DeployArgs::new(apply, target)).await,
        C::Deploy(args) => apply::run(&args).await,
        C::Logs { id, follow, lines, target } => {
            logs::show(&Client::of(&target)?, &id, lines, follow).await
        }
        #[cfg(feature = "top")]
        C::Top { target } => top::show(&Client::of(&target)?).await,
        #[cfg(not(feature = "top"))]
        C::Top { .. } => Err(ClientError::Usage(
            "this program was built without `pogo top`: build it with --features top".to_owned(),
        )),
        C::Start { start, target } => {
            children::start(&Client::of(&target)?.wait_for_startup(), &start).await
        }
        C::Replace { id, change, target } => {
            children::replace(&Client::of(&target)?, &id, &change, options).await
        }
        C::Stop { ids, wait, target } => {
            control::run(Action::Stop, &ids, &target, WaitOptions { wait, ..options }).await
        }
        C::Restart { ids, target } => control::run(Action::Restart, &ids, &target, options).await,
        C::Pause { ids, target } => control::run(Action::Pause, &ids, &target, options).await,
        C::Resume { ids, target } => control::run(Action::Resume, &ids, &target, options).await,
        C::Lookup { ids, spec, target } => {
            let client = Client::about(&ids, &target)?;
            each(&ids, async |id| specs::lookup(&client, id, spec).await).await
        }
        C::Call { id, request, within, target } => {
            call::request(&Client::of(&target)?, &id, request, within).await
        }
        C::History { id, target } => jobs::history(&Client::of(&target)?, &id).await,
        C::Trigger(args) => jobs::trigger(&args).await,
        C::Explain { id, target } => explain::run(&Client::of(&target)?, &id).await,
        C::Cordon { member, target } => {
            members::change(&Client::of(&target)?, &member, "cordon").await
        }
        C::Forget { member, target } => {
            members::change(&Client::of(&target)?, &member, "forget").await
        }
        C::Uncordon { member, target } => {
            members::change(&Client::of(&target)?, &member, "uncordon").await
        }
        C::Drain { member, within, wait, target } => {
            drain::drain(&Client::of(&target)?, &member, within, wait).await
        }
        C::Plan { member, target } => members::plan(&Client::of(&target)?, &member).await,
        C::Events { children, target, .. } => events::show(&Client::of(&target)?, &children).await,
    }
}

/// Runs `act` for each child. An error that affects one child does not skip the others.
async fn each(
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

/// The agent connection and output format of a command.
#[derive(Debug)]
struct Client {
    agent: Connection,
    json: bool,
}

impl Client {
    fn of(target: &Target) -> Result<Self, ClientError> {
        let token = Token::find(target.http_token_file.as_deref())?;
        let agent = Connection::new(&target.http, token);
        #[cfg(feature = "tls")]
        let agent = agent.with_ca(target.http_ca.as_deref())?;
        Ok(Self { agent, json: target.json })
    }

    /// Creates a client after validating all `ids`, so that an invalid id changes no child.
    fn about(ids: &[String], target: &Target) -> Result<Self, ClientError> {
        let client = Self::of(target)?;
        ids.iter().try_for_each(|id| children::path_of(id).map(drop))?;
        Ok(client)
    }

    /// Enables connection retries, for an agent that is still starting.
    fn wait_for_startup(self) -> Self {
        Self { agent: self.agent.wait_for_startup(), ..self }
    }

    /// Prints a response as JSON with `--json`, and as human-readable text otherwise.
    fn show<T: Serialize>(
        &self,
        response: &T,
        render: impl FnOnce(&T) -> String,
    ) -> Result<(), ClientError> {
        let text = if self.json {
            printable_json(&serde_json::to_string(response).map_err(io::Error::from)?) + "\n"
        } else {
            render(response)
        };
        print(&text)?;
        Ok(())
    }
}

/// Prints to stdout and ignores a broken pipe, so that `pogo children | head` succeeds.
fn print(text: &str) -> io::Result<()> {
    match print_to_reader(text) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        printed => printed,
    }
}

/// Prints to stdout and flushes. Fails if the reader has closed the pipe.
fn print_to_reader(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}
