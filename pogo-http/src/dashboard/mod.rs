//! Serves the dashboard's static files, which are embedded in the binary.

pub(crate) mod live;

use axum::{
    extract::{OriginalUri, Path},
    http::{
        HeaderMap, HeaderName,
        header::{
            ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, VARY,
            X_CONTENT_TYPE_OPTIONS,
        },
    },
    response::{IntoResponse, Response},
};

use super::error::ApiError;

/// Content Security Policy: only the embedded scripts may run, whatever text the page displays.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
                      connect-src 'self'; form-action 'none'; base-uri 'none'; frame-ancestors 'none'";

/// Embeds asset files as `(name, contents)` pairs.
macro_rules! assets {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../assets/", $name)))),*]
    };
}

const ASSETS: &[(&str, &str)] = assets![
    "actions.js",
    "child.js",
    "children.js",
    "entity.js",
    "exact.js",
    "feed.js",
    "fields.js",
    "idle.js",
    "index.html",
    "kinds.js",
    "main.js",
    "members.js",
    "model.js",
    "openapi.json",
    "placement.js",
    "plot.js",
    "problems.js",
    "replicas.js",
    "runs.js",
    "shares.js",
    "style.css",
    "table.js",
    "words.js",
];

/// The plain-text route list that `/` returns to clients other than browsers.
const INDEX: &str = "\
pogo agent

GET    /                                      the dashboard, for browsers
GET    /v1/status                             summarize the cluster and list its problems
GET    /v1/kinds                              count children by kind, with the load of entities
GET    /v1/failures                           list the children that ended with a failure
GET    /v1/members?gone=false                 list members; gone=true adds recently departed ones
POST   /v1/members/{name}/cordon              stop placing new children on a member
POST   /v1/members/{name}/uncordon            allow new children on a member again
POST   /v1/members/{name}/forget              stop counting a failed member towards quorums
POST   /v1/members/{name}/drain?within=10s    move a member's children away, then make it leave
GET    /v1/members/{name}/plan-leave          preview where a member's children would move
GET    /v1/children?listing=global|local      list all or only local children; filter by
                                              kind, member, status, label, id and search
GET    /v1/children?prefix=P&limit=N&after=ID list one page; continue after its last id
POST   /v1/children?all_or_nothing=true       start children from a JSON array of specs;
                                              dry_run=true only validates them;
                                              replace=true also replaces existing children
POST   /v1/check                              find the specs that no live member can run
POST   /v1/apply?set=NAME&prune=true          make children equal to the body's `specs`;
                                              also takes revision and dry_run
GET    /v1/deploys                            the specs before and after deploys (needs full access)
POST   /v1/deploys                            record a deploy, so that it can be rolled back
POST   /v1/deploys/heartbeat?id=N&active=true report whether a command is driving a deploy
GET    /v1/services                           list the services that are down or half deployed
GET    /v1/awaited                            list the children that are not idle, waking or going idle
GET    /v1/mixed-groups                       list the replica groups that have different specs
POST   /v1/stop                               stop children from a JSON array of ids
GET    /v1/children/{id}                      get a child's status and spec
PUT    /v1/children/{id}?replace=true         start or replace a child from a spec without an id
DELETE /v1/children/{id}                      stop and remove a child
POST   /v1/children/{id}/call?within=5s       send the body to a child and return its `reply`
GET    /v1/children/{id}/explain              explain a child's placement
GET    /v1/children/{id}/history              get a child's status changes and downtime
GET    /v1/children/{id}/logs?follow=false    get or follow a program's recent output
GET    /v1/children/{id}/runs                 the recent runs of a scheduled job
POST   /v1/children/{id}/trigger              run a scheduled job now
GET    /v1/children/{id}/state                the stored state and its forks (needs full access)
POST   /v1/children/{id}/state?choose=NAME    continue with a fork, `current` or `empty`
PUT    /v1/children/{id}/state                replace the state, and retain the old one as a fork
GET    /v1/children/{id}/items                the pending items of an entity (needs full access)
DELETE /v1/children/{id}/items/{item}         drop an item, or cancel a message
POST   /v1/children/{id}/items/{item}/retry   send a parked message again
POST   /v1/children/{id}/restart              restart a child on its current member
POST   /v1/children/{id}/pause                stop a child and keep its spec and state
POST   /v1/children/{id}/resume               start a paused child again
GET    /v1/children/{id}/spec                 get a child's spec
GET    /v1/children/{id}/ending               get the final outcome of a removed child
GET    /v1/specs                              list the specs of all children
GET    /v1/export?kind=K&prefix=P             stream the names and states of entities (needs full access)
GET    /v1/snapshot                           save specs, state, cordons and the fencing epoch
POST   /v1/snapshot?revive=false              restore a snapshot and stream the progress;
                                              also takes allow_pending, allow_inexact and dry_run
