//! `pogo pause` and `pogo resume`.

use hyper::Method;
use serde_json::Value;

use super::{Answered, Client, ClientError, Target, children::path_of, each, table::printable};

/// The start of a 0.1.0 agent's error for an unknown route. An unknown child has the same code.
const UNKNOWN_ROUTE: &str = "there is no such path";

/// Sends `action`, which is `pause` or `resume`, for each child.
pub(super) async fn run(
    action: &str,
    ids: &[String],
    target: &Target,
) -> Result<Answered, ClientError> {
    let client = Client::about(ids, target)?;
    each(ids, async |id| send(&client, action, id).await).await
}

async fn send(client: &Client, action: &str, id: &str) -> Result<Answered, ClientError> {
    let path = format!("{}/{action}", path_of(id)?);
    let outcome: Value = match client.agent.request(Method::POST, &path, None).await {
        Err(ClientError::Refused { error, code })
            if code == "not_found" && error.starts_with(UNKNOWN_ROUTE) =>
        {
            let error =
                format!("the agent does not support `{action}`: upgrade every member first");
            return Err(ClientError::Refused { error, code: "needs_upgrade".to_owned() });
        }
        result => result?,
    };
    client.show(&outcome, |_| format!("{} will {action}\n", printable(id)))?;
    Ok(Answered::Done)
}
