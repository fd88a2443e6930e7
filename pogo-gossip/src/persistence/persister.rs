//! Delays write acknowledgements until the records are durable on disk.
//!
//! This applies to responses to local sessions and to acknowledgements sent to peers. All other
//! outputs go out immediately, so network and disk I/O overlap. If the disk fails or stalls for
//! longer than peers would wait, acknowledgements stop waiting for it and health is reported as
//! degraded. The engine then needs other members' disks for a checkpoint. The log is rewritten in
//! full when the disk recovers.

use std::{
    collections::BTreeMap,
    mem,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::mpsc as blocking,
    time::Duration,
};

use pogo_core::{
    id::ClusterName,
    membership::{Health, PutOutcome},
    node::Answer,
    time::Timestamp,
};
use tokio::{sync::mpsc, time::timeout};

use super::{
    directory::{DataDir, DataDirError},
    erasure::Erasure,
    writer::{Job, Position, Report, Writer},
};
use crate::{
    LOG,
    engine::{CallId, Engine, Output},
    message::Message,
    peer::Address,
    shared_records::{Change, ScopedKey, SharedStore},
};

/// Interval between attempts to write to a failed disk.
const RETRY: Duration = Duration::from_secs(5);

/// Work for the driver after it has polled the persister.
#[derive(Debug)]
pub(crate) struct PersistOutcome<A> {
    /// Delayed acknowledgements that can now be sent.
    pub(crate) outputs: Vec<Output<A>>,
    /// A health change to report to the sessions.
    pub(crate) health: Option<Health>,
}

/// The contents of a data directory at startup.
#[derive(Debug)]
pub(crate) struct Restored {
    pub(crate) records: SharedStore,
    /// Addresses of the previous process's peers.
    pub(crate) peers: Vec<String>,
}

/// Progress of rewriting the log from the in-memory records.
#[derive(Debug)]
struct Compaction {
    number: u64,
    /// Last key sent to the writer thread.
    after: Option<ScopedKey>,
}

/// State kept while the disk is failing.
#[derive(Debug)]
struct DiskFailure {
    health: Health,
    retry_at: Timestamp,
}

/// Sends record changes to the writer thread and delays acknowledgements until they are durable.
#[derive(Debug)]
pub(crate) struct Persister<A = SocketAddr> {
    directory: PathBuf,
    jobs: blocking::Sender<Job>,
    reports: mpsc::UnboundedReceiver<Report>,
    /// Writer reports received by `ready` and not yet processed.
    arrived: Vec<Report>,
    gathered: Vec<Change>,
    /// Sequence numbers of the last batch sent to the writer and of the last durable batch.
    sent: u64,
    durable: u64,
    /// When the wait for the writer's next report began, and the timeout for that wait.
    waits_since: Option<Timestamp>,
    stall_timeout: Duration,
    /// Whether the writer has timed out. It gets no more jobs, because they would pile up.
    is_stalled: bool,
    /// Delayed outputs, keyed by the batch that must become durable first.
    held: BTreeMap<u64, Vec<Output<A>>>,
    /// For each pending session write, the batch that must be durable before the response.
    writes: BTreeMap<CallId, u64>,
    copying: Option<Compaction>,
    copies: u64,
    /// The engine's open request for a flush, and the batch that completes it.
    flush: Option<(u64, u64)>,
    failure: Option<DiskFailure>,
    erasure: Erasure,
}

impl<A: Address> Persister<A> {
    /// Opens the data directory, loads its records and starts the writer thread. The disk counts as
    /// failed if an operation takes longer than `stall_timeout`.
    pub(crate) fn open(
        path: &Path,
        cluster: &ClusterName,
        stall_timeout: Duration,
    ) -> Result<(Self, Restored), DataDirError> {
        let (directory, records) = DataDir::open(path, cluster)?;
        let peers = directory.load_peers();
        let (reporter, reports) = mpsc::unbounded_channel();
        let (jobs, taken) = blocking::channel();
        let bytes = records.bytes() as u64;
        let system = |source| DataDirError::System { path: path.to_owned(), source };
        let length = directory.length().map_err(system)?;
        Writer::new(directory, length, bytes, reporter).start(taken).map_err(system)?;
        Ok((Self::new(path, length, jobs, reports, stall_timeout), Restored { records, peers }))
    }

    pub(super) fn new(
        path: &Path,
        log_bytes: u64,
        jobs: blocking::Sender<Job>,
        reports: mpsc::UnboundedReceiver<Report>,
        stall_timeout: Duration,
    ) -> Self {
        Self {
            directory: path.to_owned(),
            jobs,
            reports,
            arrived: Vec::new(),
            gathered: Vec::new(),
            sent: 0,
            durable: 0,
            waits_since: None,
            stall_timeout,
            is_stalled: false,
            held: BTreeMap::new(),
            writes: BTreeMap::new(),
            copying: None,
            copies: 0,
            flush: None,
            failure: None,
            erasure: Erasure::new(log_bytes),
        }
    }

