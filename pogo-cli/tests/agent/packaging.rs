//! Checks that the configuration, alerts and Grafana dashboard in `packaging/`, and the page of metrics, match the agent.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use pogo_core::membership::Storage;
use pogo_runtime::{Metrics, internal::entity_metrics::TurnOutcome};
use serde_json::{Value, json};

use super::{
    command::member,
    process::{Agent, pogo, wait_for},
    runbook::entity_metrics,
};

/// Labels with their values.
type Labels = BTreeMap<String, BTreeSet<String>>;

fn file(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging").join(name);
    fs::read_to_string(path).unwrap()
}

/// Parses label matchers such as `a="b",c=~"d|e"`. Values must not contain commas or quotes.
fn labels(text: &str) -> Labels {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    let pairs = pairs.map(|(name, value)| {
        let value = value.trim_start_matches('~').trim_matches('"');
        (
            name.trim().trim_end_matches('!').to_owned(),
            value.split('|').map(str::to_owned).collect(),
        )
    });
    pairs.collect()
}

/// Returns each Pogo metric mentioned in `text`, with its labels.
fn metrics(text: &str) -> Vec<(String, Labels)> {
    let starts = text.match_indices("pogo_").map(|(at, _)| text.split_at(at).1);
    let named = starts.map(|rest| {
        let end = rest.find(|it: char| !it.is_ascii_alphanumeric() && it != '_');
        let (name, rest) = rest.split_at(end.unwrap_or(rest.len()));
        let inside = rest.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        (name.to_owned(), inside.map_or_default(|(inside, _)| labels(inside)))
    });
    named.collect()
}

/// Returns the labels that a query groups by.
fn groups(expression: &str) -> BTreeSet<&str> {
    let lists = expression.split("by (").skip(1).filter_map(|rest| rest.split_once(')'));
    lists.flat_map(|(list, _)| list.split(',').map(str::trim)).collect()
}

/// Recursively collects all strings under the key `expr`.
fn expressions(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| expressions(item, found)),
        Value::Object(fields) => {
            found.extend(fields.get("expr").and_then(Value::as_str).map(str::to_owned));
            fields.values().for_each(|field| expressions(field, found));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Returns the metrics of an agent with all sources enabled, and of a member of `cluster` that runs entities.
fn exported(cluster: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::spawn(&mut member(dir.path(), "solo", "gossip://127.0.0.1:0"));
    let args = json!({"name": "db", "tcp": agent.address});
    agent.run_child("m", &json!({"kind": "service_monitor", "args": args}));
    let page = wait_for("the monitor has probed", || {
        Some(agent.get("/metrics").body).filter(|page| page.contains("pogo_service_latency"))
    });
    // Only a store reports its size, and only a cluster with a quorum its voters.
    let mut on_store = Metrics::default();
    on_store.storage = Some(Storage::new(1, 2));
    on_store.hold_ages = Some(on_store.gaps.clone());
    on_store.quorum = Some(pogo::backend::membership::QuorumHealth::new(std::num::NonZeroU32::MIN));
    page + &on_store.to_string() + &entity_metrics(cluster)
}

/// Returns the metrics on a page, each with its labels.
fn shown(page: &str) -> BTreeMap<String, Labels> {
    let mut shown: BTreeMap<String, Labels> = BTreeMap::new();
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        for (name, labels) in metrics(line) {
            let known = shown.entry(name).or_default();
            for (label, values) in labels {
                known.entry(label).or_default().extend(values);
            }
        }
    }
    shown
}

#[test]
fn alerts_and_dashboard_use_existing_metrics_and_labels() {
    let mut asked = Vec::new();
    expressions(&serde_saphyr::from_str(&file("alerts.yaml")).unwrap(), &mut asked);
    let alerts = asked.len();
    expressions(&serde_json::from_str(&file("grafana.json")).unwrap(), &mut asked);
    assert!(alerts > 5 && asked.len() > alerts + 20, "{asked:?}");
    let shown = shown(&exported("alerts"));
    // Prometheus adds these labels to every metric.
    let is_given = |label: &str| label == "job" || label == "instance";
    // Each operand of a sum has its own grouping.
    for expression in asked.iter().flat_map(|it| it.split(" + ")) {
        for (name, labels) in metrics(expression) {
            let known = shown.get(&name).unwrap_or_else(|| panic!("no {name}: {expression}"));
            for label in groups(expression).into_iter().filter(|it| !is_given(it)) {
                assert!(known.contains_key(label), "{name} has no {label}: {expression}");
            }
            for (label, values) in labels.iter().filter(|(label, _)| !is_given(label)) {
                let there = known.get(label).is_some_and(|there| there.is_superset(values));
                assert!(there, "{name} has no {label} of {values:?}: {expression}");
            }
        }
    }
}

