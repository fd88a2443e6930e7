//! An inbound connection over which another member calls local children.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use pogo_core::{id::ChildId, membership::Stream, spec::limits};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    time::{Instant, timeout},
};

use super::{
    frame_writer::{FrameWriter, WriteError},
    homes::ShardRoute,
    local_runs::LocalRuns,
    outbound::{GO_AWAY, HEARTBEAT, HEARTBEAT_INTERVAL},
    raw_streams::PREAMBLE,
    wire::{self, RequestHeader, ResponseHeader},
};
use crate::{
    child::{
        mailbox::{
            envelope::{Envelope, Payload},
            responder::{RemoteCaller, Responder},
        },
        run::Run,
    },
    messages::response::{Outcome, Unread},
    primitives::fifo_watch,
};

/// If at least this many requests are pending, responses are written in batches.
const BATCH_THRESHOLD: usize = 4;
/// A live caller sends heartbeats, so a silence of this length means that it is gone.
const IDLE_TIMEOUT: Duration = HEARTBEAT_INTERVAL.saturating_mul(4);
/// Upper bound on a caller's timeout: one day, in milliseconds.
const MAX_TIMEOUT_MS: u64 = 24 * 60 * 60 * 1000;

/// An inbound connection and its unanswered requests.
#[derive(Debug)]
pub(super) struct Inbound {
    out: FrameWriter,
    open: Mutex<PendingRequests>,
}

#[derive(Debug, Default)]
struct PendingRequests {
    requests: BTreeMap<u64, PendingRequest>,
    /// Total size of the pending requests in bytes.
    bytes: usize,
}

#[derive(Debug)]
struct PendingRequest {
    bytes: usize,
    /// `None` while a sharded entity is being loaded.
    run: Option<Arc<Run>>,
    /// The sequence number of the request in the run's mailbox.
    envelope: Option<u64>,
}

impl PendingRequest {
    fn withdraw(self) {
        if let Some((run, envelope)) = self.run.zip(self.envelope) {
            run.mailbox.withdraw(&run, envelope);
        }
    }
}

/// A request that has been read from the stream.
struct Call {
    number: u64,
    replies: bool,
    child: ChildId,
    kind: String,
    deadline: Instant,
    request: Bytes,
}

impl Call {
    /// Returns the kind that the child must have, or `None` to accept any kind.
    fn kind(&self) -> Option<&str> {
        Some(self.kind.as_str()).filter(|kind| !kind.is_empty())
    }
}

/// A guard that closes the connection and withdraws its unread requests, even if the task is
/// aborted.
struct CloseGuard(Arc<Inbound>);

impl Drop for CloseGuard {
    fn drop(&mut self) {
        self.0.out.close();
        // Withdrawing a request sends a response, which takes this lock again.
        let open = std::mem::take(&mut *self.0.lock());
        open.requests.into_values().for_each(PendingRequest::withdraw);
    }
}

/// Serves requests until the stream closes or delivers a malformed frame.
pub(super) async fn serve(
    local_runs: Arc<LocalRuns>,
    mut stream: Stream,
    mut is_leaving: fifo_watch::Receiver<bool>,
) {
    let mut first = [0; PREAMBLE.len()];
    let Ok(Ok(_)) = timeout(IDLE_TIMEOUT, stream.read_exact(&mut first)).await else { return };
    if first == PREAMBLE {
        return local_runs.raw_streams.deliver(stream);
    }

    let (reader, writer) = tokio::io::split(stream);
    let inbound = Arc::new(Inbound { out: FrameWriter::new(writer), open: Mutex::default() });
    let _guard = CloseGuard(Arc::clone(&inbound));

    let announce_leave = async {
        if is_leaving.wait_for(|is_leaving| *is_leaving).await.is_ok() {
            let go_away = ResponseHeader { number: GO_AWAY, outcome: Outcome::Taken };
            drop(inbound.out.send(&go_away, &[], true));
        }
        // Requests may still be in flight, so it is the caller that closes the connection.
        std::future::pending::<()>().await;
    };

    // The connection ends as soon as reading or writing ends.
    tokio::select! {
        // Reading comes last, because it can use up the budget of the task.
        biased;
        () = announce_leave => {}
        _ = inbound.out.flush_loop() => {}
        _ = inbound.read(&local_runs, first.as_slice().chain(reader)) => {}
    }
}

impl Inbound {
    async fn read(
        self: &Arc<Self>,
        local_runs: &Arc<LocalRuns>,
        mut reader: impl AsyncRead + Unpin,
    ) -> io::Result<()> {
        let mut buffer = BytesMut::with_capacity(8 * 1024);
        while timeout(IDLE_TIMEOUT, reader.read_buf(&mut buffer)).await?? > 0 {
            while let Some((header, body)) = wire::take(&mut buffer).map_err(io::Error::other)? {
                match header {
                    RequestHeader::Call { number, within_ms, child, kind, replies } => {
                        let deadline =
                            Instant::now() + Duration::from_millis(within_ms.min(MAX_TIMEOUT_MS));
                        let call = Call { number, replies, child, kind, deadline, request: body };
                        self.call(local_runs, call);
                    }
                    RequestHeader::Cancel { number: HEARTBEAT } => {
                        let alive = ResponseHeader { number: HEARTBEAT, outcome: Outcome::Taken };
                        let process =
                            local_runs.process.get().map(|boot| boot.bits().to_le_bytes());
                        // If the stream has closed, the caller is no longer waiting.
                        drop(self.out.send(&alive, process.as_slice().as_flattened(), true));
                    }
                    RequestHeader::Cancel { number } => {
                        if let Some(pending) = self.close(number) {
                            pending.withdraw();
                        }
                    }
                }
            }
        }
        Ok(())
    }

