//! Keeps a set equal to the result of an application's query (R33).

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use pogo_core::{
    id::{ChildId, Kind, MemberName, SetName},
    invisible::Escaped,
    node::{
        Declaration, Inspect,
        features::sets::{Action, Manifest, POLLER_SUFFIX},
    },
    placement::cost_in,
    spec::{Args, ChildSpec, Exclusivity, limits},
};
use serde_json::Value;
use tokio::time::timeout;

use super::{
    apply::{self, ApplyError, ApplyOptions, Caller},
    list_sources::overriding_declarer,
    poll_requests::Requests,
    query::{Query, Row},
    row_cost::keep_similar_costs,
};
use crate::{
    LOG,
    child::{context::ChildContext, definition::Exit, reason::error_text},
    error::Stopped,
    handle::supervisor::Supervisor,
};

/// A query may take this long, or one interval if that is longer.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay after a failed poll. It doubles up to the interval.
const FIRST_RETRY: Duration = Duration::from_secs(1);

/// Returns the id and kind of the child that polls the list of `kind`.
pub(crate) fn poller_name(kind: &str) -> String {
    format!("{kind}{POLLER_SUFFIX}")
}

/// Changes the settings of a spec.
pub(crate) type Configure = Arc<dyn Fn(ChildSpec) -> ChildSpec + Send + Sync>;

/// The children that a query asks for.
#[derive(Default)]
struct List {
    specs: Vec<ChildSpec>,
    /// The children whose row is invalid. They stay as they are.
    keep: Vec<ChildId>,
    /// The first invalid row.
    invalid: Option<Problem>,
}

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error("the query has failed, so the last list stays in effect: {0}")]
    Query(String),
    #[error("the row {key:?} is ignored: {reason}")]
    Row { key: String, reason: String },
    /// This is normal during a deploy, so it does not make the poller unhealthy.
    #[error("the query does not apply while {0} declares a fixed list")]
    FixedList(MemberName),
    #[error("cannot apply the list: {0}")]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// What one run of a poller remembers between its polls.
#[derive(Default)]
struct Progress {
    /// The list that this run has last applied in full, unless an attempt has failed since.
    applied: Option<Manifest>,
    /// The last revision that this run has begun.
    own_revision: Option<u64>,
}

/// The code of the child that polls one list.
pub(crate) struct Poller {
    /// The kind of the listed children, which also names their set.
    pub(crate) kind: Kind,
    pub(crate) settings: Vec<Configure>,
    pub(crate) query: Query,
    /// Whether a worker is a singleton unless the settings name its mode.
    pub(crate) defaults_to_singleton: bool,
    interval: Duration,
}

impl Poller {
    pub(crate) const fn new(kind: Kind, interval: Duration, query: Query) -> Self {
        Self { kind, settings: Vec::new(), query, defaults_to_singleton: false, interval }
    }

    pub(crate) fn has_costs(&self) -> bool {
        self.query.has_costs() || self.placeholder().is_some_and(|spec| cost_in(&spec.labels) > 1)
    }

    /// Polls until the child is asked to stop. Its successor completes an interrupted change.
    pub(crate) async fn run(self: Arc<Self>, cx: ChildContext) -> Exit {
        tokio::select! {
            biased;
            exit = Box::pin(self.keep_polling(&cx)) => exit,
            _ = cx.stopping() => Ok(()),
        }
    }

    async fn keep_polling(&self, cx: &ChildContext) -> Exit {
        let member = cx.supervisor()?;
        let set: SetName = self.kind.as_str().parse()?;
        let mut caller = Caller::Declaration;
        let mut progress = Progress::default();
        let mut reported = None;
        let mut is_yielding = false;
        let mut retry = FIRST_RETRY;
        let mut requests = Requests::default();

        loop {
            let outcome = self.poll(&member, &set, caller, &mut progress).await;
            let is_applied = progress.applied.is_some();
            if is_applied {
                caller = Caller::Poller;
            }

            let was_yielding = is_yielding;
            is_yielding = matches!(outcome, Err(Problem::FixedList(_)));
            let is_partial = matches!(outcome, Err(Problem::Row { .. }));
            let mut problem = outcome.err().map(|error| error.to_string());
            let superseded = (!is_applied).then_some("another poller has applied a list");
            requests.answer(problem.as_deref().or(superseded));

            if let Some(reason) = problem.take_if(|_| is_yielding).filter(|_| !was_yielding) {
                tracing::info!(target: LOG, set = %Escaped(&set), "{}", Escaped(reason));
            }

            if problem != reported {
                report(cx, &set, problem.as_deref(), is_partial);
                reported = problem;
            }

            let mut delay = self.interval;
            if reported.is_none() && is_applied {
                retry = FIRST_RETRY;
            } else {
                delay = delay.min(retry);
                retry = retry.saturating_mul(2);
            }

            let Some(next) = Requests::wait(cx, delay).await else { return Ok(()) };
            requests = next;
        }
    }

