//! Unit tests for the driver's components. Integration tests cover the driver as a whole.

mod deadlines;
pub(in crate::runtime) mod manual_clock;
mod overload;
mod runs;
mod session;
mod waits;
mod watchdog;
