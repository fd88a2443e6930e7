//! The probes. They need no token, so their responses contain no cluster data.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use axum::{Router, extract::State, routing::get};
use futures_util::FutureExt;
use pogo_core::{
    membership::MemberStatus,
    runtime::{Stopped, internal},
};

use crate::{Interface, error::ApiError};

pub(crate) fn routes() -> Router<Interface> {
    let has_passed = Arc::default();
    Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz))
        .route("/readyz/rollout", get(move |api| rollout(api, Arc::clone(&has_passed))))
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

/// Like [`readyz`], but also fails if the member cannot run children that earlier members run.
async fn rollout(
    api: State<Interface>,
    has_passed: Arc<AtomicBool>,
) -> Result<&'static str, ApiError> {
    let ready = readyz(api.clone()).await?;
    let member = api.supervisor()?;
    // After the first success, the children of the next drain must not take this member out of service.
    let is_on_trial = !has_passed.load(Relaxed) && internal::is_on_trial(member).await?;
    if internal::rejecting_members(member).await?.iter().any(|it| it.is_me) {
        return Err(ApiError::not_ready(
            "the member cannot run children that earlier members run: see `pogo status`",
        ));
    }
    if is_on_trial {
        return Err(ApiError::not_ready("the member has yet to start its share of the children"));
    }
    has_passed.store(true, Relaxed);
    Ok(ready)
}