#[test]
fn manual_lists_exactly_the_exported_metrics_and_outcomes() {
    let page = exported("manual");
    let shown = shown(&page);
    let row = |(name, kind): (&str, &str)| {
        let labels = shown.get(name).unwrap_or_else(|| &shown[&format!("{name}_count")]);
        format!("{name} {kind} {:?}", labels.keys().collect::<Vec<_>>())
    };
    let types = page.lines().filter_map(|it| it.strip_prefix("# TYPE ")?.split_once(' '));
    let exported: BTreeSet<_> = types.map(row).collect();

    let manual = file("../docs/production/metrics.md").replace('`', "");
    let rows = manual.lines().filter_map(|it| it.strip_prefix("| "));
    let rows: Vec<Vec<_>> = rows.map(|it| it.split('|').map(str::trim).collect()).collect();
    let row = |cells: &Vec<&str>| {
        let labels: BTreeSet<_> = cells[2].split(", ").filter(|it| !it.is_empty()).collect();
        format!("{} {} {:?}", cells[0], cells[1], Vec::from_iter(labels))
    };
    let listed: BTreeSet<_> =
        rows.iter().filter(|it| it[0].starts_with("pogo_")).map(row).collect();
    let differences: Vec<_> = listed.symmetric_difference(&exported).collect();
    assert!(differences.is_empty(), "{differences:#?}");

    let outcomes = rows.iter().map(|it| it[0]).skip_while(|it| *it != "Outcome").skip(1);
    assert_eq!(outcomes.take_while(|it| *it != "Metric").collect::<Vec<_>>(), TurnOutcome::LABELS);
}

#[test]
fn paused_monitor_exports_nothing_that_fires_an_alert() {
    let agent = Agent::alone();
    let args = json!({"name": "db", "http": format!("http://{}/missing", agent.address), "interval": "100ms"});
    agent.run_child("m", &json!({"kind": "service_monitor", "args": args}));
    let page_with = |line: &str| {
        wait_for(line, || {
            Some(agent.get("/metrics").body).filter(|page| page.lines().any(|it| it == line))
        })
    };
    page_with(r#"pogo_service_up{child="m",service="db"} 0"#);
    page_with("pogo_children_unhealthy 1");
    agent.done(&["pause", "m"]);
    let page = page_with(r#"pogo_children{status="paused"} 1"#);
    assert!(!page.contains("pogo_service_up"), "{page}");
    for name in ["children_unhealthy", r#"children{status="pending"}"#, "runs_failed_total"] {
        assert!(page.contains(&format!("\npogo_{name} 0\n")), "{name}: {page}");
    }
}

#[test]
fn commented_out_settings_are_valid() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pogo.toml");
    let is_setting = |line: &str| {
        line.starts_with('[') || line.split_once(" = ").is_some_and(|(key, _)| !key.contains(' '))
    };
    let text = file("pogo.toml");
    let lines = text
        .lines()
        .map(|line| line.strip_prefix("# ").filter(|it| is_setting(it)).unwrap_or(line));
    fs::write(&path, lines.collect::<Vec<_>>().join("\n")).unwrap();
    // Override the configured addresses, which may be in use on this machine.
    let free = ["--http", "127.0.0.1:0", "--backend", "memory://x"];
    let agent = Agent::spawn(pogo(&["agent", "--json", "--config"]).arg(&path).args(free));
    let me = &agent.get("/v1/members").json()[0];
    assert_eq!((&me["id"]["name"], &me["labels"]["zone"]), (&json!("shop-1"), &json!("a")));
    assert!(me["kinds"].to_string().contains("command"), "{me}");
}
