//! Delays write acknowledgements until the records are durable on disk.
//!
//! This applies to responses to local sessions and to acknowledgements sent to peers. All other
//! outputs go out immediately, so network and disk I/O overlap. If the disk fails or stalls for
//! longer than peers would wait, acknowledgements stop waiting for it and health is reported as
//! degraded. The log is rewritten in full when the disk recovers.

use std::{
    collections::BTreeMap,
    mem,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::mpsc as blocking,
    time::Duration,
};

use pogo_core::{id::ClusterName, membership::Health, node::Answer, time::Timestamp};
use tokio::{sync::mpsc, time::timeout};

use super::{
    folder::{Folder, FolderError},
    writer::{Job, Place, Report, Writer},
};
use crate::{
    LOG,
    engine::{CallId, Engine, Output},
    message::Message,
    peer::Address,
    shared::{Change, ScopedKey, SharedStore},
};

/// Interval between attempts to write to a failed disk.
const RETRY: Duration = Duration::from_secs(5);

/// Work for the driver after it has polled the persister.
#[derive(Debug)]
pub(crate) struct Turn<A> {
    /// Delayed acknowledgements that can now be sent.
    pub(crate) outputs: Vec<Output<A>>,
    /// A health change to report to the sessions.
    pub(crate) health: Option<Health>,
}

/// Progress of rewriting the log from the in-memory records.
#[derive(Debug)]
struct Copying {
    number: u64,
    /// Last key sent to the writer thread.
    after: Option<ScopedKey>,
}

/// State kept while the disk is failing.
#[derive(Debug)]
struct Trouble {
    health: Health,
    retry_at: Timestamp,
}

/// Sends record changes to the writer thread and delays acknowledgements until they are durable.
#[derive(Debug)]
pub(crate) struct Keeper<A = SocketAddr> {
    folder: PathBuf,
    jobs: blocking::Sender<Job>,
    reports: mpsc::UnboundedReceiver<Report>,
    /// Writer reports received by `ready` and not yet processed.
    arrived: Vec<Report>,
    gathered: Vec<Change>,
    /// Sequence numbers of the last batch sent to the writer and of the last durable batch.
    sent: u64,
    safe: u64,
    /// When the wait for the writer's next report began, and the timeout for that wait.
    waits_since: Option<Timestamp>,
    patience: Duration,
    /// Whether the writer has timed out. It gets no more jobs, because they would pile up.
    is_silent: bool,
    /// Delayed outputs, keyed by the batch that must become durable first.
    held: BTreeMap<u64, Vec<Output<A>>>,
    /// For each pending session write, the batch that must be durable before the response.
    writes: BTreeMap<CallId, u64>,
    copying: Option<Copying>,
    copies: u64,
    trouble: Option<Trouble>,
}

impl<A: Address> Keeper<A> {
    /// Opens the data directory, loads its records and starts the writer thread. The disk counts as
    /// failed if an operation takes longer than `patience`.
    pub(crate) fn open(
        path: &Path,
        cluster: &ClusterName,
        patience: Duration,
    ) -> Result<(Self, SharedStore), FolderError> {
        let (folder, records) = Folder::open(path, cluster)?;
        let (reporter, reports) = mpsc::unbounded_channel();
        let (jobs, taken) = blocking::channel();
        let bytes = records.bytes() as u64;
        let started = folder
            .length()
            .and_then(|length| Writer::new(folder, length, bytes, reporter).start(taken));
        started.map_err(|source| FolderError::System { path: path.to_owned(), source })?;
        Ok((Self::new(path, jobs, reports, patience), records))
    }

    pub(super) fn new(
        path: &Path,
        jobs: blocking::Sender<Job>,
        reports: mpsc::UnboundedReceiver<Report>,
        patience: Duration,
    ) -> Self {
        Self {
            folder: path.to_owned(),
            jobs,
            reports,
            arrived: Vec::new(),
            gathered: Vec::new(),
            sent: 0,
            safe: 0,
            waits_since: None,
            patience,
            is_silent: false,
            held: BTreeMap::new(),
            writes: BTreeMap::new(),
            copying: None,
            copies: 0,
            trouble: None,
        }
    }

