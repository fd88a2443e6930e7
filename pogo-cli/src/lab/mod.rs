//! Commands that start a cluster of their own to demonstrate, measure or test Pogo.

pub(crate) mod bench;
pub(crate) mod demo;
pub(crate) mod local_cluster;
#[cfg(feature = "sim")]
pub(crate) mod sim;
