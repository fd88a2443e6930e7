//! Methods of [`Engine`](super::Engine) that pass an input through several parts and apply their
//! results in order.

mod acknowledgements;
mod announcements;
mod clocks;
mod connections;
mod dumps;
mod joins;
mod liveness;
mod local_members;
mod messages;
mod proofs;
mod replication;
mod requests;
mod seals;
mod voters;

pub(super) use self::replication::COLLECT_INTERVAL;