    /// Loads the list and applies it.
    async fn poll(
        &self,
        member: &Supervisor<()>,
        set: &SetName,
        mut caller: Caller,
        progress: &mut Progress,
    ) -> Result<(), Problem> {
        // The revision is read before the query. A poller that is frozen in between thus cannot supersede its successor's list.
        let name = set.clone();
        let stored = member.read(move |node| node.manifest(&name)).await?;
        let List { specs, keep, invalid } = self.list_of(self.load().await?, member);
        let mut specs = member.read(move |node| node.with_default_mode(specs)).await?;
        if self.defaults_to_singleton {
            let poller = poller_name(self.kind.as_str());
            specs = member.read(move |node| as_singletons(node, &poller, specs)).await?;
        }
        if self.query.has_costs() {
            specs = member.read(move |node| keep_similar_costs(node, specs)).await?;
        }

        // This check follows the query, which may take long. A canary also shows in this way whether its query works.
        let name = set.clone();
        if let Some(declarer) = member.read(move |node| overriding_declarer(node, &name)).await? {
            *progress = Progress::default();
            return Err(Problem::FixedList(declarer));
        }

        // Only the run that began a revision extends it. A successor begins another, and so supersedes a frozen poller.
        let mut ours =
            Manifest::new(stored.as_ref().map_or(0, |manifest| manifest.revision), &specs, &keep);
        let mut own_revision = progress.own_revision;
        match stored {
            Some(stored) if own_revision == Some(stored.revision) && ours.may_extend(&stored) => {
                caller = Caller::Extension;
            }
            Some(stored) if stored.is_same_list(&ours) => {}
            Some(_) | None => {
                ours.revision = ours.revision.saturating_add(1);
                own_revision = Some(ours.revision);
            }
        }
        let options = ApplyOptions {
            set: Some(set.clone()),
            revision: Some(ours.revision),
            prune: true,
            dry_run: false,
            keep,
        };

        // Most polls find no change, and should cost the backend nothing.
        if progress.applied.as_ref() == Some(&ours) {
            let specs = specs.clone();
            let options = options.clone();
            if member.read(move |node| is_in_effect(node, specs, options)).await? {
                return invalid.map_or(Ok(()), Err);
            }
        }

        progress.applied = None;
        let is_empty = specs.is_empty() && options.keep.is_empty();
        match apply::run(member.access(), caller, specs, &options).await {
            Ok(report) if report.superseded_by.is_none() => {
                if is_empty && !report.stopped.is_empty() {
                    warn_of_empty_list(set, report.stopped.len());
                }
                *progress = Progress { applied: Some(ours), own_revision };
            }
            // Another poller has stored a list. The next poll continues from its revision.
            Ok(_) | Err(ApplyError::RevisionConflict { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        invalid.map_or(Ok(()), Err)
    }

    async fn load(&self) -> Result<Vec<Row>, Problem> {
        let limit = self.interval.max(QUERY_TIMEOUT);
        let rows = timeout(limit, self.query.run())
            .await
            .map_err(|_elapsed| Problem::Query(format!("no result within {limit:?}")))?
            .map_err(|error| Problem::Query(error_text(&*error)))?;

        if rows.len() > limits::SET_CHILDREN {
            return Err(ApplyError::TooManyChildren { count: rows.len() }.into());
        }
        Ok(rows)
    }

    /// Converts rows to specs. An invalid row affects no other row.
    fn list_of(&self, rows: Vec<Row>, member: &Supervisor<()>) -> List {
        let mut by_key = BTreeMap::new();
        for Row { key, args, cost } in rows {
            let args = args.map_err(|error| error.to_string());
            let (first, _) = by_key.entry(key).or_insert_with(|| (args.clone(), cost));
            if *first != args {
                *first = Err("a different row has the same key".to_owned());
            }
        }

        let mut list = List::default();
        for (key, (args, cost)) in by_key {
            let id =
                ChildId::new(format!("{}/{key}", self.kind)).map_err(|error| error.to_string());
            match id.clone().and_then(|id| self.spec_of(id, args?, cost, member)) {
                Ok(spec) => list.specs.push(spec),
                Err(reason) => {
                    list.keep.extend(id);
                    // A long key would displace the reason from the report.
                    let key = format!("{key:.64}");
                    list.invalid.get_or_insert(Problem::Row { key, reason });
                }
            }
        }
        list
    }

    fn spec_of(
        &self,
        id: ChildId,
        args: Args,
        cost: Option<u16>,
        member: &Supervisor<()>,
    ) -> Result<ChildSpec, String> {
        let mut spec = self.configured(id, args);
        if let Some(cost) = cost {
            spec = spec.cost(cost);
        }

        member.check(&spec).map_err(|error| error.to_string())?;
        Ok(spec)
    }

    fn configured(&self, id: ChildId, args: Args) -> ChildSpec {
        let spec = ChildSpec::of_kind(id, self.kind.clone(), args);
        self.settings.iter().fold(spec, |spec, configure| configure(spec))
    }

    /// Returns the spec of a placeholder row, so that the settings can be checked before the first query.
    ///
    /// Returns `None` if the settings panic, as those that decode the row may do.
    pub(crate) fn placeholder(&self) -> Option<ChildSpec> {
        let id = ChildId::new(format!("{}/0", self.kind)).ok()?;
        catch_unwind(AssertUnwindSafe(|| self.configured(id, Args::from_value(&Value::Null)))).ok()
    }
}

/// Makes the workers singletons, unless their specs name a mode.
///
/// A poller of 0.8.0 would undo that, and restart all workers at once. So while such a member could run `poller`, the
/// existing workers keep their mode.
fn as_singletons(node: Inspect<'_>, poller: &str, mut specs: Vec<ChildSpec>) -> Vec<ChildSpec> {
    let is_upgrading = node.has_older_runner(poller);

    for spec in specs.iter_mut().filter(|spec| spec.exclusivity.is_none()) {
        let has_no_mode = node.spec(&spec.id).is_some_and(|stored| stored.exclusivity.is_none());
        if !(is_upgrading && has_no_mode) {
            spec.exclusivity = Some(Exclusivity::Singleton);
        }
    }
    specs
}

/// Returns whether the local copy of the set equals the list.
fn is_in_effect(node: Inspect<'_>, specs: Vec<ChildSpec>, options: ApplyOptions) -> bool {
    let ApplyOptions { set, revision, keep, .. } = options;
    let list = Declaration { set, revision, is_copy: false };
    let listed = specs.iter().map(|spec| spec.id.clone()).chain(keep).collect();

    node.plan_removals(&listed, &list).is_empty()
        && node.plan_list(specs, &list).iter().all(|step| matches!(step.action, Ok(Action::Keep)))
}

fn warn_of_empty_list(set: &SetName, stopped: usize) {
    tracing::warn!(
        target: LOG,
        set = %Escaped(set),
        stopped,
        "the query has returned no rows, so all its workers are stopped; if that is not intended, check the query and its data"
    );
}

/// `is_partial` says that the problem concerns only single rows.
fn report(cx: &ChildContext, set: &SetName, problem: Option<&str>, is_partial: bool) {
    if let Some(reason) = problem {
        let message = if is_partial {
            "a row is invalid; the other workers still follow their query"
        } else {
            "cannot update the workers from their query; retrying"
        };
        tracing::warn!(target: LOG, set = %Escaped(set), reason, "{message}");
        cx.set_unhealthy(reason);
    } else {
        tracing::info!(target: LOG, set = %Escaped(set), "the workers follow their query again");
        cx.set_healthy();
    }
}
