//! Scheduled jobs: an async function that runs once per due time in the whole cluster.
//!
//! The `pogo` crate offers this crate as `pogo::schedule` with its `schedule` feature. [`BuilderExt::cron`] declares a
//! function as a job. A child with arguments becomes a scheduled job by calling [`Schedule::run`]. Any member can then read its [`history`]
//! or [`trigger`] it.
//!
//! ```
//! # use pogo_runtime::{Child, ChildContext, Exit, MemoryOnly};
//! # use pogo_core::spec::ChildSpec;
//! # use pogo_schedule::{self as schedule, Run, Schedule, ScheduleState};
//! # type Supervisor = pogo_runtime::Supervisor<MemoryOnly>;
//! struct Report;
//!
//! impl Child for Report {
//!     const KIND: &'static str = "report";
//!     type Args = u32;
//!     type State = ScheduleState;
//!
//!     async fn run(&self, tenant: u32, cx: ChildContext<ScheduleState>) -> Exit {
//!         let schedule = Schedule::new("CRON_TZ=Europe/Berlin 0 3 * * *")?;
//!         schedule.run(&cx, |run| send_report(tenant, run)).await
//!     }
//! }
//!
//! async fn send_report(tenant: u32, run: Run) -> Exit {
//!     println!("report for tenant {tenant}, due at {:?}", run.due());
//!     Ok(())
//! }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let supervisor = Supervisor::builder("jobs").backend("memory://jobs").kind(Report).start().await?;
//! supervisor.start_child(ChildSpec::new::<Report>(7, &7)?).await?;
//!
//! let run = schedule::trigger(&supervisor, &"report/7".parse()?).await?.wait().await?;
//! println!("{}", run.outcome);
//! # Ok(())
//! # }
//! ```

mod builder;
mod client;
mod cron;
mod driver;
mod machine;
mod metrics;
mod older_data;
mod pitfalls;
mod record;
mod run;
mod schedule;
mod started;
mod state;
#[cfg(test)]
mod tests;

pub use self::{
    builder::BuilderExt,
    client::{JobError, Triggered, history, trigger},
    record::{Failure, History, Outcome, RunRecord},
    run::{Interrupted, Run},
    schedule::{Missed, Overlap, Schedule, ScheduleError},
    state::ScheduleState,
};
