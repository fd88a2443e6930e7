//! `pogo retire`: deletes the children or entities of a kind.

use clap::Args;
use hyper::Method;
use pogo::child::Kind;
use pogo_http::kinds::Retirement;

use super::{
    api::Client,
    options::Target,
    outcome::{Answered, ClientError},
    printing::note,
};
use crate::text::{printable_name, segment};

/// Deletes all children or entities of a kind that the code no longer has
///
/// First deploy a release without the kind, because no live member may register it. Without --confirm, the command
/// changes nothing, and names the number of children or entities. If the command is interrupted, run it again.
///
/// For a job, the kind is the name that was passed to `singleton`, `cron`, `tasks` or `tasks_from`. The command deletes
/// its children with their state, including paused and idle ones, and the poller KIND.list.
///
/// A sharded kind loses its entities and shards. The pending messages and effects of those entities are lost.
/// The command is refused while an entity of another kind has a pending message for the kind.
#[derive(Debug, Args)]
pub(crate) struct RetireArgs {
    /// The kind
    kind: String,
    /// Delete the kind if it has at most this many children or entities
    #[arg(long, value_name = "NUMBER")]
    confirm: Option<u64>,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn run(args: RetireArgs) -> Result<Answered, ClientError> {
    let kind = Kind::new(args.kind)?;
    let client = Client::of(&args.target)?;
    let query = args.confirm.map_or_default(|count| format!("?confirm={count}"));
    let path = format!("/v1/kinds/{}{query}", segment(kind.as_str()));

    let mut deleted = 0;
    loop {
        let mut step: Retirement = match client.agent.request(Method::DELETE, &path, None).await {
            // The previous request has timed out while its last deletions were in progress.
            Err(ClientError::Refused { code, .. }) if code == "unknown_kind" && deleted > 0 => {
                Retirement::FINISHED
            }
            result => result.map_err(advise)?,
        };
        deleted += step.deleted;

        if step.is_finished {
            step.deleted = deleted;
            let kind = printable_name(kind.as_str());
            let text = format!("{kind} is retired, and its children or entities are deleted\n");
            client.show(&step, |_| text)?;
            return Ok(Answered::Done);
        }
        note(format_args!("retiring: {deleted} children, entities or forks are deleted"));
    }
}

fn advise(error: ClientError) -> ClientError {
    let ClientError::Refused { mut error, code } = error else { return error };
    if code == "unconfirmed" {
        error = error.replace("confirm the number", "add --confirm");
    }
    ClientError::Refused { error, code }
}
