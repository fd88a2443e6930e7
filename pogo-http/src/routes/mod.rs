//! Request handlers, and the extractors and streams that they share. [`Interface`](crate::Interface) assigns their paths.

mod admission;
pub(crate) mod apply;
mod batch;
pub(crate) mod calls;
pub(crate) mod children;
pub(crate) mod departed;
pub(crate) mod events;
pub(crate) mod export;
pub(crate) mod extract;
mod filter;
pub(crate) mod history;
pub(crate) mod idle_entities;
pub(crate) mod items;
pub(crate) mod jobs;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod mixed_groups;
mod paging;
pub(crate) mod preflight;
pub(crate) mod probes;
mod rows;
pub(crate) mod services;
pub(crate) mod snapshot;
pub(crate) mod specs;
pub(crate) mod state;
pub(crate) mod stream;