    /// Collects the changes caused by one engine input. Call this before `hold` for that input's
    /// outputs. `write` identifies the input if it was a session write.
    pub(crate) fn collect_changes(&mut self, engine: &mut Engine<A>, write: Option<CallId>) {
        self.gathered.append(&mut engine.take_changes());
        if let Some(call) = write.filter(|call| !engine.has_put_off(*call)) {
            self.writes.insert(call, self.newest_batch());
        }
    }

    /// Returns the number of the newest batch, including one that is not yet submitted.
    const fn newest_batch(&self) -> u64 {
        if self.gathered.is_empty() { self.sent } else { self.sent + 1 }
    }

    /// Returns `output` if it can be sent now. Otherwise queues it until its batch is durable.
    pub(crate) fn hold(&mut self, output: Output<A>) -> Option<Output<A>> {
        let now = self.newest_batch();
        let needs = if let Output::Answer { call, answer } = &output {
            // A batch discarded during a disk failure was never submitted, so do not wait for it.
            let needs = self.writes.remove(call).unwrap_or(now).min(now);
            matches!(answer, Answer::Put(_)).then_some(needs)
        } else {
            matches!(output, Output::Send { message: Message::PutAck(_), .. }).then_some(now)
        };
        match needs {
            Some(number) if number > self.durable && self.failure.is_none() => {
                self.held.entry(number).or_default().push(output);
                None
            }
            Some(_) | None => Some(output),
        }
    }

    /// Submits the collected changes, then processes writer reports and timeouts.
    pub(crate) fn turn(&mut self, engine: &mut Engine<A>, now: Timestamp) -> PersistOutcome<A> {
        let mut turn = PersistOutcome { outputs: Vec::new(), health: None };
        self.submit_changes(now);
        self.erasure.observe(engine.take_obsolete(), now);
        let mut reports = mem::take(&mut self.arrived);
        reports.extend(std::iter::from_fn(|| self.reports.try_recv().ok()));
        for report in reports {
            self.on_report(engine, now, report, &mut turn);
            let is_pending =
                self.copying.is_some() || (self.durable < self.sent && self.failure.is_none());
            self.waits_since = is_pending.then_some(now);
            self.is_stalled = false;
        }
        if self.waits_since.is_some_and(|since| now.since(since) >= self.stall_timeout) {
            self.is_stalled = true;
            let reason = format!("the disk has not responded for {:?}", self.stall_timeout);
            self.fail(engine, now, &reason, &mut turn);
        }
        if self.retry_at().is_some_and(|at| at <= now) {
            engine.note_changes(true);
            self.copy(engine, now);
        }
        if self.erase_at().is_some_and(|at| at <= now) {
            self.copy(engine, now);
        }
        if !self.is_stalled && self.erasure.take_backup_check(now) {
            drop(self.jobs.send(Job::DeleteExpiredBackups));
        }
        self.report_flush(engine);
        turn
    }

    fn report_flush(&mut self, engine: &mut Engine<A>) {
        let Some(requested) = engine.requested_flush() else { return };
        self.flush.take_if(|(number, _)| *number != requested);
        let (_, batch) = *self.flush.get_or_insert((requested, self.sent));
        if batch <= self.durable && self.failure.is_none() {
            engine.complete_flush(requested);
        }
    }

    /// Returns when to rewrite the log without its obsolete records. The retries of a failed disk do that anyway.
    fn erase_at(&self) -> Option<Timestamp> {
        self.erasure.compaction_at().filter(|_| self.copying.is_none() && self.failure.is_none())
    }

    /// Returns when to retry a failed disk.
    fn retry_at(&self) -> Option<Timestamp> {
        let failure = self.failure.as_ref()?;
        (self.copying.is_none() && !self.is_stalled).then_some(failure.retry_at)
    }

    fn submit_changes(&mut self, now: Timestamp) {
        if self.gathered.is_empty() {
            return;
        }
        self.sent += 1;
        let changes = mem::take(&mut self.gathered);
        self.submit(now, Job::Changes(self.sent, changes));
    }

