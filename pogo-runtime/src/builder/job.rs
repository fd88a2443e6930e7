//! [`Job`]: which children run a function, and with which settings.

use std::{
    fmt::{self, Display},
    marker::PhantomData,
    sync::Arc,
    time::Duration,
};

use pogo_core::{
    id::{ChildId, Kind},
    spec::{Args, ChildSpec, Exclusivity},
};
use serde::Serialize;
use serde_json::Value;

use crate::{
    child::definition::ChildError,
    error::StartError,
    operations::{polled_list::Configure, query::Query},
};

/// The declaration of a job together with its settings. Pass it to [`Builder::job`](super::Builder::job) with the job's function.
///
/// `T` is the argument of that function, such as a row. Each child is a [singleton](Exclusivity::Singleton), unless
/// [`configure`](Self::configure) names another mode. Workers also follow a mode that the
/// [builder](super::Builder::exclusivity) names.
///
/// # Examples
/// ```
/// # use std::{io, time::Duration};
/// # use pogo_runtime::{Builder, Job, MemoryOnly};
/// # async fn load_feeds() -> io::Result<Vec<String>> { Ok(Vec::new()) }
/// # async fn connect(feed: &str) -> io::Result<()> { Ok(()) }
/// # async fn consume_batch(feed: &str) -> io::Result<()> { Ok(()) }
/// # fn example(builder: Builder<MemoryOnly>) -> Builder<MemoryOnly> {
/// let feeds = Job::for_rows("feed", Duration::from_secs(5), load_feeds).max_starts(4);
/// builder.job(feeds, |feed, cx| async move {
///     connect(&feed).await?;
///     cx.ready();
///     loop {
///         consume_batch(&feed).await?;
///     }
/// })
/// # }
/// ```
#[must_use = "pass the job to `Builder::job`"]
pub struct Job<T> {
    pub(super) name: String,
    pub(super) source: Source,
    pub(super) settings: JobSettings,
    argument: PhantomData<fn() -> T>,
}

/// Where the children of a job come from.
pub(super) enum Source {
    /// The job has one child.
    Singleton(Result<ChildSpec, StartError>),
    List(Result<Vec<ChildSpec>, StartError>),
    Query(Duration, Query),
}

#[derive(Default)]
pub(super) struct JobSettings {
    pub(super) configure: Vec<Configure>,
    pub(super) max_starts: Option<u32>,
    pub(super) is_isolated: bool,
    pub(super) shares_runtime: bool,
    pub(super) has_schedule: bool,
}

impl Job<()> {
    /// Declares one child with the id `name`, as [`Builder::singleton`](super::Builder::singleton) does.
    pub fn singleton(name: impl AsRef<str>) -> Self {
        let spec = sole_child(name.as_ref()).map(|spec| spec.exclusivity(Exclusivity::Singleton));
        Self::new(name.as_ref(), Source::Singleton(spec))
    }
}

impl<T> Job<T> {
    fn new(name: &str, source: Source) -> Self {
        let settings = JobSettings::default();
        Self { name: name.to_owned(), source, settings, argument: PhantomData }
    }

    /// Declares the worker `<name>/<element>` for each element, as [`Builder::tasks`](super::Builder::tasks) does.
    pub fn for_each(name: impl AsRef<str>, elements: impl IntoIterator<Item = T>) -> Self
    where
        T: Display + Serialize,
    {
        Self::for_list(name.as_ref(), elements)
    }

    /// Like [`Job::for_each`], but the elements only have to decode as `T`.
    pub(super) fn for_list(
        name: &str,
        elements: impl IntoIterator<Item = impl Display + Serialize>,
    ) -> Self {
        let specs = elements.into_iter().map(|element| worker_spec(name, &element));
        Self::new(name, Source::List(specs.collect()))
    }

    /// Declares a worker for each row that `load` returns, as [`Builder::tasks_from`](super::Builder::tasks_from) does.
    ///
    /// [`Builder::declare_from`](super::Builder::declare_from) has the rules for the list.
    pub fn for_rows<E, Rows>(
        name: impl AsRef<str>,
        interval: Duration,
        load: impl Fn() -> Rows + Send + Sync + 'static,
    ) -> Self
    where
        Rows: Future<Output = Result<Vec<T>, E>> + Send + 'static,
        T: Display + Serialize,
        E: Into<ChildError>,
    {
        Self::new(name.as_ref(), Source::Query(interval, Query::of(load)))
    }

    /// Like [`for_rows`](Self::for_rows), but `load` returns each row with its [cost](ChildSpec::cost), such as the size of a customer.
    ///
    /// Each member then gets about the same sum of costs. A worker keeps its cost until the new one differs by more than 25 %,
    /// and a new cost restarts nothing.
    pub fn for_weighted_rows<E, Rows>(
        name: impl AsRef<str>,
        interval: Duration,
        load: impl Fn() -> Rows + Send + Sync + 'static,
    ) -> Self
    where
        Rows: Future<Output = Result<Vec<(T, u16)>, E>> + Send + 'static,
        T: Display + Serialize + 'static,
        E: Into<ChildError>,
    {
        Self::new(name.as_ref(), Source::Query(interval, Query::weighted(load)))
    }

    /// Changes the spec of each child, such as its mode, placement or grace period. See [`Builder::configure`](super::Builder::configure).
    pub fn configure(
        mut self,
        settings: impl Fn(ChildSpec) -> ChildSpec + Send + Sync + 'static,
    ) -> Self {
        self.settings.configure.push(Arc::new(settings));
        self
    }

    /// Lets at most `limit` children start at once on each member. A start lasts until the function calls
    /// [`ready`](crate::ChildContext::ready). See [`Builder::max_starts`](super::Builder::max_starts).
    pub const fn max_starts(mut self, limit: u32) -> Self {
        self.settings.max_starts = Some(limit);
        self
    }

    /// Gives each run its own thread and tokio runtime. See [`Builder::isolate`](super::Builder::isolate).
    pub const fn isolate(mut self) -> Self {
        self.settings.is_isolated = true;
        self
    }

    /// Lets what the job spawns through tokio outlive it. See [`Builder::share_runtime`](super::Builder::share_runtime).
    pub const fn share_runtime(mut self) -> Self {
        self.settings.shares_runtime = true;
        self
    }
}

impl<T> fmt::Debug for Job<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Marks a job as scheduled, so that its due times follow the paused clock of a test.
pub const fn with_schedule<T>(mut job: Job<T>) -> Job<T> {
    job.settings.has_schedule = true;
    job
}

/// Returns the spec of a child without arguments, whose id is its kind.
pub(super) fn sole_child(name: &str) -> Result<ChildSpec, StartError> {
    let kind = Kind::new(name)?;
    Ok(ChildSpec::of_kind(name.parse()?, kind, Args::from_value(&Value::Null)))
}

/// Returns the spec of the child `<kind>/<element>`.
fn worker_spec(kind: &str, element: &(impl Display + Serialize)) -> Result<ChildSpec, StartError> {
    let kind = Kind::new(kind)?;
    let id = format!("{kind}/{element}");
    let id = id.parse::<ChildId>().map_err(|source| StartError::TaskId { id, source })?;

    match Args::new(element) {
        Ok(args) => Ok(ChildSpec::of_kind(id, kind, args)),
        Err(error) => Err(StartError::Child { id, source: error.into() }),
    }
}
