//! Failure reports for plans that violate an invariant.

use std::fmt;

use pogo_core::time::Timestamp;

use crate::{
    invariant::Violation,
    plan::{CLUSTER, Mode, Plan},
    trace_event::Fact,
};

/// The maximum number of trace events in a report.
const HISTORY: usize = 50;

/// A plan that violated an invariant, with its trace.
#[derive(Debug, Clone)]
pub struct Failure {
    /// The scenario that made the plan.
    pub scenario: &'static str,
    /// The exclusivity mode of the children.
    pub mode: Mode,
    /// The failing plan.
    pub plan: Plan,
    /// The virtual time of the violation.
    pub at: Timestamp,
    /// The violated invariant and its details.
    pub violation: Violation,
    /// The events recorded during the run.
    pub trace: Vec<(Timestamp, Fact)>,
}

impl Failure {
    /// Returns a file name for the plan, built from the invariant, backend and seed.
    pub fn file_name(&self) -> String {
        let id = self.violation.law.split_whitespace().next().unwrap_or_default();
        let id: String = id.chars().filter(char::is_ascii_alphanumeric).collect();
        format!("{}-{}-{}.plan", id.to_lowercase(), self.plan.options.backend, self.plan.seed)
    }

    /// Returns the plan's text, preceded by a comment that describes the violation.
    pub fn file_text(&self) -> String {
        let Self { scenario, plan, violation, .. } = self;
        format!("# {}\n# {scenario}, seed {}\n{plan}", one_line(&violation.to_string()), plan.seed)
    }

    /// Returns the most recent events that concern the affected child or the members.
    pub fn history(&self) -> Vec<&(Timestamp, Fact)> {
        let Self { violation, trace, .. } = self;
        let told: Vec<_> = trace
            .iter()
            .filter(|(_, fact)| match (&violation.child, fact.child()) {
                (Some(subject), Some(child)) => subject == child,
                (None, Some(_)) => true,
                (_, None) => fact.is_about_members() || mentions(fact, violation),
            })
            .collect();
        let from = told.len().saturating_sub(HISTORY);
        told.into_iter().skip(from).collect()
    }

    /// Returns the `pogo sim` arguments that regenerate the plan. They are valid only until the
    /// scenario's generator changes.
    pub fn seed_args(&self) -> String {
        let Self { scenario, mode, plan, .. } = self;
        let seed = plan.seed;
        let backend = plan.options.backend;
        let kind = match (*scenario, plan.options.profile) {
            (_, Some(profile)) => format!("--profile {profile}"),
            (CLUSTER, None) => format!("--mode {mode}"),
            (name, None) => format!("--scenario {name}"),
        };
        format!("{kind} --backend {backend} --seeds {seed}..{}", seed + 1)
    }

    /// Returns a summary of the violation, the affected child, the time and the seed.
    pub fn headline(&self) -> String {
        let Self { scenario, mode, plan, at, violation, .. } = self;
        let child = violation.child.as_ref().map(|child| format!("child {child}, "));
        let child = child.unwrap_or_default();
        let seed = plan.seed;
        let backend = plan.options.backend;
        format!("{violation}\n{child}at {at:?}\n{scenario}, seed {seed}, {mode} on {backend}")
    }
}

/// Formats the full report, including the plan and a replay command.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plan = &self.plan;
        writeln!(f, "{}\n", self.headline())?;
        for (at, fact) in self.history() {
            writeln!(f, "{at:?} {fact:?}")?;
        }
        writeln!(f, "\n{plan}")?;
        write!(
            f,
            "repeat: cargo run --release --features sim --bin pogo -- sim {}",
            self.seed_args()
        )
    }
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns whether a client request or reply is relevant to the violation.
fn mentions(fact: &Fact, violation: &Violation) -> bool {
    match (fact, &violation.child) {
        (Fact::Asked { what, .. }, Some(child)) => what.contains(&format!("\"{child}\"")),
        (Fact::Asked { .. } | Fact::Replied { .. }, None) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::id::{ChildId, MemberName, RunId};

    use super::*;

    fn failure() -> Failure {
        let host = MemberName::new("m0").unwrap();
        let run = RunId::new(1);
        let ready = |name: &str| {
            let child = ChildId::new(name).unwrap();
            (Timestamp::ZERO, Fact::Ready { host: host.clone(), child, run })
        };
        let mut trace = vec![(Timestamp::ZERO, Fact::Healed)];
        trace.extend((0..60).flat_map(|_| [ready("mine"), ready("other")]));
        Failure {
            scenario: "swarm",
            mode: Mode::Available,
            plan: "seed 7\n0 boot m0\n".parse().unwrap(),
            at: Timestamp::from_nanos(1_000_000),
            violation: Violation {
                law: "S5 no resurrection",
                child: Some(ChildId::new("mine").unwrap()),
                what: "it runs\non m0".to_owned(),
            },
            trace,
        }
    }

    #[test]
    fn report_has_the_invariant_recent_events_plan_and_replay_command() {
        let text = failure().to_string();
        assert!(text.starts_with("S5 no resurrection: it runs"), "{text}");
        assert_eq!(text.matches("\"mine\"").count(), HISTORY, "{text}");
        assert!(!text.contains("\"other\""), "{text}");
        assert!(
            text.contains("seed 7\nset backend=hub\n") && text.contains("\n0 boot m0\n"),
            "{text}"
        );
        assert!(text.ends_with("sim --scenario swarm --backend hub --seeds 7..8"), "{text}");
    }

    #[test]
    fn saved_plan_describes_the_violation_and_parses() {
        let failure = failure();
        assert_eq!(failure.file_name(), "s5-hub-7.plan");
        let text = failure.file_text();
        assert!(text.starts_with("# S5 no resurrection: it runs on m0\n"), "{text}");
        assert_eq!(text.parse::<Plan>().unwrap(), failure.plan);
    }
}
