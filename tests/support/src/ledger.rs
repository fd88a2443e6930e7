//! Records every run of every child, as ground truth independent of the members' listings.
//!
//! A run lasts from the start of its code until its future is dropped. All times come from one
//! clock.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::{Duration, Instant},
};

use pogo_core::{
    id::{ChildId, FencingToken, MemberName},
    node::StopReason,
};
use pogo_runtime::ChildContext;
use tokio::sync::mpsc;

/// One run of a child.
#[derive(Clone)]
pub struct Run {
    /// The child's ID.
    pub id: ChildId,
    /// The member that runs the child.
    pub member: MemberName,
    /// A number that the child chose, usually its argument.
    pub args: u32,
    /// The fencing token of a strict child.
    pub token: Option<FencingToken>,
    /// The start time.
    pub began: Instant,
    /// The end time, or `None` while the run is active.
    pub ended: Option<Instant>,
    /// The stop reason, if a stop was requested.
    pub stop_reason: Option<StopReason>,
    /// The latest fencing deadline that the run recorded, or its start time.
    pub valid_until: Instant,
    /// The time of the last accepted write that the run recorded.
    pub wrote: Option<Instant>,
    orders: mpsc::UnboundedSender<Order>,
}

/// Uses a compact format with relative times, because failures print many runs.
impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        static ZERO: OnceLock<Instant> = OnceLock::new();
        let zero = *ZERO.get_or_init(|| self.began);
        let at = |time: Instant| {
            let (sign, apart) = match time.checked_duration_since(zero) {
                Some(after) => ("+", after),
                None => ("-", zero.duration_since(time)),
            };
            format!("{sign}{apart:?}")
        };
        let Self {
            id,
            member,
            args,
            token,
            began,
            ended,
            stop_reason,
            valid_until,
            wrote,
            orders: _,
        } = self;
        let began = at(*began);
        let ended = ended.map(at);
        write!(f, "{id}({args}) on {member}, token {token:?}, {began} to {ended:?}, ")?;
        write!(f, "{stop_reason:?}, valid until {}, wrote {:?}", at(*valid_until), wrote.map(at))
    }
}

/// A command from the test to a running child.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Return `Ok`.
    Finish,
    /// Return an error.
    Fail,
    /// Panic.
    Panic,
}

/// All runs of a cluster in start order. Clones share the same data.
#[derive(Debug, Clone, Default)]
pub struct Ledger(Arc<Mutex<Vec<Run>>>);

/// A guard that records the end of a run on drop.
#[derive(Debug)]
pub struct Span {
    ledger: Ledger,
    at: usize,
    orders: mpsc::UnboundedReceiver<Order>,
}

impl Ledger {
    /// Records the start of a run.
    pub fn open<S>(&self, cx: &ChildContext<S>, args: u32) -> Span {
        let (sender, orders) = mpsc::unbounded_channel();
        let mut runs = self.lock();
        let at = runs.len();
        let began = Instant::now();
        runs.push(Run {
            id: cx.id().clone(),
            member: cx.member().clone(),
            args,
            token: cx.token(),
            began,
            ended: None,
            stop_reason: None,
            valid_until: began,
            wrote: None,
            orders: sender,
        });
        drop(runs);
        Span { ledger: self.clone(), at, orders }
    }

    /// Returns all runs so far.
    pub fn all(&self) -> Vec<Run> {
        self.lock().clone()
    }

    /// Returns the runs of one child.
    pub fn of(&self, id: &ChildId) -> Vec<Run> {
        self.lock().iter().filter(|run| run.id == *id).cloned().collect()
    }

    /// Returns the child's active run.
    ///
    /// # Errors
    /// Returns all its runs unless exactly one is active.
    pub fn only(&self, id: &ChildId) -> Result<Run, Vec<Run>> {
        let runs = self.of(id);
        let mut live = runs.iter().filter(|run| run.ended.is_none());
        match (live.next().cloned(), live.next()) {
            (Some(run), None) => Ok(run),
            _ => Err(runs),
        }
    }

