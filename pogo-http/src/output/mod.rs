//! Captures the output of children, and serves it from any member.

pub(crate) mod buffers;
mod cluster_logs;
pub(crate) mod handover;
pub(crate) mod logs;
pub(crate) mod member_logs;
mod proxy;