    /// Collects the changes caused by one engine input. Call this before `hold` for that input's
    /// outputs. `write` identifies the input if it was a session write.
    pub(crate) fn gather(&mut self, engine: &mut Engine<A>, write: Option<CallId>) {
        self.gathered.append(&mut engine.take_changes());
        if let Some(call) = write.filter(|call| !engine.has_put_off(*call)) {
            self.writes.insert(call, self.up_to_now());
        }
    }

    /// Returns the number of the newest batch, including one that is not yet submitted.
    const fn up_to_now(&self) -> u64 {
        if self.gathered.is_empty() { self.sent } else { self.sent + 1 }
    }

    /// Returns `output` if it can be sent now. Otherwise queues it until its batch is durable.
    pub(crate) fn hold(&mut self, output: Output<A>) -> Option<Output<A>> {
        let now = self.up_to_now();
        let needs = if let Output::Answer { call, answer } = &output {
            // A batch discarded during a disk failure was never submitted, so do not wait for it.
            let needs = self.writes.remove(call).unwrap_or(now).min(now);
            matches!(answer, Answer::Put(_)).then_some(needs)
        } else {
            matches!(output, Output::Send { message: Message::PutAck(_), .. }).then_some(now)
        };
        match needs {
            Some(number) if number > self.safe && self.trouble.is_none() => {
                self.held.entry(number).or_default().push(output);
                None
            }
            Some(_) | None => Some(output),
        }
    }

    /// Submits the collected changes, then processes writer reports and timeouts.
    pub(crate) fn turn(&mut self, engine: &mut Engine<A>, now: Timestamp) -> Turn<A> {
        let mut turn = Turn { outputs: Vec::new(), health: None };
        self.hand_over(now);
        let mut reports = mem::take(&mut self.arrived);
        reports.extend(std::iter::from_fn(|| self.reports.try_recv().ok()));
        for report in reports {
            self.on_report(engine, now, report, &mut turn);
            let owes = self.copying.is_some() || (self.safe < self.sent && self.trouble.is_none());
            (self.waits_since, self.is_silent) = (owes.then_some(now), false);
        }
        if self.waits_since.is_some_and(|since| now.since(since) >= self.patience) {
            self.is_silent = true;
            let reason = format!("the disk has not responded for {:?}", self.patience);
            self.fail(engine, now, &reason, &mut turn);
        }
        if self.retry_at().is_some_and(|at| at <= now) {
            engine.note_changes(true);
            self.copy(engine, now);
        }
        turn
    }

    /// Returns when to retry a failed disk.
    fn retry_at(&self) -> Option<Timestamp> {
        let trouble = self.trouble.as_ref()?;
        (self.copying.is_none() && !self.is_silent).then_some(trouble.retry_at)
    }

    fn hand_over(&mut self, now: Timestamp) {
        if self.gathered.is_empty() {
            return;
        }
        self.sent += 1;
        let changes = mem::take(&mut self.gathered);
        self.tell(now, Job::Changes(self.sent, changes));
    }

    fn on_report(
        &mut self,
        engine: &mut Engine<A>,
        now: Timestamp,
        report: Report,
        turn: &mut Turn<A>,
    ) {
        let copying = self.copying.as_ref().map(|it| it.number);
        match report {
            Report::Safe(number) => self.release(number, turn),
            Report::Long if self.trouble.is_none() && copying.is_none() => self.copy(engine, now),
            Report::Next(copy) if copying == Some(copy) => self.go_on(engine, now),
            Report::Replaced { copy, safe } if copying == Some(copy) => {
                self.copying = None;
                self.release(safe, turn);
                if self.trouble.take().is_some() {
                    tracing::info!(
                        target: LOG,
                        folder = %self.folder.display(),
                        "the disk has recovered; records are persisted again"
                    );
                    turn.health = Some(Health::Healthy);
                }
            }
            Report::NotReplaced(copy) if copying == Some(copy) => {
                self.copying = None;
                if let Some(trouble) = &mut self.trouble {
                    trouble.retry_at = now + RETRY;
                    engine.note_changes(false);
                }
            }
            Report::Failed(reason) => self.fail(engine, now, &reason, turn),
            // The report is obsolete, for example because its compaction was abandoned.
            Report::Long | Report::Next(_) | Report::Replaced { .. } | Report::NotReplaced(_) => {}
        }
    }

