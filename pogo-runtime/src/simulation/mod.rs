//! Support for a manually driven node, such as a member of a simulated cluster.
//!
//! There is no driver thread. The code that drives the node calls these types on its own thread, and gives them the runtime
//! on which children and background tasks run.

pub(super) mod asker;
pub(super) mod child_runner;
pub(super) mod manual_driver;
