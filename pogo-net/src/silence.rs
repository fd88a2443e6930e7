//! Fails a TCP connection whose packets are no longer acknowledged, for example because a firewall has lost its state.
//!
//! The peer's kernel sends the acknowledgements. A slow or paused process therefore keeps its connections.
//!
//! * While nothing is in flight, TCP keepalive probes the peer.
//! * While data is in flight, the kernel sends no keepalives, and Linux retransmits for 15 minutes. The reader of the stream
//!   then checks the kernel's statistics. Other systems apply their own, shorter limit on retransmissions.
//!
//! `TCP_USER_TIMEOUT` cannot replace the check. It also fails a connection whose peer acknowledges every probe, but
//! applies backpressure by keeping its receive window closed.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::TcpStream,
    time::{Instant, Sleep, sleep},
};

/// The idle time before the first keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(2);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_PROBES: u32 = 4;
/// The silence after which a connection fails: 6 s. It leaves TCP enough time to recover from an outage of 2 s.
const SILENCE_LIMIT: Duration =
    KEEPALIVE_IDLE.saturating_add(KEEPALIVE_INTERVAL.saturating_mul(KEEPALIVE_PROBES));
/// This many packets in a row must be unanswered as well. A path with long round trips thus gets more time.
const MIN_UNANSWERED: u8 = 3;
/// The shortest time between two checks of a connection.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Detects the silence of one connection.
#[derive(Debug, Default)]
pub(crate) struct SilenceDetector {
    /// The first poll creates the timer, so that it belongs to the reader's runtime.
    next_check: Option<Pin<Box<Sleep>>>,
}

impl SilenceDetector {
    /// Enables keepalive probes on `tcp`.
    pub(crate) fn new(tcp: &TcpStream) -> Self {
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE);
        #[cfg(any(target_os = "linux", target_os = "macos", target_os = "freebsd", windows))]
        let keepalive = keepalive.with_interval(KEEPALIVE_INTERVAL).with_retries(KEEPALIVE_PROBES);

        // The connection still works without them, and the protocols on it have longer timeouts of their own.
        if let Err(error) = SockRef::from(tcp).set_tcp_keepalive(&keepalive) {
            tracing::debug!(target: "pogo::calls", %error, "cannot enable TCP keepalive");
        }
        Self::default()
    }

    /// Completes with an error of the kind `TimedOut` once the connection is silent. Call this whenever a read is pending.
    pub(crate) fn poll(&mut self, tcp: &TcpStream, context: &mut Context<'_>) -> Poll<io::Error> {
        let next_check = self.next_check.get_or_insert_with(|| Box::pin(sleep(SILENCE_LIMIT)));

        loop {
            ready!(next_check.as_mut().poll(context));
            let Some(activity) = Activity::of(tcp) else { return Poll::Pending };

            if activity.is_silent() {
                // Closing then discards the unsent data, which could otherwise arrive minutes after its sender has given up.
                drop(SockRef::from(tcp).set_linger(Some(Duration::ZERO)));
                let reason = "the peer has stopped acknowledging packets";
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, reason));
            }

            let remaining = SILENCE_LIMIT.saturating_sub(activity.since_received);
            next_check.as_mut().reset(Instant::now() + remaining.max(MIN_CHECK_INTERVAL));
        }
    }
}

/// The kernel's record of the recent packets of a connection.
#[derive(Debug, Clone, Copy)]
struct Activity {
    /// The time since the last data or acknowledgement from the peer.
    since_received: Duration,
    /// The time since the last transmission or retransmission of data.
    since_sent: Duration,
    /// The retransmissions of the oldest unacknowledged data.
    retransmissions: u8,
    /// The keepalive or window probes since the last acknowledgement.
    unanswered_probes: u8,
}

impl Activity {
    fn is_silent(self) -> bool {
        // A peer without buffer space drops a retransmission, but still responds to it.
        let is_data_unanswered =
            self.retransmissions >= MIN_UNANSWERED && self.since_sent < self.since_received;

        self.since_received >= SILENCE_LIMIT
            && (is_data_unanswered || self.unanswered_probes >= MIN_UNANSWERED)
    }

    #[cfg(target_os = "linux")]
    fn of(tcp: &TcpStream) -> Option<Self> {
        let info = crate::sys::tcp_info(tcp).ok()?;

        let since_received = info.tcpi_last_ack_recv.min(info.tcpi_last_data_recv);
        Some(Self {
            since_received: Duration::from_millis(since_received.into()),
            since_sent: Duration::from_millis(info.tcpi_last_data_sent.into()),
            retransmissions: info.tcpi_retransmits,
            unanswered_probes: info.tcpi_probes,
        })
    }

    #[cfg(not(target_os = "linux"))]
    const fn of(_tcp: &TcpStream) -> Option<Self> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_is_silent_only_if_several_packets_are_unanswered_for_long() {
        // The times since a packet was received and sent are in milliseconds.
        for (situation, received, sent, retransmissions, unanswered_probes, is_silent) in [
            ("dropped data", 6000, 2800, 4, 0, true),
            ("dropped window probes", 6000, 9000, 0, 3, true),
            ("short outage", 5300, 1900, 3, 0, false),
            ("long round trips", 7000, 1000, 2, 0, false),
            ("closed window", 50_000, 100_000, 0, 0, false),
            ("closed window and a lost probe", 90_000, 100_000, 0, 1, false),
            ("peer without buffer space", 9000, 9000, 6, 0, false),
        ] {
            let activity = Activity {
                since_received: Duration::from_millis(received),
                since_sent: Duration::from_millis(sent),
                retransmissions,
                unanswered_probes,
            };
            assert_eq!(activity.is_silent(), is_silent, "{situation}");
        }
    }
}
