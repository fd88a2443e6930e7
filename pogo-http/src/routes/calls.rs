//! `/v1/children/{id}/call`: sends a request to a child on any member.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use pogo_core::{id::FencingToken, spec::limits::CALL_BYTES};
use pogo_runtime::{
    CallError,
    internal::{self, sharding},
};
use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::{Value, value::RawValue};
use tokio::time::Instant;

use super::extract::{ChildPath, QueryParams, read_body};
use crate::{Interface, error::ApiError, text};

/// The default and maximum timeouts for a call.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_TIMEOUT: Duration = Duration::from_secs(50);

/// The fields of a request to an entity that a client may set. The entity itself ignores unknown fields, because a
/// member of a later release may send more.
const ENTITY_FIELDS: [&str; 5] = ["name", "args", "key", "stale", "trace"];

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CallQuery {
    /// The call timeout, such as `2s`.
    within: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct CallResponse {
    reply: Box<RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    /// The same token, for clients that would round the number.
    #[serde(skip_serializing_if = "Option::is_none")]
    token_string: Option<String>,
    /// Whether the request has succeeded, if the child is an entity.
    #[serde(skip_serializing_if = "Option::is_none")]
    succeeded: Option<bool>,
}

pub(crate) async fn call(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
    QueryParams(query): QueryParams<CallQuery>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<CallResponse>, ApiError> {
    let supervisor = api.supervisor()?;
    let within = query.within.as_deref().map(text::duration).transpose();
    let within = within.map_err(|error| ApiError::bad_request("bad_query", error))?;
    let within = within.unwrap_or(DEFAULT_TIMEOUT);
    if within > MAX_TIMEOUT {
        let error =
            format!("invalid `within` {within:?}: the maximum call timeout is {MAX_TIMEOUT:?}");
        return Err(ApiError::bad_request("bad_query", error));
    }
    let body = read_body(&headers, body, CALL_BYTES).await?;
    let request: Box<RawValue> = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_request("bad_json", error.to_string()))?;
    let is_entity = internal::is_entity(supervisor, &id).await?;
    if is_entity {
        check_entity_request(&request)?;
    }

    let began = Instant::now();
    let mut replied = supervisor.call_json(&id, &request, within).await?;
    // After an edit of a row, the first request can still reach the fenced run. The refusal ends that run.
    if sharding::is_row(supervisor, &id) && may_be_repeated(&replied.reply) {
        let remaining = within.saturating_sub(began.elapsed());
        replied = supervisor.call_json(&id, &request, remaining).await?;
    }

    let succeeded = is_entity.then(|| is_success(&replied.reply));
    let token = replied.token.map(FencingToken::get);
    let token_string = token.map(|it| it.to_string());
    Ok(Json(CallResponse { reply: replied.reply, token, token_string, succeeded }))
}

/// Refuses a field that the entity would ignore. A misspelt `key` would let a retry be applied twice.
fn check_entity_request(request: &RawValue) -> Result<(), ApiError> {
    let unknown = field_names(request).find(|it| !ENTITY_FIELDS.contains(&it.as_str()));
    let Some(field) = unknown else { return Ok(()) };
    let expected = ENTITY_FIELDS.join("`, `");
    let error =
        format!("unknown field {field:?}, expected one of `{expected}`: the request was not sent");
    Err(ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "refused", error))
}

/// Returns whether an entity's reply says that the request had no effect, for a reason that may pass.
fn may_be_repeated(reply: &RawValue) -> bool {
    let reply: Value = serde_json::from_str(reply.get()).unwrap_or_default();
    reply.pointer("/not_applied/retryable") == Some(&Value::Bool(true))
}

/// Returns whether an entity's reply says that the handler has succeeded.
fn is_success(reply: &RawValue) -> bool {
    reply.get() == r#""reply_lost""# || field_names(reply).eq(["ok"])
}

#[expect(clippy::zero_sized_map_values, reason = "serde reads an object only into a map")]
fn field_names(json: &RawValue) -> impl Iterator<Item = String> {
    serde_json::from_str::<BTreeMap<String, IgnoredAny>>(json.get()).unwrap_or_default().into_keys()
}

