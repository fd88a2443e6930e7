//! Renders metrics in the Prometheus text format.

use pogo_runtime::{MetricsRegistry, Stopped, Supervisor, internal};

/// Returns the member's [`Metrics`](crate::monitor::Metrics) and the process's [`traffic_text`] in the
/// Prometheus text format. Serve it as `text/plain; version=0.0.4`.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has shut down.
///
/// # Cancel safety
/// This function only reads, so it is cancel safe.
///
/// # Examples
///
/// ```
/// # async fn example(supervisor: pogo::Supervisor) -> Result<(), pogo::Stopped> {
/// let body = pogo::monitor::metrics_text(&supervisor).await?;
/// assert!(body.contains("pogo_children"));
/// # Ok(())
/// # }
/// ```
#[doc(alias = "prometheus")]
pub async fn metrics_text<B>(member: &Supervisor<B>) -> Result<String, Stopped> {
    let metrics = member.metrics().await?;
    let registry = traffic_metrics();
    internal::register_metrics(&metrics, &registry);
    Ok(registry.to_string())
}

/// Returns traffic and failure detection metrics for all gossip and libp2p endpoints of this
/// process, in the Prometheus text format. The result is empty if there are no endpoints.
pub fn traffic_text() -> String {
    traffic_metrics().to_string()
}

/// Returns a new registry with the metrics of [`traffic_text`]. Reserved for the agent.
#[doc(hidden)]
pub fn traffic_metrics() -> MetricsRegistry {
    #[cfg(not(any(feature = "gossip", feature = "libp2p")))]
    return MetricsRegistry::default();
    #[cfg(any(feature = "gossip", feature = "libp2p"))]
    traffic::collect(&[
        #[cfg(feature = "gossip")]
        ("gossip", crate::gossip::endpoints().into_iter().map(|it| it.traffic).collect()),
        #[cfg(feature = "libp2p")]
        ("libp2p", crate::libp2p::endpoints().into_iter().map(|it| it.traffic).collect()),
    ])
}

#[cfg(any(feature = "gossip", feature = "libp2p"))]
mod traffic {
    use pogo_core::histogram::Histogram;
    use pogo_runtime::{
        MetricKind::{self, Counter, Gauge},
        MetricsRegistry,
    };

    #[cfg(feature = "gossip")]
    use crate::gossip::Traffic;
    #[cfg(not(feature = "gossip"))]
    use crate::libp2p::Traffic;

    /// A metric's name, kind, help text and value accessor.
    type Metric = (&'static str, MetricKind, &'static str, fn(&Traffic) -> u64);

    const METRICS: [Metric; 5] = [
        ("sent_bytes_total", Counter, "Bytes sent, excluding UDP and TCP headers.", |it| {
            it.bytes_sent
        }),
        ("received_bytes_total", Counter, "Bytes received, excluding UDP and TCP headers.", |it| {
            it.bytes_received
        }),
        (
            "refused_datagrams_total",
            Counter,
            "Datagrams dropped because they were corrupt or had the wrong key, cluster or version.",
            |it| it.refused_datagrams.total(),
        ),
        (
            "refused_streams_total",
            Counter,
            "Connections closed because the peer sent invalid or unauthenticated data.",
            |it| it.refused_streams.total(),
        ),
        ("links", Gauge, "Open peer connections.", |it| it.links),
    ];

    /// Collects each backend's traffic, summed over its endpoints, and one combined histogram of
    /// failure detection times. Backends without endpoints are omitted.
    pub(super) fn collect(backends: &[(&str, Vec<Traffic>)]) -> MetricsRegistry {
        let registry = MetricsRegistry::default();
        let mut detections = None::<Histogram>;
        for (backend, endpoints) in backends.iter().filter(|(_, it)| !it.is_empty()) {
            for (metric, kind, help, count) in METRICS {
                let name = format!("pogo_{backend}_{metric}");
                registry.add(kind, &name, help, endpoints.iter().map(count).sum());
            }
            for endpoint in endpoints {
                detections.get_or_insert_default().add(&endpoint.detections);
            }
        }
        if let Some(detections) = detections {
            let help = "Time a member was silent before it was declared failed; 0 if its exit was detected directly.";
            registry.add_histogram("pogo_detection_seconds", help, &detections);
        }
        registry
    }
}
