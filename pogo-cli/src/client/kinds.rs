//! `pogo kinds`: counts the children of each kind, and shows the recent load of entities.

use clap::Args;
use hyper::Method;
use pogo_http::kinds::{BusyEntity, HandlerSummary, KindSummary, Kinds};

use super::{
    api::Client,
    options::Target,
    outcome::{Answered, ClientError},
    table::table,
};
use crate::text::{printable, printable_name};

/// Counts the children of each kind, and shows the load of entities
///
/// Rates and times cover the last 30 s on all members, and the latest seconds count most. An error is any outcome other
/// than a success or a rejection by the handler. Times are those in the handler, without the wait for the store.
///
/// A rate shows half of a change after about 5 s. `P50` and `P99` can be off by an eighth. `BUSY` is the share of the
/// time in handlers. --json and `GET /v1/kinds` add five minutes of history in steps of 10 s.
///
/// The list has the five entities with the highest rates, and the five with the highest `BUSY`. Each member keeps
/// only its top eight of both for every 5 s, so the figures of an entity that does not stand out can be too low.
///
/// A sharded kind has a further line, with its shards and the use of `max_running_entities`. `~` marks an estimate.
///
/// A member keeps its figures in memory until it exits. The command names a member whose figures are missing. That
/// happens if it does not respond within 2 s or serves no HTTP API. On a store, members must also reach each
/// other's ports for calls.
#[derive(Debug, Args)]
pub(crate) struct KindsArgs {
    /// Show only this kind, with its handlers and its busiest entities
    kind: Option<String>,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn run(args: KindsArgs) -> Result<Answered, ClientError> {
    let client = Client::of(&args.target)?;
    let mut all: Kinds = client.agent.request(Method::GET, "/v1/kinds", None).await?;

    if let Some(kind) = &args.kind {
        all.kinds.retain(|summary| summary.kind == *kind);
        if all.kinds.is_empty() {
            let error = format!("no child has the kind {kind:?}: `pogo kinds` lists the kinds");
            return Err(ClientError::Refused { error, code: "not_found".to_owned() });
        }
    }

    client.show(&all, |all| to_text(all, args.kind.is_some()))?;
    Ok(Answered::Done)
}

fn to_text(all: &Kinds, has_details: bool) -> String {
    let head = ["KIND", "RUNNING", "IDLE", "OTHER", "UNHEALTHY", "REQUESTS/S", "ERRORS/S"];
    let mut parts = vec![table(head, &all.kinds.iter().map(kind_row).collect::<Vec<_>>())];

    for kind in all.kinds.iter().filter(|_| has_details) {
        if !kind.handlers.is_empty() {
            let head = ["HANDLER", "REQUESTS/S", "ERRORS/S", "REJECTED/S", "P50", "P99"];
            parts.push(table(head, &kind.handlers.iter().map(handler_row).collect::<Vec<_>>()));
        }
        if !kind.busiest.is_empty() {
            let head = ["ENTITY", "MEMBER", "REQUESTS/S", "BUSY"];
            parts.push(table(head, &kind.busiest.iter().map(entity_row).collect::<Vec<_>>()));
        }
    }

    let sharded: String = all.kinds.iter().filter_map(sharded_line).collect();
    if !sharded.is_empty() {
        parts.push(sharded);
    }
    if !all.unreported.is_empty() {
        let members = printable(&all.unreported.join(", "));
        parts.push(format!("the rates lack these members, which did not report: {members}\n"));
    }
    parts.join("\n")
}

fn sharded_line(kind: &KindSummary) -> Option<String> {
    let counts = printable(&kind.sharded.as_ref()?.to_string());
    let limit = kind
        .limit_used
        .map(|share| format!("; members use up to {:.0}% of their limit", share * 100.0));
    Some(format!("sharded {counts}{}\n", limit.unwrap_or_default()))
}

fn kind_row(kind: &KindSummary) -> [String; 7] {
    let total = |of: fn(&HandlerSummary) -> f64| {
        if kind.is_entity { rate(kind.handlers.iter().map(of).sum()) } else { String::new() }
    };
    [
        printable_name(&kind.kind),
        kind.running.to_string(),
        idle_count(kind),
        kind.other.to_string(),
        kind.unhealthy.to_string(),
        total(|handler| handler.per_second),
        total(|handler| handler.errors_per_second),
    ]
}

pub(super) fn idle_count(kind: &KindSummary) -> String {
    let is_estimate = kind.sharded.as_ref().is_some_and(|counts| counts.is_estimate);
    format!("{}{}", if is_estimate { "~" } else { "" }, kind.idle)
}

fn handler_row(handler: &HandlerSummary) -> [String; 6] {
    [
        handler.handler.clone(),
        rate(handler.per_second),
        rate(handler.errors_per_second),
        rate(handler.rejections_per_second),
        handler.p50_ms.map_or_default(time),
        handler.p99_ms.map_or_default(time),
    ]
}

fn entity_row(entity: &BusyEntity) -> [String; 4] {
    let busy = format!("{:.0}%", entity.busy * 100.0);
    [printable_name(&entity.id), entity.member.clone(), rate(entity.per_second), busy]
}

/// Formats a rate so that a rare error does not look like none.
pub(super) fn rate(per_second: f64) -> String {
    match per_second {
        ..=0.0 => "0".to_owned(),
        ..0.1 => "<0.1".to_owned(),
        ..100.0 => format!("{per_second:.1}"),
        _ => format!("{per_second:.0}"),
    }
}

pub(super) fn time(millis: f64) -> String {
    match millis {
        ..1.0 => format!("{millis:.3}ms"),
        ..1_000.0 => format!("{millis:.1}ms"),
        _ => format!("{:.1}s", millis / 1_000.0),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn details_show_rare_errors_and_escape_names() {
        let all = json!({"window_ms": 30_000, "unreported": ["m3"], "kinds": [{
            "kind": "account", "is_entity": true, "running": 2, "idle": 7, "other": 0, "unhealthy": 1,
            "handlers": [{"handler": "add", "per_second": 120.4, "errors_per_second": 0.01,
                "rejections_per_second": 0.0, "p50_ms": 0.4, "p99_ms": 1200.0}],
            "busiest": [{"id": "account/\u{1b}[2J", "member": "m1", "per_second": 9.0, "busy": 0.35}],
            "history": []}]});
        let expected = "\
KIND     RUNNING  IDLE  OTHER  UNHEALTHY  REQUESTS/S  ERRORS/S
account  2        7     0      1          120         <0.1

HANDLER  REQUESTS/S  ERRORS/S  REJECTED/S  P50      P99
add      120         <0.1      0           0.400ms  1.2s

ENTITY             MEMBER  REQUESTS/S  BUSY
account/\\u{1b}[2J  m1      9.0         35%

the rates lack these members, which did not report: m3
";
        assert_eq!(to_text(&serde_json::from_value(all).unwrap(), true), expected);
    }
}