impl From<CallError> for ApiError {
    fn from(error: CallError) -> Self {
        let (status, code) = match &error {
            CallError::NotFound { .. } => (StatusCode::NOT_FOUND, "not_found"),
            CallError::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
            CallError::Illegible { .. } => (StatusCode::UNPROCESSABLE_ENTITY, "refused"),
            CallError::Paused { .. } => (StatusCode::CONFLICT, "paused"),
            CallError::NotStarted { .. } => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            CallError::Busy { .. } => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
            CallError::NoWay { .. } | CallError::Misconfigured { .. } => {
                (StatusCode::BAD_GATEWAY, "member_unreachable")
            }
            CallError::Timeout { may_have_run: false, .. }
            | CallError::Failing { .. }
            | CallError::Waiting { .. } => (StatusCode::GATEWAY_TIMEOUT, "not_read"),
            // The child may have processed the request.
            CallError::Timeout { .. }
            | CallError::Lost { .. }
            | CallError::Panicked { .. }
            | CallError::Reply { .. } => (StatusCode::GATEWAY_TIMEOUT, "unknown_outcome"),
            CallError::Stopped(stopped) => return (*stopped).into(),
            CallError::OtherKind { .. } | _ => (StatusCode::INTERNAL_SERVER_ERROR, "failed"),
        };
        Self::new(status, code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use axum::{body::to_bytes, extract::ConnectInfo, http::Request};
    use hyper::service::Service;
    use hyper_util::service::TowerToHyperService;
    use pogo_core::spec::{ChildSpec, Exclusivity};
    use pogo_runtime::{Callable, Child, ChildContext, Exit, MemoryOnly, Supervisor};

    use super::*;
    use crate::{Settings, Token, router};

    /// Replies with its token.
    struct Holder;

    impl Callable for Holder {
        type Request = ();
        type Reply = Option<u64>;
    }

    impl Child for Holder {
        const KIND: &'static str = "holder";
        type Args = ();
        type State = ();

        async fn run(&self, (): (), cx: ChildContext) -> Exit {
            cx.ready();
            while let Some(((), reply)) = cx.next_request::<Self>().await {
                reply.send(cx.token().map(FencingToken::get));
            }
            Ok(())
        }
    }

    #[tokio::test]
    async fn reply_has_the_token_as_a_number_and_as_a_string() {
        let builder = Supervisor::<MemoryOnly>::builder("calls").backend("memory://tokens");
        let member = builder.exclusivity(Exclusivity::Strict).kind(Holder).start().await.unwrap();
        member.ready().await.unwrap();
        member.start_child(ChildSpec::new::<Holder>("a", &()).unwrap()).await.unwrap();

        let request = Request::post("/v1/children/holder%2Fa/call?within=30s")
            .header("host", "localhost")
            .header("authorization", Token::local().unwrap().to_header().unwrap())
            .header("content-type", "application/json")
            .extension(ConnectInfo(SocketAddr::from(([127, 0, 0, 1], 1))));
        let service = TowerToHyperService::new(router(&member, Settings::default()));
        let Ok(response) = service.call(request.body(Body::from("null")).unwrap()).await;
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();

        let body: Value = serde_json::from_slice(&body).unwrap();
        let token = body["reply"].as_u64().unwrap();
        assert_eq!(body["token"], token);
        assert_eq!(body["token_string"], token.to_string());
    }

    #[test]
    fn only_a_handler_that_has_succeeded_is_a_success() {
        let judge = |reply| is_success(serde_json::from_str(reply).unwrap());
        assert!(
            [r#"{"ok":null}"#, r#"{"ok":{"rejected":1}}"#, r#""reply_lost""#]
                .into_iter()
                .all(judge)
        );
        for reply in
            [r#"{"rejected":{"ok":1}}"#, r#"{"unknown":""}"#, r#""missing""#, r#""key_used""#]
        {
            assert!(!judge(reply), "{reply}");
        }
    }
}
