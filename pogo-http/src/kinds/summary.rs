//! Adds up what the members report about one kind of entity.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::id::ChildId;
use pogo_runtime::internal::entity_metrics::{KindActivity, Rates, STEP, STEPS};

use super::{BusyEntity, HandlerSummary, KindSummary, Sample};

/// The number of entities that are listed for their rate, and for their time in handlers.
const LISTED: usize = 5;

#[derive(Debug, Default)]
pub(super) struct ClusterActivity {
    handlers: BTreeMap<String, Rates>,
    entities: BTreeMap<ChildId, BusyEntity>,
    /// By the number of steps since the Unix epoch.
    steps: BTreeMap<u64, Rates>,
    running_rows: u64,
    limit_used: Option<f64>,
}

impl ClusterActivity {
    /// Adds the report of a member. It was `received` at this time since the Unix epoch.
    #[expect(clippy::cast_precision_loss, reason = "the share is only shown")]
    pub(super) fn add(&mut self, member: &str, report: KindActivity, received: Duration) {
        self.running_rows += report.running_rows;
        if let Some((used, limit)) = report.places {
            let share = used as f64 / limit.max(1) as f64;
            self.limit_used = Some(self.limit_used.map_or(share, |it| it.max(share)));
        }

        for (name, rates) in report.handlers {
            self.handlers.entry(name).or_default().add(&rates);
        }
        for (id, load) in report.busiest {
            let new = |id: &ChildId| BusyEntity { id: id.to_string(), ..BusyEntity::default() };
            let entity = self.entities.entry(id).or_insert_with_key(new);
            // After a move, two members report the entity.
            if load.turns >= entity.per_second {
                member.clone_into(&mut entity.member);
            }
            entity.per_second += load.turns;
            entity.busy = (entity.busy + load.busy).min(1.0);
        }
        for (age, rates) in report.history {
            let step = millis(received).saturating_sub(age) / millis(STEP);
            self.steps.entry(step).or_default().add(&rates);
        }
    }

    /// Fills in the lists of `summary`. The history has the steps that had ended by `now`.
    pub(super) fn describe(mut self, summary: &mut KindSummary, now: Duration) {
        if let Some(sharded) = &summary.sharded {
            // A deleted entity keeps running for a while.
            let most = if sharded.is_estimate { u64::MAX } else { sharded.entities };
            summary.running = self.running_rows.min(most);
            summary.idle = sharded.entities.saturating_sub(summary.running + summary.other);
            summary.limit_used = self.limit_used;
        }

        let handler = |(handler, rates): (String, Rates)| HandlerSummary {
            handler,
            per_second: rates.turns,
            errors_per_second: rates.errors,
            rejections_per_second: rates.rejections,
            p50_ms: rates.quantile_ms(0.5),
            p99_ms: rates.quantile_ms(0.99),
        };
        summary.handlers = self.handlers.into_iter().map(handler).collect();
        summary.busiest = busiest(self.entities.into_values().collect());
        let sample = |step| {
            let rates = self.steps.remove(&step).unwrap_or_default();
            Sample {
                at_ms: (step + 1) * millis(STEP),
                per_second: rates.turns,
                errors_per_second: rates.errors,
                p99_ms: rates.quantile_ms(0.99),
            }
        };
        let current = millis(now) / millis(STEP);
        summary.history = (current.saturating_sub(STEPS)..current).map(sample).collect();
    }
}

fn busiest(mut entities: Vec<BusyEntity>) -> Vec<BusyEntity> {
    entities.sort_by(|a, b| b.busy.total_cmp(&a.busy));
    let mut ranked: Vec<_> = entities.into_iter().enumerate().collect();
    ranked.sort_by(|(_, a), (_, b)| b.per_second.total_cmp(&a.per_second));
    let listed = |(by_rate, (by_time, entity)): (usize, (usize, BusyEntity))| {
        (by_rate.min(by_time) < LISTED).then_some(entity)
    };
    ranked.into_iter().enumerate().filter_map(listed).collect()
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NOW: Duration = Duration::from_secs(1_002);

    fn summarize(reports: [(&str, Value); 2]) -> KindSummary {
        let mut activity = ClusterActivity::default();
        for (member, fields) in reports {
            let mut report = json!({"handlers": {}, "busiest": {}, "history": []});
            report.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            activity.add(member, serde_json::from_value(report).unwrap(), NOW);
        }
        let mut summary = KindSummary::default();
        activity.describe(&mut summary, NOW);
        summary
    }

    #[test]
    fn rates_of_members_add_up_even_if_their_steps_differ() {
        let fast = json!({"turns": 9.0, "errors": 0.0, "rejections": 2.0, "times": {"0": 9.0}});
        let slow = json!({"turns": 1.0, "errors": 1.0, "rejections": 0.0, "times": {"40": 1.0}});
        let summary = summarize([
            ("a", json!({"handlers": {"add": fast}, "history": [[7_000, fast]]})),
            ("b", json!({"handlers": {"add": slow}, "history": [[10_000, slow]]})),
        ]);
        let expected = json!([{"handler": "add", "per_second": 10.0, "errors_per_second": 1.0,
            "rejections_per_second": 2.0, "p50_ms": 0.0005, "p99_ms": 2.304}]);
        assert_eq!(json!(summary.handlers), expected);
        let expected = json!([
            {"at_ms": 990_000, "per_second": 0.0, "errors_per_second": 0.0, "p99_ms": null},
            {"at_ms": 1_000_000, "per_second": 10.0, "errors_per_second": 1.0, "p99_ms": 2.304},
        ]);
        assert_eq!(json!(summary.history[28..]), expected);
    }

    #[test]
    fn slow_entity_is_listed_beside_the_hot_ones_and_a_moved_one_once() {
        let load = |turns: u32, busy: f64| json!({"turns": turns, "busy": busy});
        let hot = (10..30).map(|it| (format!("k/{it}"), load(it, f64::from(it) / 100.0)));
        let summary = summarize([
            ("a", json!({"busiest": hot.collect::<Value>()})),
            ("b", json!({"busiest": {"k/slow": load(1, 3.0), "k/29": load(40, 0.0)}})),
        ]);
        let ids: Vec<_> = summary.busiest.iter().map(|it| &it.id).collect();
        assert_eq!(ids, ["k/29", "k/28", "k/27", "k/26", "k/25", "k/slow"]);
        let moved = json!({"id": "k/29", "member": "b", "per_second": 69.0, "busy": 0.29});
        assert_eq!(json!(summary.busiest[0]), moved);
        assert_eq!(json!(summary.busiest[5].busy), 1.0);
    }
}
