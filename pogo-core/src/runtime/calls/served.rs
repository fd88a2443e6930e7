//! A stream over which another member asks for children here.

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

/// From so many on that are open, answers go out together.
const MANY: usize = 4;
/// A day: nobody waits for longer.
const MOST_MS: u64 = 24 * 60 * 60 * 1000;

/// The questions of one stream that have no answer yet.
#[derive(Debug)]
pub(super) struct Served {
    out: Out,
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    questions: BTreeMap<u64, Asked>,
    /// Of all their requests together.
    bytes: usize,
}

#[derive(Debug)]
struct Asked {
    bytes: usize,
    /// The letter by which it waits for a run.
    letter: Option<(Arc<Run>, u64)>,
}

/// Ends a stream however its task does.
struct Ending(Arc<Served>);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.out.close();
        // Not under the lock: a letter that is taken out answers for itself.
        let open = std::mem::take(&mut *self.0.lock());
        for (run, letter) in open.questions.into_values().filter_map(|asked| asked.letter) {
            run.mailbox.withdraw(letter);
        }
    }
}

/// Answers what comes over a stream, until that ends or says what is no question.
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
    // Either ends the other; and nobody who asked over it waits any more.
    tokio::select! {
        _ = served.out.write_rest() => {}
        _ = served.read(&here, reader) => {}
        () = announce_leave => {}
    }
}

impl Served {
    async fn read(self: &Arc<Self>, here: &Here, mut reader: ReadHalf<Stream>) -> io::Result<()> {
        let mut came = BytesMut::with_capacity(8 * 1024);
        // Whoever lives says so.
        while timeout(PULSE_EVERY * 4, reader.read_buf(&mut came)).await?? > 0 {
            while let Some((question, body)) = wire::take(&mut came).map_err(io::Error::other)? {
                match question {
                    Question::Call { number, within_ms, child, kind, replies } => {
                        let until = Instant::now() + Duration::from_millis(within_ms.min(MOST_MS));
                        self.call(here, (number, replies), (&child, &kind), until, body);
                    }
                    Question::Cancel { number: PULSE } => {
                        let alive = Answer { number: PULSE, outcome: Outcome::Taken };
                        // Where the stream has ended nobody waits.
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
            // Where the stream has ended nobody waits.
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
                // It may have its answer by now.
                if let Some(asked) = self.lock().questions.get_mut(&number) {
                    asked.letter = Some((run, letter));
                }
            }
            Ok(_) => self.answer(number, Outcome::Taken, &[]),
            // Where a reply was wanted the refusal is on its way.
            Err(why) if !replies => self.answer(number, Outcome::Unread(why), &[]),
            Err(_) => {}
        }
    }

    /// Notes a question; false where one member has too many.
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

    /// Answers a question that still is open.
    pub(super) fn answer(&self, number: u64, outcome: Outcome, body: &[u8]) {
        if self.close(number).is_none() {
            return;
        }
        let many = self.lock().questions.len() >= MANY;
        if let Err(Unsent::Full) = self.out.send(&Answer { number, outcome }, body, !many) {
            let why = "too much waits to be sent to whoever asked".to_owned();
            // Where the stream has ended nobody waits.
            drop(self.out.send(&Answer { number, outcome: Outcome::Unsaid(why) }, &[], true));
        }
    }

    /// Whether somebody waits for the answer.
    pub(super) fn is_open(&self, number: u64) -> bool {
        self.lock().questions.contains_key(&number)
    }

    /// What a panic left behind is still whole: all is changed in single steps.
    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
