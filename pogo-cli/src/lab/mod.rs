//! Commands that start a cluster of their own to demonstrate, measure or test Pogo.

pub mod bench;
pub mod demo;
pub mod local_cluster;
#[cfg(feature = "sim")]
pub mod sim;
