//! The built-in kinds of children.

pub mod command;
pub(crate) mod counter;
pub mod idle;
pub mod service_monitor;
