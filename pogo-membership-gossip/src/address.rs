//! Host and port parsing with gossip's default port.

/// A host name or IP address with an optional port, which defaults to 7946.
pub(crate) type HostPort = pogo_backend::HostPort<7946>;
