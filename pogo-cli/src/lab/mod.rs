//! Commands that start a cluster of their own to demonstrate or measure Pogo.

#[cfg(feature = "bench")]
pub(crate) mod bench;
pub(crate) mod demo;
#[cfg_attr(
    not(feature = "bench"),
    expect(dead_code, unused_imports, reason = "the demo uses only a part of it")
)]
pub(crate) mod local_cluster;
