//! Renders metrics in the Prometheus text format.

use pogo_core::runtime::{Stopped, Supervisor};

/// Returns the member's [`Metrics`](crate::Metrics) and the process's [`traffic_text`] in the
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
/// let body = pogo::metrics_text(&supervisor).await?;
/// assert!(body.contains("pogo_children"));
/// # Ok(())
/// # }
/// ```
#[doc(alias = "prometheus")]
pub async fn metrics_text<B>(member: &Supervisor<B>) -> Result<String, Stopped> {
    Ok(member.metrics().await?.to_string() + &traffic_text())
}

/// Returns traffic and failure detection metrics for all gossip and libp2p endpoints of this
/// process, in the Prometheus text format. The result is empty if there are no endpoints.
pub fn traffic_text() -> String {
    #[cfg(not(any(feature = "gossip", feature = "libp2p")))]
    return String::new();
    #[cfg(any(feature = "gossip", feature = "libp2p"))]
    render::text(&[
        #[cfg(feature = "gossip")]
        ("gossip", crate::gossip::endpoints().into_iter().map(|it| it.traffic).collect()),
        #[cfg(feature = "libp2p")]
        ("libp2p", crate::libp2p::endpoints().into_iter().map(|it| it.traffic).collect()),
    ])
}

#[cfg(any(feature = "gossip", feature = "libp2p"))]
mod render {
    use std::fmt::Write as _;

    use pogo_core::runtime::Histogram;

    #[cfg(feature = "gossip")]
    use crate::gossip::Traffic;
    #[cfg(not(feature = "gossip"))]
    use crate::libp2p::Traffic;

    /// A metric's name, Prometheus type, help text and value accessor.
    type Metric = (&'static str, &'static str, &'static str, fn(&Traffic) -> u64);

    const METRICS: [Metric; 5] = [
        ("sent_bytes_total", "counter", "Bytes sent, excluding UDP and TCP headers.", |it| {
            it.bytes_sent
        }),
        (
            "received_bytes_total",
            "counter",
            "Bytes received, excluding UDP and TCP headers.",
            |it| it.bytes_received,
        ),
        (
            "refused_datagrams_total",
            "counter",
            "Datagrams dropped because they were corrupt or had the wrong key, cluster or version.",
            |it| it.refused_datagrams.total(),
        ),
        (
            "refused_streams_total",
            "counter",
            "Connections closed because the peer sent invalid or unauthenticated data.",
            |it| it.refused_streams.total(),
        ),
        ("links", "gauge", "Open peer connections.", |it| it.links),
    ];

    /// Renders each backend's traffic, followed by one combined histogram of failure detection
    /// times.
    pub(super) fn text(backends: &[(&str, Vec<Traffic>)]) -> String {
        let (mut text, mut detections) = (String::new(), Histogram::default());
        for (backend, endpoints) in backends {
            traffic(&mut text, backend, endpoints);
            for endpoint in endpoints {
                detections.add(&endpoint.detections);
            }
        }
        if !text.is_empty() {
            let help = "Time a member was silent before it was declared failed; 0 if its exit was detected directly.";
            // Writing to a `String` cannot fail.
            let _ = detections.write(&mut text, "pogo_detection_seconds", help);
        }
        text
    }

    /// Appends a backend's traffic, summed over its endpoints. Does nothing if it has none.
    fn traffic(text: &mut String, backend: &str, endpoints: &[Traffic]) {
        if endpoints.is_empty() {
            return;
        }
        for (metric, kind, help, count) in METRICS {
            let (name, value) = (format!("pogo_{backend}_{metric}"), endpoints.iter().map(count));
            let value: u64 = value.sum();
            // Writing to a `String` cannot fail.
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}");
        }
    }
}
