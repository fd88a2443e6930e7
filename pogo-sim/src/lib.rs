//! A deterministic simulator that runs a whole Pogo cluster on one thread in virtual time.
//!
//! To test your own children, use `kit::FaultTest` or `kit::SimCluster`. Their API also has types from
//! [`plan`], [`invariant`] and [`trace_event`]. The rest of the crate is internal, and tests Pogo itself:
//!
//! * [`plan::Plan`] is a schedule of client requests and faults. [`scenario`] generates plans.
//! * [`world`] runs a plan against real nodes and a simulated backend.
//! * [`promise`] judges a run by what users see.
//! * [`invariant`] has the assertions, and the checks for plans that have no [`plan::Profile`].
//! * [`runner`] runs many seeds in parallel, and [`coverage`] counts the states that they reach.
//!
//! Comments cite promises as P1, invariants as S1, L1 and so on, and the rules of
//! `design/algorithm/` as R1 and so on.
//!
//! ```
//! use pogo_sim::{plan::Plan, world::run_plan};
//!
//! let plan: Plan = "seed 1\n0 boot m0\n3000 start m0 c0\n".parse()?;
//! assert_eq!(run_plan(&plan).violation, None);
//! # Ok::<(), pogo_sim::plan::PlanError>(())
//! ```

#![cfg_attr(docsrs, feature(doc_cfg))]
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "most matches need only a few kinds of event, operation or output"
)]

pub mod coverage;
pub mod invariant;
pub mod keyed_random;
#[cfg(feature = "kit")]
pub mod kit;
pub mod observation;
pub mod observed_state;
pub mod oracle;
pub mod plan;
pub mod promise;
mod queue;
pub mod report;
pub mod runner;
pub mod scenario;
pub mod steady_state;
pub mod store;
pub mod trace_event;
#[cfg_attr(
    not(feature = "kit"),
    expect(dead_code, unused_imports, reason = "only the test kit runs real children")
)]
pub mod world;