    fn call(self: &Arc<Self>, local_runs: &Arc<LocalRuns>, call: Call) {
        let number = call.number;
        let run = local_runs.run(&call.child);
        if !self.open(number, call.request.len(), run.clone()) {
            let busy = ResponseHeader { number, outcome: Outcome::Unread(Unread::Busy) };
            // If the stream has closed, the caller is no longer waiting.
            return drop(self.out.send(&busy, &[], true));
        }

        if let Some(run) = run {
            self.put(&run, call);
        } else if let Some(shard) = local_runs.homes.shard_of(&call.child) {
            tokio::spawn(Arc::clone(self).wake(Arc::clone(local_runs), shard, call));
        } else {
            self.answer(number, Outcome::Unread(Unread::NotHere), &[]);
        }
    }

    /// Waits for the run of a sharded entity, and then queues the request unless it has been cancelled.
    async fn wake(self: Arc<Self>, local_runs: Arc<LocalRuns>, shard: Arc<ShardRoute>, call: Call) {
        let run = match local_runs.wake(&call.child, &shard, call.kind()).await {
            Ok(run) => run,
            Err(why) => return self.answer(call.number, Outcome::Unread(why), &[]),
        };

        match self.lock().requests.get_mut(&call.number) {
            Some(pending) => pending.run = Some(Arc::clone(&run)),
            None => return,
        }
        self.put(&run, call);
    }

    fn put(self: &Arc<Self>, run: &Arc<Run>, call: Call) {
        if call.kind().is_some_and(|expected| expected != run.start.spec.kind.as_str()) {
            return self.answer(call.number, Outcome::Unread(Unread::OtherKind), &[]);
        }

        let Call { number, replies, deadline, request, .. } = call;
        let responder = if replies {
            Responder::remote(Arc::<Self>::clone(self), number)
        } else {
            Responder::discard()
        };

        match run.mailbox.put(run, Envelope::new(deadline, Payload::Json(request, responder))) {
            Ok(envelope) if replies => {
                // The child may have replied already.
                if let Some(pending) = self.lock().requests.get_mut(&number) {
                    pending.envelope = Some(envelope);
                }
            }
            Ok(_) => self.answer(number, Outcome::Taken, &[]),
            // For a call, the mailbox has already sent the rejection. A cast needs it sent here.
            Err(why) if !replies => self.answer(number, Outcome::Unread(why), &[]),
            Err(_) => {}
        }
    }

    /// Registers a pending request. Returns false if the connection is at its limit or the number
    /// is in use.
    fn open(&self, number: u64, bytes: usize, run: Option<Arc<Run>>) -> bool {
        let mut open = self.lock();
        let is_full = open.requests.len() >= limits::CALLS_OPEN
            || open.bytes + bytes > 4 * limits::CALL_BYTES_WAITING
            || open.requests.contains_key(&number);
        if !is_full {
            open.bytes += bytes;
            open.requests.insert(number, PendingRequest { bytes, run, envelope: None });
        }
        !is_full
    }

    fn close(&self, number: u64) -> Option<PendingRequest> {
        let mut open = self.lock();
        let pending = open.requests.remove(&number)?;
        open.bytes -= pending.bytes;
        Some(pending)
    }

    /// Locks the state and ignores poisoning, because no update can be left half done.
    fn lock(&self) -> MutexGuard<'_, PendingRequests> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RemoteCaller for Inbound {
    fn answer(&self, number: u64, outcome: Outcome, body: &[u8]) {
        if self.close(number).is_none() {
            return;
        }

        let many = self.lock().requests.len() >= BATCH_THRESHOLD;
        if let Err(WriteError::Full) =
            self.out.send(&ResponseHeader { number, outcome }, body, !many)
        {
            let why = "the send buffer of the caller's connection is full".to_owned();
            let failure = ResponseHeader { number, outcome: Outcome::Unsaid(why) };
            // If the stream has closed, the caller is no longer waiting.
            drop(self.out.send(&failure, &[], true));
        }
    }

    fn answer_lost(self: Arc<Self>, number: u64) {
        let run = self.lock().requests.get(&number).and_then(|pending| pending.run.clone());
        if let Some(run) = run {
            run.explain_loss(move |cause| {
                self.answer(number, Outcome::Lost, cause.unwrap_or_default().as_bytes());
            });
        }
    }

    fn is_open(&self, number: u64) -> bool {
        self.lock().requests.contains_key(&number)
    }
}
