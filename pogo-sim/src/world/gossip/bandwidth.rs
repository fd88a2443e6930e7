//! The send queue of a stream with limited bandwidth.

use std::{num::NonZeroU32, time::Duration};

use pogo_core::time::Timestamp;

/// The real transport closes a link whose send queue exceeds this many bytes.
const QUEUE_BYTES: u32 = 16 << 20;
/// How often the real transport reports that a frame is still arriving.
const PARTIAL_FRAME_INTERVAL: Duration = Duration::from_millis(200);

/// The data that one end of a stream has not transmitted yet.
#[derive(Debug)]
pub(super) struct SendQueue {
    empty_at: Timestamp,
}

/// The time from queueing a message until its first and its last byte are transmitted.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Transmission {
    start: Duration,
    pub(super) end: Duration,
}

impl SendQueue {
    pub(super) const EMPTY: Self = Self { empty_at: Timestamp::ZERO };

    /// Queues a message at `bandwidth` bytes per second. Returns `None` if the queue overflows.
    pub(super) fn push(
        &mut self,
        now: Timestamp,
        bytes: usize,
        bandwidth: NonZeroU32,
    ) -> Option<Transmission> {
        let time = |bytes: u32| Duration::from_secs(1) * bytes / bandwidth.get();
        let start = self.empty_at.since(now);
        let end = start + time(u32::try_from(bytes).ok()?);
        self.empty_at = now + end;
        (end <= time(QUEUE_BYTES)).then_some(Transmission { start, end })
    }
}

impl Transmission {
    /// Returns the times at which the receiver's transport reports a partial frame.
    pub(super) fn partial_frames(self) -> impl Iterator<Item = Duration> {
        let times = (1..=u32::MAX).map(move |tick| self.start + PARTIAL_FRAME_INTERVAL * tick);
        times.take_while(move |after| *after < self.end)
    }
}
