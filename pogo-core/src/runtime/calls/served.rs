//! An inbound connection over which another member calls local children.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt, ReadHalf},
    sync::watch,
    time::{Instant, timeout},
};

use super::{
    Unread,
    here::Here,
    line::{GO_AWAY, PULSE, PULSE_EVERY},
    mailbox::{Back, Letter, What},
    out::{Out, Unsent},
    wire::{self, Answer, Outcome, Question},
};
use crate::{id::ChildId, membership::Stream, runtime::run::Run, spec::limits};

/// If at least this many requests are pending, responses are written in batches.
const MANY: usize = 4;
/// Upper bound on a caller's timeout: one day, in milliseconds.
const MOST_MS: u64 = 24 * 60 * 60 * 1000;

/// An inbound connection and its unanswered requests.
#[derive(Debug)]
pub(super) struct Served {
    out: Out,
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    questions: BTreeMap<u64, Asked>,
    /// Total size of the pending requests in bytes.
    bytes: usize,
}

#[derive(Debug)]
struct Asked {
    bytes: usize,
    /// The run that has the request in its mailbox, and the sequence number there.
    letter: Option<(Arc<Run>, u64)>,
}

/// A guard that closes the connection and withdraws its unread requests, even if the task is
/// aborted.
struct Ending(Arc<Served>);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.out.close();
        // Withdrawing a request sends a response, which takes this lock again.
        let open = std::mem::take(&mut *self.0.lock());
        for (run, letter) in open.questions.into_values().filter_map(|asked| asked.letter) {
            run.mailbox.withdraw(letter);
        }
    }
}

/// Serves requests until the stream closes or delivers a malformed frame.
pub(super) async fn serve(here: Arc<Here>, stream: Stream, mut is_leaving: watch::Receiver<bool>) {
    let (reader, writer) = tokio::io::split(stream);
    let served = Arc::new(Served { out: Out::new(writer), open: Mutex::default() });
    let _ending = Ending(Arc::clone(&served));
    let announce_leave = async {
        if is_leaving.wait_for(|is_leaving| *is_leaving).await.is_ok() {
            drop(served.out.send(&Answer { number: GO_AWAY, outcome: Outcome::Taken }, &[], true));
        }
        // Requests may still be in flight, so it is the caller that closes the connection.
        std::future::pending::<()>().await;
    };
    // The connection ends as soon as reading or writing ends.
    tokio::select! {
        _ = served.out.write_rest() => {}
        _ = served.read(&here, reader) => {}
        () = announce_leave => {}
    }
}

impl Served {
    async fn read(self: &Arc<Self>, here: &Here, mut reader: ReadHalf<Stream>) -> io::Result<()> {
        let mut came = BytesMut::with_capacity(8 * 1024);
        // A live caller sends heartbeats, so a long silence means that it is gone.
        while timeout(PULSE_EVERY * 4, reader.read_buf(&mut came)).await?? > 0 {
            while let Some((question, body)) = wire::take(&mut came).map_err(io::Error::other)? {
                match question {
                    Question::Call { number, within_ms, child, kind, replies } => {
                        let until = Instant::now() + Duration::from_millis(within_ms.min(MOST_MS));
                        self.call(here, (number, replies), (&child, &kind), until, body);
                    }
                    Question::Cancel { number: PULSE } => {
                        let alive = Answer { number: PULSE, outcome: Outcome::Taken };
                        // If the stream has closed, the caller is no longer waiting.
                        drop(self.out.send(&alive, &[], true));
                    }
                    Question::Cancel { number } => {
                        let letter = self.close(number).and_then(|asked| asked.letter);
                        if let Some((run, letter)) = letter {
                            run.mailbox.withdraw(letter);
                        }
                    }
                }
            }
        }
        Ok(())
    }

    fn call(
        self: &Arc<Self>,
        here: &Here,
        (number, replies): (u64, bool),
        (child, kind): (&ChildId, &str),
        until: Instant,
        request: Bytes,
    ) {
        let refuse = |why| {
            // If the stream has closed, the caller is no longer waiting.
            drop(self.out.send(&Answer { number, outcome: Outcome::Unread(why) }, &[], true));
        };
        let Some(run) = here.run(child) else { return refuse(Unread::NotHere) };
        if !kind.is_empty() && run.start.spec.kind.as_str() != kind {
            return refuse(Unread::OtherKind);
        }
        if !self.open(number, request.len()) {
            return refuse(Unread::Busy);
        }
        let back = if replies { Back::line(Arc::clone(self), number) } else { Back::nowhere() };
        match run.mailbox.put(Letter { until, what: What::Json(request, back) }) {
            Ok(letter) if replies => {
                // The child may have replied already.
                if let Some(asked) = self.lock().questions.get_mut(&number) {
                    asked.letter = Some((run, letter));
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
    fn open(&self, number: u64, bytes: usize) -> bool {
        let mut open = self.lock();
        let is_full = open.questions.len() >= limits::CALLS_OPEN
            || open.bytes + bytes > 4 * limits::CALL_BYTES_WAITING
            || open.questions.contains_key(&number);
        if !is_full {
            open.bytes += bytes;
            open.questions.insert(number, Asked { bytes, letter: None });
        }
        !is_full
    }

    fn close(&self, number: u64) -> Option<Asked> {
        let mut open = self.lock();
        let asked = open.questions.remove(&number)?;
        open.bytes -= asked.bytes;
        Some(asked)
    }

    /// Sends the response to a request, unless it was already answered or cancelled.
    pub(super) fn answer(&self, number: u64, outcome: Outcome, body: &[u8]) {
        if self.close(number).is_none() {
            return;
        }
        let many = self.lock().questions.len() >= MANY;
        if let Err(Unsent::Full) = self.out.send(&Answer { number, outcome }, body, !many) {
            let why = "the send buffer of the caller's connection is full".to_owned();
            // If the stream has closed, the caller is no longer waiting.
            drop(self.out.send(&Answer { number, outcome: Outcome::Unsaid(why) }, &[], true));
        }
    }

    /// Returns true if the caller is still waiting for this request's response.
    pub(super) fn is_open(&self, number: u64) -> bool {
        self.lock().questions.contains_key(&number)
    }

    /// Locks the state and ignores poisoning, because no update can be left half done.
    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
