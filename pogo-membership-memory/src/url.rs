//! Opens the backend from a URL.

use std::sync::Arc;

use pogo_backend::{Backend, BackendError, BackendUrl, Backends, Naming, percent_decode};
use pogo_core::id::ClusterName;

use crate::MemoryBackend;

/// Supports only `memory://CLUSTER?name=NAME`, which connects members within one process. The
/// cluster defaults to `pogo`. A member name that is already in use gets a suffix.
///
/// A URL with neither name gives the member a private cluster, so that tests share no state.
#[derive(Debug)]
pub struct MemoryOnly;

impl Backends for MemoryOnly {
    fn open(url: &str) -> Result<Backend, BackendError> {
        let mut url = BackendUrl::parse_with_scheme(url, "memory")?;
        let (name, _) = url.member()?;
        // This backend refuses nothing that the waiver would allow.
        url.accepts_loss()?;
        // Accept a trailing slash.
        let cluster = percent_decode(url.rest().trim_end_matches('/'))?;
        url.finish()?;

        let is_private = cluster.is_empty() && name.is_none();
        let backend = if is_private { MemoryBackend::isolated() } else { MemoryBackend::shared() };
        let cluster = ClusterName::new(if cluster.is_empty() { "pogo" } else { &cluster })?;
        Ok(Backend {
            membership: Arc::new(backend),
            cluster: Some(cluster),
            name,
            naming: Naming::Suffixed,
        })
    }
}