    /// Marks batches up to `number` as durable and releases their acknowledgements.
    fn release(&mut self, number: u64, turn: &mut Turn<A>) {
        self.safe = self.safe.max(number);
        let still_held = self.held.split_off(&(self.safe + 1));
        turn.outputs.extend(mem::replace(&mut self.held, still_held).into_values().flatten());
    }

    /// Enters degraded mode: acknowledgements bypass the disk until the log has been rewritten.
    fn fail(&mut self, engine: &mut Engine<A>, now: Timestamp, reason: &str, turn: &mut Turn<A>) {
        let retry_at = now + RETRY;
        self.copying = None;
        self.waits_since = None;
        engine.note_changes(false);
        self.gathered.clear();
        turn.outputs.extend(mem::take(&mut self.held).into_values().flatten());
        if let Some(trouble) = &mut self.trouble {
            trouble.retry_at = retry_at;
            return;
        }
        let folder = self.folder.display();
        tracing::warn!(target: LOG, %folder, reason, "cannot persist records; continuing in memory and retrying");
        let reason = format!("cannot persist records in {folder}: {reason}");
        let health = Health::Degraded { reason };
        turn.health = Some(health.clone());
        self.trouble = Some(Trouble { health, retry_at });
    }

    /// Starts rewriting the log from the in-memory records.
    fn copy(&mut self, engine: &Engine<A>, now: Timestamp) {
        self.copies += 1;
        self.copying = Some(Copying { number: self.copies, after: None });
        let (copy, changes) = (self.copies, engine.graves());
        self.tell(now, Job::Part { copy, place: Place::First, changes });
    }

    fn go_on(&mut self, engine: &Engine<A>, now: Timestamp) {
        let Some(Copying { number, after }) = &mut self.copying else { return };
        let page = engine.page(after.as_ref());
        if let Some((last, _)) = page.records.last() {
            *after = Some(last.clone());
        }
        let copy = *number;
        let place = if page.more { Place::Middle } else { Place::Last };
        let changes = page.records.into_iter().map(|(key, it)| Change::Merged(key, it)).collect();
        self.tell(now, Job::Part { copy, place, changes });
    }

    fn tell(&mut self, now: Timestamp, job: Job) {
        self.waits_since.get_or_insert(now);
        // If the writer thread has exited, the stall timeout reports the failure.
        drop(self.jobs.send(job));
    }

    /// Returns the degraded health to report to a new session, if the disk is failing.
    pub(crate) fn health(&self) -> Option<Health> {
        self.trouble.as_ref().map(|it| it.health.clone())
    }

    /// Returns the deadline for the next poll.
    pub(crate) fn poll_timeout(&self) -> Option<Timestamp> {
        let patience = self.waits_since.map(|since| since + self.patience);
        patience.into_iter().chain(self.retry_at()).min()
    }

    /// Waits for a report from the writer thread.
    ///
    /// # Cancel safety
    /// Cancel safe: no report is lost.
    pub(crate) async fn ready(&mut self) {
        match self.reports.recv().await {
            Some(report) => self.arrived.push(report),
            None => std::future::pending().await,
        }
    }

    /// Stops the writer thread, waiting up to `within` for pending writes to finish.
    pub(crate) async fn close(self, within: Duration) {
        let Self { jobs, mut reports, .. } = self;
        drop(jobs);
        let ended = async { while reports.recv().await.is_some() {} };
        // A hung disk must not block shutdown.
        drop(timeout(within, ended).await);
    }
}
