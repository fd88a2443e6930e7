//! Unit tests for the driver's components. Integration tests cover the driver as a whole.

mod deadlines;
mod job_runtime;
mod process_abort;
mod run_table;
mod session;
mod spawned_work;
mod waits;
mod watchdog;
