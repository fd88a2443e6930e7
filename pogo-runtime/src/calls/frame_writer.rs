//! A buffered frame writer. It writes immediately if the stream is ready, and otherwise in batches
//! from a background task.

use std::{
    io,
    pin::Pin,
    sync::{Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    time::Duration,
};

use pogo_core::{membership::Stream, spec::limits};
use serde::Serialize;
use tokio::{
    io::{AsyncWrite, WriteHalf},
    sync::Notify,
    task::yield_now,
    time::timeout,
};

use super::wire;

/// The connection fails if a write makes no progress for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of already written bytes above which the buffer is compacted. Also the capacity kept
/// while idle.
const COMPACT_THRESHOLD: usize = 64 * 1024;

/// The sending half of a stream.
pub(super) struct FrameWriter {
    state: Mutex<State>,
    wake: Notify,
}

struct State {
    /// The stream, or `None` after it was closed.
    stream: Option<WriteHalf<Stream>>,
    bytes: Vec<u8>,
    /// Length of the prefix of `bytes` that has been written.
    written: usize,
    /// True while the background task is responsible for flushing the buffer.
    is_busy: bool,
}

/// The reason why a frame was not sent.
#[derive(Debug)]
pub(super) enum WriteError {
    /// The stream is closed.
    Closed,
    /// The send buffer is full because the peer reads too slowly.
    Full,
}

impl FrameWriter {
    pub(super) fn new(stream: WriteHalf<Stream>) -> Self {
        let state = State { stream: Some(stream), bytes: Vec::new(), written: 0, is_busy: false };
        Self { state: Mutex::new(state), wake: Notify::new() }
    }

    /// Queues a frame, and tries to write it immediately if `at_once` is set. Pass false to batch
    /// it with the following frames. Frames without a body are exempt from the buffer limit.
    pub(super) fn send(
        &self,
        head: &impl Serialize,
        body: &[u8],
        at_once: bool,
    ) -> Result<(), WriteError> {
        let mut state = self.lock();
        if state.stream.is_none() {
            return Err(WriteError::Closed);
        }

        let waiting = state.bytes.len() - state.written;
        if !body.is_empty() && waiting + body.len() > limits::CALL_BYTES_WAITING {
            return Err(WriteError::Full);
        }

        state.compact();
        wire::put(head, body, &mut state.bytes).map_err(|_malformed| WriteError::Closed)?;
        if state.is_busy {
            return Ok(());
        }

        // No waker is needed: if the write is incomplete, the background task polls the stream
        // again.
        let is_written =
            at_once && matches!(state.write(&mut Context::from_waker(Waker::noop())), Ok(true));
        state.is_busy = !is_written;
        if state.is_busy {
            drop(state);
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Flushes buffered frames until the stream fails or is closed.
    pub(super) async fn flush_loop(&self) -> io::Result<()> {
        loop {
            self.wake.notified().await;
            // Let other tasks add their frames to this batch.
            yield_now().await;

            let mut is_over = false;
            while !is_over {
                let before = self.lock().written;
                let progress = std::future::poll_fn(|context| {
                    let mut state = self.lock();
                    match state.write(context) {
                        Ok(true) => {
                            state.is_busy = false;
                            Poll::Ready(Ok(true))
                        }
                        // Any progress restarts the write timeout.
                        Ok(false) if state.written != before => Poll::Ready(Ok(false)),
                        Ok(false) => Poll::Pending,
                        Err(error) => Poll::Ready(Err(error)),
                    }
                });
                is_over = timeout(WRITE_TIMEOUT, progress).await??;
            }
        }
    }

    /// Closes the writer. Buffered frames are not sent.
    pub(super) fn close(&self) {
        let stream = self.lock().stream.take();
        drop(stream);
        self.wake.notify_one();
    }

    /// Locks the state and ignores poisoning, because no update can be left half done.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Writes as much as possible without blocking. Returns true if everything was written and
    /// flushed.
    fn write(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let stream = self.stream.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        while let Some(rest) = self.bytes.get(self.written..).filter(|rest| !rest.is_empty()) {
            match Pin::new(&mut *stream).poll_write(context, rest) {
                Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(Ok(written)) => self.written += written,
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Pending => return Ok(false),
            }
        }

        self.bytes.clear();
        self.bytes.shrink_to(COMPACT_THRESHOLD);
        self.written = 0;

        match Pin::new(stream).poll_flush(context) {
            Poll::Ready(flushed) => flushed.map(|()| true),
            Poll::Pending => Ok(false),
        }
    }

    /// Removes the written prefix once it takes up more than half of the buffer.
    fn compact(&mut self) {
        if self.written > COMPACT_THRESHOLD && self.written > self.bytes.len() / 2 {
            self.bytes.drain(..self.written);
            self.written = 0;
        }
    }
}

impl std::fmt::Debug for FrameWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Out").field("is_open", &self.lock().stream.is_some()).finish()
    }
}
