//! The probes. They need no token, so their responses contain no cluster data.

use axum::{Router, extract::State, routing::get};
use futures_util::FutureExt;
use pogo_core::membership::MemberStatus;
use pogo_runtime::{
    Stopped,
    internal::{self, TrialStage},
};

use crate::{Interface, error::ApiError};

pub(crate) fn routes() -> Router<Interface> {
    Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz))
        .route("/readyz/rollout", get(rollout))
        .route("/v1/boot", get(boot))
}

/// Returns this process's boot id. Peers verify it before they send their token.
async fn boot(State(api): State<Interface>) -> Result<String, ApiError> {
    Ok(api.supervisor()?.me().await?.id.boot.to_string())
}

/// Succeeds if the member has joined, its view of the cluster has settled, and it is not leaving.
async fn readyz(State(api): State<Interface>) -> Result<&'static str, ApiError> {
    let supervisor = api.supervisor()?;
    match supervisor.ready().now_or_never() {
        Some(Ok(())) => {}
        Some(Err(Stopped)) => return Err(Stopped.into()),
        None => return Err(ApiError::joining()),
    }
    let members = supervisor.members().await?;
    let is_active = |status: MemberStatus| status == MemberStatus::Active;
    if members.iter().any(|member| member.is_me && is_active(member.status)) {
        Ok("ready\n")
    } else {
        Err(ApiError::not_ready("the member is leaving or rejoining the cluster"))
    }
}

/// Like [`readyz`], but also requires that the member's trial is neither waiting nor failing. After a minute of
/// success, the trial no longer matters.
async fn rollout(api: State<Interface>) -> Result<&'static str, ApiError> {
    let ready = readyz(api.clone()).await?;

    let reason = match internal::inspect(api.supervisor()?, |node| node.probe_stage()).await? {
        TrialStage::Waiting => "the member has yet to start its share of the children",
        TrialStage::Failing => {
            "the member cannot run children that other members run: see `pogo status`"
        }
        TrialStage::Passing | TrialStage::Inconclusive | TrialStage::Proven => return Ok(ready),
    };
    Err(ApiError::not_ready(reason))
}
