//! Commands that start a cluster of their own to demonstrate or measure Pogo.

pub(crate) mod bench;
pub(crate) mod demo;
pub(crate) mod local_cluster;
