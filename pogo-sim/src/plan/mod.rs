//! Plans: the timed faults and requests of one simulation run.
//!
//! A plan has a text form, so it can be edited, shrunk and kept as a regression test. Healing and
//! convergence are not part of it. Otherwise the shrinker would reduce every failure to a fault
//! that never heals.

mod child;
mod defect;
pub(crate) mod groups;
mod mode;
mod op;
mod options;
mod profile;
pub(crate) mod roles;
mod store_op;
mod trigger;

use std::{fmt, str::FromStr, time::Duration};

pub(crate) use self::{
    child::own_kind,
    options::{RESEND, TAIL},
};
pub use self::{
    child::{ChildPlan, KIND, Start, Stop, Then},
    defect::Defect,
    mode::Mode,
    op::Op,
    options::{BackendKind, Options, parse_mode},
    profile::Profile,
    store_op::StoreOp,
    trigger::{Trigger, TriggeredFault},
};

/// The scenario name of randomly generated plans.
pub const CLUSTER: &str = "cluster";

/// A syntax error in the text of a plan.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: cannot read {word:?}")]
pub struct PlanError {
    line: usize,
    word: String,
}

impl PlanError {
    fn word(word: &str) -> Self {
        Self { line: 0, word: word.to_owned() }
    }

    fn at(self, line: usize) -> Self {
        Self { line, ..self }
    }
}

/// The settings of a simulated cluster and the operations to apply to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The seed for the random choices during the run, such as delays, clock skew and boot ids.
    pub seed: u64,
    /// The cluster's settings.
    pub options: Options,
    /// The operations, each with its time since the start. Simultaneous ones run in list order.
    pub ops: Vec<(Duration, Op)>,
}

impl Plan {
    /// Creates a plan without operations.
    pub fn new(seed: u64, options: Options) -> Self {
        Self { seed, options, ops: Vec::new() }
    }

    /// Adds an operation at `millis` milliseconds after the start.
    pub fn at(&mut self, millis: u64, op: Op) {
        self.ops.push((Duration::from_millis(millis), op));
    }
}

/// Writes a `seed` line, one `set` line per option, and one `<milliseconds> <operation>` line per
/// operation. The parser ignores empty lines and lines that start with `#`.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}", self.seed)?;
        write!(f, "{}", self.options)?;
        for (at, op) in &self.ops {
            writeln!(f, "{} {op}", at.as_millis())?;
        }
        Ok(())
    }
}

impl FromStr for Plan {
    type Err = PlanError;

    fn from_str(text: &str) -> Result<Self, PlanError> {
        let mut plan = Self::new(0, Options::default());
        for (at, line) in text.lines().enumerate() {
            plan.read_line(line.trim()).map_err(|error| error.at(at + 1))?;
        }
        Ok(plan)
    }
}

impl Plan {
    fn read_line(&mut self, line: &str) -> Result<(), PlanError> {
        if line.is_empty() || line.starts_with('#') {
            return Ok(());
        }
        let (head, rest) = line.split_once(' ').ok_or_else(|| PlanError::word(line))?;
        match head {
            "seed" => self.seed = parse_word(rest)?,
            "set" => self.options.set(rest)?,
            _ => {
                let millis = parse_word(head)?;
                self.at(millis, rest.parse()?);
            }
        }
        Ok(())
    }
}

fn millis(duration: Duration) -> String {
    format!("{}ms", duration.as_millis())
}

fn parse_word<T: FromStr>(word: &str) -> Result<T, PlanError> {
    word.parse().ok().ok_or_else(|| PlanError::word(word))
}

fn parse_millis(text: &str) -> Result<Duration, PlanError> {
    text.strip_suffix("ms")
        .and_then(|number| number.parse().ok())
        .map(Duration::from_millis)
        .ok_or_else(|| PlanError::word(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
seed 12
set backend=gossip
set latency=3ms
set encoded=true
set drift=1000
set mode=quorum:2
set core=m0,m1
set min-members=3
0 boot m0
5 start m0 a,b start=20ms stop=5ms
6 replace m1 a start=fail:20ms stop=ignore value=2
7 terminate m0 b
8 restart m0 a
9 cut m0,m1|m2
10 heal
11 delay 40ms
12 crash m0 silent
13 crash m1 noticed
14 drain m2 10000ms
15 shutdown m3
16 evict m4
17 cordon m1 m2
18 uncordon m1 m2
19 fail a
20 pause m0 1500ms
21 slow m1 20ms
22 twin twin0 m1
23 jump m2 60000ms
24 step m2 -500ms
25 step m2 +500ms
26 cut-link m0,m1>m2
27 heal-link m0>m2
28 clog m1>m0,m2 700ms
29 twin twin0 m1 stays
30 step m0,m1,m2 +90000ms
31 refuse m0>m1
32 refuse m0,m2>m1 streams
33 forget m0>m1,m2
34 update m1 a start=20ms stop=5ms grace=1ms
35 checkpoint a 500ms
36 idle a 100ms
37 pause-child m0 a
38 resume-child m1 a
39 apply m0 2 a,b start=20ms stop=5ms
40 after exit 3ms crash
41 after wait 0ms pause 500ms
";

    #[test]
    fn plan_round_trips_through_text() {
        let plan: Plan = TEXT.parse().unwrap();
        assert_eq!(plan.ops.len(), 38);
        assert_eq!(plan.options.latency, Duration::from_millis(3));
        let again: Plan = plan.to_string().parse().unwrap();
        assert_eq!(again, plan);
        for line in TEXT.lines() {
            assert!(plan.to_string().contains(line), "{line}");
        }
    }

    #[test]
    fn errors_name_the_line() {
        let error = "seed 1\n\n# people\n5 boot".parse::<Plan>().unwrap_err();
        assert_eq!(error.to_string(), "line 4: cannot read \"boot\"");
        assert!("5 fly m0".parse::<Plan>().is_err());
        assert!("5 heal now".parse::<Plan>().is_err());
        assert!("5 clog m0 10ms".parse::<Plan>().is_err());
        assert!("5 step m0 1s".parse::<Plan>().is_err());
        assert!("5 refuse m0>m1 datagrams".parse::<Plan>().is_err());
        assert!("5 forget m0,m1".parse::<Plan>().is_err());
        assert!("set mode=quorum".parse::<Plan>().is_err());
        assert!("set backend=carrier-pigeon".parse::<Plan>().is_err());
        assert!("set colour=red".parse::<Plan>().is_err());
    }
}
