//! `pogo retire`: deletes a sharded kind.

use clap::Args;
use hyper::Method;
use pogo::Kind;
use pogo_http::kinds::Retirement;

use super::{
    api::Client,
    options::Target,
    outcome::{Answered, ClientError},
    printing::note,
};
use crate::text::{printable_name, segment};

/// Deletes all entities of a sharded kind, and its shards
///
/// First deploy a release without the kind, because no member may run it. Without --confirm, the command changes
/// nothing, and names the number of entities.
///
/// The pending messages and effects of those entities are lost, and messages to them wait until they are dropped.
/// If the command is interrupted, run it again.
#[derive(Debug, Args)]
pub(crate) struct RetireArgs {
    /// The sharded kind
    kind: String,
    /// Delete the kind if it has at most this many entities
    #[arg(long, value_name = "NUMBER")]
    confirm: Option<u64>,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn run(args: RetireArgs) -> Result<Answered, ClientError> {
    let kind = Kind::new(args.kind)?;
    let client = Client::of(&args.target)?;
    let query = args.confirm.map(|it| format!("?confirm={it}")).unwrap_or_default();
    let path = format!("/v1/kinds/{}{query}", segment(kind.as_str()));

    let mut deleted = 0;
    loop {
        let mut step: Retirement =
            client.agent.request(Method::DELETE, &path, None).await.map_err(advise)?;
        deleted += step.deleted;

        if step.is_finished {
            step.deleted = deleted;
            let kind = printable_name(kind.as_str());
            client.show(&step, |_| format!("{kind} is retired, and its entities are deleted\n"))?;
            return Ok(Answered::Done);
        }
        note(format_args!("retiring: {deleted} entities and forks are deleted"));
    }
}

fn advise(error: ClientError) -> ClientError {
    let ClientError::Refused { error, code } = error else { return error };
    let error = match code.as_str() {
        "unconfirmed" => error.replace("confirm the number", "add --confirm"),
        "not_found" => {
            "this member has no sharded kinds: use one of version 0.7.0 or later".to_owned()
        }
        _ => error,
    };
    ClientError::Refused { error, code }
}
