//! The built-in kinds of children.

pub mod command;
pub(crate) mod counter;
pub(crate) mod entity;
pub(crate) mod entity_load;
pub(crate) mod idle;
#[cfg(feature = "postgres")]
pub(crate) mod payer;
pub mod service_monitor;
#[cfg(feature = "postgres")]
pub(crate) mod tally;
pub(crate) mod wallet;
