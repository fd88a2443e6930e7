//! `pogo dashboard`: prints a link that opens the dashboard.

use serde_json::json;

use super::{
    api::Client,
    options::Target,
    outcome::{Answered, ClientError},
};

pub(crate) async fn run(target: Target) -> Result<Answered, ClientError> {
    let client = Client::of(&target)?.wait_for_startup();

    // Report a refused token here, instead of printing a link that does not work.
    client.agent.text("/v1/members").await?;

    let link = client.agent.dashboard_link().await?;
    client.show(&json!({"link": link}), |_| format!("{link}\n"))?;
    Ok(Answered::Done)
}