    /// Checks that each child has exactly one active run.
    ///
    /// # Errors
    /// Returns all active runs otherwise.
    pub fn runs_each_once(&self, ids: &[ChildId]) -> Result<(), Vec<Run>> {
        let live: Vec<Run> = self.all().into_iter().filter(|run| run.ended.is_none()).collect();
        let once = |id: &ChildId| live.iter().filter(|run| run.id == *id).count() == 1;
        if ids.iter().all(once) { Ok(()) } else { Err(live) }
    }

    /// Returns the child and member of every active run, sorted.
    pub fn live(&self) -> Vec<(ChildId, MemberName)> {
        let live = self.lock();
        let live = live.iter().filter(|run| run.ended.is_none());
        let mut live: Vec<_> = live.map(|run| (run.id.clone(), run.member.clone())).collect();
        live.sort();
        live
    }

    /// Returns the active run whose endpoint is `address`.
    pub fn call(&self, address: &str) -> Option<Run> {
        let at: usize = address.strip_prefix("ledger://")?.parse().ok()?;
        self.lock().get(at).filter(|run| run.ended.is_none()).cloned()
    }

    /// Sends a command to every active run of a child.
    pub fn order(&self, id: &ChildId, order: Order) {
        for run in self.of(id).iter().filter(|run| run.ended.is_none()) {
            run.orders.send(order).expect("the run should accept commands");
        }
    }

    /// Returns each child's runs in start order.
    pub fn by_child(&self) -> BTreeMap<ChildId, Vec<Run>> {
        let mut children = BTreeMap::<_, Vec<_>>::new();
        for run in self.all() {
            children.entry(run.id.clone()).or_default().push(run);
        }
        children
    }

    /// Asserts that no two runs of the same child overlapped.
    pub fn assert_no_overlap(&self) {
        self.assert_no_overlap_where(|_| true);
    }

    /// Like [`assert_no_overlap`](Self::assert_no_overlap), for some of the children.
    pub fn assert_no_overlap_where(&self, is_meant: impl Fn(&ChildId) -> bool) {
        for (id, runs) in self.by_child().into_iter().filter(|(id, _)| is_meant(id)) {
            for pair in runs.windows(2) {
                let apart = pair[0].ended.is_some_and(|ended| ended <= pair[1].began);
                assert!(apart, "two runs of {id} at once: {pair:#?}");
            }
        }
    }

    /// Returns the longest downtime of any child before a run that started after `since`.
    pub fn longest_gap(&self, since: Instant) -> Duration {
        let pairs = self.by_child().into_values().flat_map(|runs| {
            let gaps = runs.windows(2).filter(|pair| pair[1].began > since);
            let gaps = gaps.filter_map(|pair| Some(pair[1].began.duration_since(pair[0].ended?)));
            gaps.collect::<Vec<_>>()
        });
        pairs.max().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Run>> {
        // Children panic on purpose, though never while they hold this.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Span {
    /// Returns the endpoint address that identifies this run.
    pub fn address(&self) -> String {
        format!("ledger://{}", self.at)
    }

    /// Records that the run was asked to stop.
    pub fn record_stop(&self, reason: StopReason) {
        self.ledger.lock()[self.at].stop_reason = Some(reason);
    }

    /// Records a fenced write at `time`, and the fencing deadline that the run observed.
    pub fn record_write(&self, time: Instant, valid_until: Instant, is_accepted: bool) {
        let mut runs = self.ledger.lock();
        runs[self.at].valid_until = valid_until;
        if is_accepted {
            runs[self.at].wrote = Some(time);
        }
    }

    /// Waits for the next command from the test.
    pub async fn order(&mut self) -> Order {
        self.orders.recv().await.expect("the ledger keeps the sender")
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let Some(run) = self.ledger.lock().get_mut(self.at) {
            run.ended = Some(Instant::now());
        }
    }
}