    fn on_report(
        &mut self,
        engine: &mut Engine<A>,
        now: Timestamp,
        report: Report,
        turn: &mut PersistOutcome<A>,
    ) {
        let copying = self.copying.as_ref().map(|it| it.number);
        match report {
            Report::Durable(number) => self.release(number, turn),
            Report::NeedsCompaction if self.failure.is_none() && copying.is_none() => {
                self.copy(engine, now);
            }
            Report::Next(copy) if copying == Some(copy) => self.send_next_page(engine, now),
            Report::Replaced { copy, durable, length } if copying == Some(copy) => {
                self.copying = None;
                self.erasure.on_replaced(length);
                engine.end_of_pages();
                self.release(durable, turn);
                if self.failure.take().is_some() {
                    engine.set_disk_failing(false);
                    tracing::info!(
                        target: LOG,
                        directory = %self.directory.display(),
                        "the disk has recovered; records are persisted again"
                    );
                    turn.health = Some(Health::Healthy);
                }
            }
            Report::NotReplaced(copy) if copying == Some(copy) => {
                self.copying = None;
                self.erasure.observe(true, now);
                if let Some(failure) = &mut self.failure {
                    failure.retry_at = now + RETRY;
                    engine.note_changes(false);
                }
            }
            Report::Failed(reason) => self.fail(engine, now, &reason, turn),
            // The report is obsolete, for example because its compaction was abandoned.
            Report::NeedsCompaction
            | Report::Next(_)
            | Report::Replaced { .. }
            | Report::NotReplaced(_) => {}
        }
    }

    /// Marks batches up to `number` as durable and releases their acknowledgements.
    fn release(&mut self, number: u64, turn: &mut PersistOutcome<A>) {
        self.durable = self.durable.max(number);
        let still_held = self.held.split_off(&(self.durable + 1));
        turn.outputs.extend(mem::replace(&mut self.held, still_held).into_values().flatten());
    }

    /// Enters degraded mode: acknowledgements bypass the disk until the log has been rewritten.
    fn fail(
        &mut self,
        engine: &mut Engine<A>,
        now: Timestamp,
        reason: &str,
        turn: &mut PersistOutcome<A>,
    ) {
        let retry_at = now + RETRY;
        self.copying = None;
        self.waits_since = None;
        engine.note_changes(false);
        self.gathered.clear();
        engine.set_disk_failing(true);
        for output in mem::take(&mut self.held).into_values().flatten() {
            release_without_disk(output, &mut turn.outputs);
        }
        if let Some(failure) = &mut self.failure {
            failure.retry_at = retry_at;
            return;
        }
        let directory = self.directory.display();
        tracing::warn!(target: LOG, %directory, reason, "cannot persist records; continuing in memory and retrying");
        let reason = format!("cannot persist records in {directory}: {reason}");
        let health = Health::Degraded { reason };
        turn.health = Some(health.clone());
        self.failure = Some(DiskFailure { health, retry_at });
    }

    /// Starts rewriting the log from the in-memory records.
    fn copy(&mut self, engine: &Engine<A>, now: Timestamp) {
        self.erasure.on_compaction();
        self.copies += 1;
        self.copying = Some(Compaction { number: self.copies, after: None });
        let copy = self.copies;
        let changes = engine.graves();
        self.submit(now, Job::Part { copy, position: Position::First, changes });
    }

    fn send_next_page(&mut self, engine: &Engine<A>, now: Timestamp) {
        let Some(Compaction { number, after }) = &mut self.copying else { return };
        let page = engine.page(after.as_ref());
        if let Some((last, _)) = page.records.last() {
            *after = Some(last.clone());
        }
        let copy = *number;
        let position = if page.more { Position::Middle } else { Position::Last };
        let changes = page.records.into_iter().map(|(key, it)| Change::Merged(key, it)).collect();
        self.submit(now, Job::Part { copy, position, changes });
    }

    fn submit(&mut self, now: Timestamp, job: Job) {
        self.waits_since.get_or_insert(now);
        // If the writer thread has exited, the stall timeout reports the failure.
        drop(self.jobs.send(job));
    }

    /// Asks the writer thread to save peer addresses. Returns `false` if it is stalled.
    pub(crate) fn save_peers(&self, addresses: &[String]) -> bool {
        !self.is_stalled && self.jobs.send(Job::Peers(addresses.to_vec())).is_ok()
    }

    /// Returns the degraded health to report to a new session, if the disk is failing.
    pub(crate) fn health(&self) -> Option<Health> {
        self.failure.as_ref().map(|it| it.health.clone())
    }

    /// Returns the deadline for the next poll.
    pub(crate) fn poll_timeout(&self) -> Option<Timestamp> {
        let stall_timeout = self.waits_since.map(|since| since + self.stall_timeout);
        let backups_at = (!self.is_stalled).then(|| self.erasure.backups_at());
        [stall_timeout, self.retry_at(), self.erase_at(), backups_at].into_iter().flatten().min()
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

/// Releases an acknowledgement whose records did not reach the disk. The engine has counted on that disk, so a session
/// must repeat its write.
fn release_without_disk<A>(mut output: Output<A>, outputs: &mut Vec<Output<A>>) {
    if let Output::Send { link, message: Message::PutAck(batch) } = output {
        outputs.push(Output::Send { link, message: Message::in_memory(batch) });
    } else if let Output::Answer { answer: Answer::Put(outcomes), .. } = &mut output {
        for outcome in outcomes.iter_mut().filter(|it| **it == PutOutcome::Applied) {
            *outcome = PutOutcome::Ambiguous;
        }
    }
    outputs.push(output);
}