POST   /v1/snapshot/abandon                   give up an unfinished restore
POST   /v1/snapshot/accept-loss               accept a loss of data in the store
GET    /v1/count                              count children and time the listing
GET    /v1/events                             stream a snapshot, then events (server-sent events);
                                              idle_entities=false omits those from the snapshot
GET    /v1/openapi.json                       OpenAPI description of this API
GET    /metrics                               Prometheus metrics
GET    /healthz, /readyz                      liveness and readiness probes
GET    /readyz/rollout                        readiness probe that halts the rollout of a broken release
GET    /v1/boot                               boot id of this process

Percent-encode each id or name as a single path segment.
";

/// Returns whether the request is for a static dashboard file, which contains no cluster data.
pub(super) fn is_static_file(path: &str, headers: &HeaderMap) -> bool {
    path.starts_with("/assets/") || (path == "/" && wants_page(headers))
}

fn wants_page(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT).and_then(|it| it.to_str().ok()).unwrap_or_default();
    accepted.contains("text/html")
}

pub(super) async fn index(OriginalUri(uri): OriginalUri, headers: HeaderMap) -> Response {
    let vary = [(VARY, "Accept")];
    if wants_page(&headers) {
        (vary, page(uri.path())).into_response()
    } else {
        (vary, INDEX).into_response()
    }
}

/// Returns the dashboard page for the URL path at which the browser requested it.
///
/// A browser resolves relative links on `/prefix` against `/`, so they must repeat the last segment.
/// A redirect to `/prefix/` would not work, because `Router::nest` does not match that path.
fn page(path: &str) -> Response {
    let response = file("index.html");
    let Some(last) = path.rsplit('/').next().filter(|it| !it.is_empty()) else { return response };
    let last = last.replace('&', "&amp;").replace('"', "&quot;").replace('\\', "%5C");
    let html = include_str!("../../assets/index.html");
    response.map(|_| html.replace("\"assets/", &format!("\"./{last}/assets/")).into())
}

pub(super) async fn asset(Path(name): Path<String>) -> Response {
    file(&name)
}

pub(super) async fn openapi() -> Response {
    file("openapi.json")
}

fn file(name: &str) -> Response {
    let Some((_, text)) = ASSETS.iter().find(|(it, _)| *it == name) else {
        return ApiError::not_found("asset not found").into_response();
    };
    let kind = match name.rsplit_once('.') {
        Some((_, "html")) => "text/html; charset=utf-8",
        Some((_, "css")) => "text/css; charset=utf-8",
        Some((_, "js")) => "text/javascript; charset=utf-8",
        _ => "application/json",
    };
    let headers: [(HeaderName, &str); 5] = [
        (CONTENT_TYPE, kind),
        // File names stay the same across releases, so browsers must revalidate.
        (CACHE_CONTROL, "no-cache"),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
    ];
    (headers, *text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn referenced_assets_exist_and_have_relative_urls() {
        for (name, text) in ASSETS {
            for part in text.split(['"', '\'']) {
                assert!(!part.starts_with("/assets/") || *name == "openapi.json", "{name}: {part}");
                let file = part.strip_prefix("assets/").or_else(|| part.strip_prefix("./"));
                let is_file = |it: &&str| matches!(it.rsplit_once('.'), Some((_, "js" | "css")));
                let Some(file) = file.filter(is_file) else { continue };
                assert!(
                    ASSETS.iter().any(|(it, _)| *it == file),
                    "{name} references missing asset {file}"
                );
            }
        }
    }
}
