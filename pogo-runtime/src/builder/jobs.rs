//! The common jobs. Each registers a kind and declares its children.

use std::{fmt::Display, mem, sync::Arc, time::Duration};

use pogo_backend::Backends;
use pogo_core::{id::Kind, spec::ChildSpec};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    Builder,
    job::{Job, JobSettings, Source, sole_child},
};
use crate::{
    child::{
        context::ChildContext,
        definition::{ChildError, Exit},
        function::{IntoExit, cancel_at_stop},
    },
    error::StartError,
    operations::{
        polled_list::{Poller, poller_name},
        query::Query,
    },
};

/// # Run a common job
impl<B: Backends> Builder<B> {
    /// Runs `function` on one member at a time, and restarts it if it fails or returns. Every member makes the same call.
    ///
    /// `name` is the id of the child, its kind and its [declared set](Self::declare). Its mode is [`Singleton`](pogo_core::spec::Exclusivity::Singleton), so
    /// [`start`](Self::start) fails if the backend cannot prevent a second instance. Other children keep their mode.
    ///
    /// A stop request cancels the function at its next await point. The function instead gets its grace period if it has a state type,
    /// or once it has awaited [`stopping`](ChildContext::stopping), [`busy`](ChildContext::busy) or
    /// [`next_request`](ChildContext::next_request).
    ///
    /// What the function spawns through tokio ends with it, as [`share_runtime`](Self::share_runtime) describes. If it shares an
    /// HTTP client or a lazy connection with other code, call that in [`ChildContext::shared`].
    ///
    /// If a release removes this call, the child stays pending until you [retire](crate::Supervisor::retire_kind) its kind.
    ///
    /// # Examples
    /// ```
    /// # use pogo_runtime::{Builder, ChildContext, MemoryOnly};
    /// # #[derive(Clone)] struct Pool;
    /// # async fn relay(pool: Pool) -> std::io::Result<()> { Ok(()) }
    /// # fn example(builder: Builder<MemoryOnly>, pool: Pool) -> Builder<MemoryOnly> {
    /// builder.singleton("relay", move |_: ChildContext| relay(pool.clone()))
    /// # }
    /// ```
    #[doc(alias("leader", "election"))]
    pub fn singleton<S, F, Fut>(self, name: &str, function: F) -> Self
    where
        F: Fn(ChildContext<S>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoExit> + Send + 'static,
        S: 'static,
    {
        self.job_with_state(Job::singleton(name), move |(), cx| function(cx))
    }

    /// Runs `function` for each element that `load` returns, such as the rows of a query. Every member makes the same call.
    ///
    /// The call registers `function`, which stops like that of a [`singleton`](Self::singleton). It then calls
    /// [`declare_from`](Self::declare_from), which has the rules for the list.
    ///
    /// Each worker is a singleton, unless [`configure`](Self::configure) or [`exclusivity`](Self::exclusivity) names a mode. If rows
    /// change, their workers take turns to restart. [`job`](Self::job) also takes the workers' settings.
    ///
    /// If the function is a closure that uses `?`, the compiler cannot infer its error type. Pass such a closure to `job`.
    ///
    /// # Examples
    /// ```
    /// # use std::{io, time::Duration};
    /// # use pogo_runtime::{Builder, ChildContext, MemoryOnly};
    /// # async fn load_feeds() -> io::Result<Vec<String>> { Ok(Vec::new()) }
    /// # async fn consume(feed: String, cx: ChildContext) -> io::Result<()> { Ok(()) }
    /// # fn example(builder: Builder<MemoryOnly>) -> Builder<MemoryOnly> {
    /// builder.tasks_from("feed", Duration::from_secs(5), load_feeds, consume)
    /// # }
    /// ```
    pub fn tasks_from<T, E, S, Rows, Fut>(
        self,
        kind: &str,
        interval: Duration,
        load: impl Fn() -> Rows + Send + Sync + 'static,
        function: impl Fn(T, ChildContext<S>) -> Fut + Send + Sync + 'static,
    ) -> Self
    where
        Rows: Future<Output = Result<Vec<T>, E>> + Send + 'static,
        Fut: Future<Output: IntoExit> + Send + 'static,
        T: Display + Serialize + DeserializeOwned + Send + 'static,
        E: Into<ChildError>,
        S: 'static,
    {
        self.job_with_state(Job::for_rows(kind, interval, load), function)
    }

    /// Runs `function` for each child that `job` declares. Every member makes the same call.
    ///
    /// [`singleton`](Self::singleton) and [`tasks_from`](Self::tasks_from) are short forms of this method, and describe how the
    /// function stops. Here it must return [`Exit`], so a closure needs no type annotations. [`Job`] has an example.
    pub fn job<T, Fut>(
        self,
        job: Job<T>,
        function: impl Fn(T, ChildContext) -> Fut + Send + Sync + 'static,
    ) -> Self
    where
        Fut: Future<Output = Exit> + Send + 'static,
        T: DeserializeOwned + Send + 'static,
    {
        self.job_with_state(job, function)
    }

    /// Like [`job`](Self::job), for a function that [stores state](ChildContext::checkpoint) of the type `S`, or has another return type.
    pub fn job_with_state<T, S, Fut>(
        self,
        job: Job<T>,
        function: impl Fn(T, ChildContext<S>) -> Fut + Send + Sync + 'static,
    ) -> Self
    where
        Fut: Future<Output: IntoExit> + Send + 'static,
        T: DeserializeOwned + Send + 'static,
        S: 'static,
    {
        self.add_job(job, move |row, cx: ChildContext<S>| {
            cancel_at_stop(cx.clone(), function(row, cx))
        })
    }

    /// Keeps one child of `kind` for each element that `load` returns. Use it with [`kind`](Self::kind), for children
    /// that you write by hand.
    ///
    /// An element is the argument of the child `<kind>/<key>` in the set `kind`. Its *key* is the text that it displays, which
    /// must not change with its other fields. Elements are stored as JSON that operators can read, so leave out secrets.
    /// Also leave out offsets, timestamps and unordered sets, because each change of that JSON restarts the child.
    ///
    /// The *poller* is the child `<kind>.list`. It calls `load`, applies the list, and waits for `interval`.
    ///
    /// | Event | Result |
    /// |---|---|
    /// | An element changes | Its child restarts with its state |
    /// | An element disappears | Its child stops. The state stays for the [`retention`](Self::retention) |
    /// | All elements disappear | No state expires until an element returns. The poller logs a warning, and `pogo status` has a notice |
    /// | Nothing changes | The backend gets no request |
    /// | `load` fails, or takes longer than both 30 s and `interval` | No child changes. The poller is unhealthy, and retries after 1 s, 2 s and so on, up to `interval` |
    /// | An element is invalid, or different elements have one key | That child stays as it is, and the others follow the list. The poller is unhealthy |
    /// | A live member declares a fixed list for the set, as during a deploy | The fixed list applies, and the poller changes nothing |
    /// | An operator stops or replaces a child | The next poll undoes that. Pause the child or the poller instead |
    /// | A frozen or partitioned poller returns | Its outdated list can apply until the next poll |
    pub fn declare_from<T, E, Rows>(
        self,
        kind: &str,
        interval: Duration,
        load: impl Fn() -> Rows + Send + Sync + 'static,
    ) -> Self
    where
        Rows: Future<Output = Result<Vec<T>, E>> + Send + 'static,
        T: Display + Serialize,
        E: Into<ChildError>,
    {
        self.poll(kind, interval, Query::of(load))
    }

    fn poll(mut self, kind: &str, interval: Duration, query: Query) -> Self {
        if interval.is_zero() {
            let setting = "the interval of `tasks_from` or `declare_from`";
            return self.with_error(StartError::Setting { setting, reason: "must not be zero" });
        }

        match Kind::new(kind) {
            Ok(kind) => self.pollers.push(Poller::new(kind, interval, query)),
            Err(error) => return self.with_error(error.into()),
        }
        self
    }

    /// Changes the settings of the children of `kind` that this builder declares, such as their mode, placement or grace period.
    ///
    /// It applies to [`singleton`](Self::singleton), [`tasks`](Self::tasks), [`tasks_from`](Self::tasks_from), `cron` and both forms of
    /// [`declare`](Self::declare), before or after that call. [`start`](Self::start) fails if none of them names `kind`.
    ///
    /// `settings` must return the same spec on every member, and must not change the id or kind. `start` fails if the result is invalid, or
    /// needs a mode that the backend lacks.
    ///
    /// For a polled list, the settings of the poller's member apply. `start` checks them with the placeholder `<kind>/0`, whose
    /// arguments are `null`. If `settings` decodes the arguments, let it return the spec unchanged when that fails.
    ///
    /// # Examples
    /// ```
    /// # use pogo_runtime::{Builder, MemoryOnly};
    /// # use pogo_core::spec::Exclusivity;
    /// # fn example(builder: Builder<MemoryOnly>) -> Builder<MemoryOnly> {
    /// builder.configure("feed", |spec| spec.exclusivity(Exclusivity::Available).spread("feeds"))
    /// # }
    /// ```
    pub fn configure(
        mut self,
        kind: &str,
        settings: impl Fn(ChildSpec) -> ChildSpec + Send + Sync + 'static,
    ) -> Self {
        self.settings.push((kind.to_owned(), Arc::new(settings)));
        self
    }

    /// Registers the function of a job, whose spawned work ends with it, and declares its children.
    pub(super) fn add_job<T, S, F, Fut>(mut self, job: Job<T>, function: F) -> Self
    where
        F: Fn(T, ChildContext<S>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Exit> + Send + 'static,
        T: DeserializeOwned + Send + 'static,
        S: 'static,
    {
        let Job { name, source, settings, .. } = job;
        let JobSettings { configure, max_starts, is_isolated, shares_runtime, has_schedule } =
            settings;

        self.jobs.insert(name.clone());
        self.settings.extend(configure.into_iter().map(|configure| (name.clone(), configure)));
        self.start_limits.extend(max_starts.map(|limit| (name.clone(), limit)));
        self.isolated.extend(is_isolated.then(|| name.clone()));
        self.sharing_jobs.extend(shares_runtime.then(|| name.clone()));
        self.has_schedule |= has_schedule;
        if !matches!(source, Source::Singleton(_)) {
            self.config.paced_kinds.extend(Kind::new(name.as_str()).ok());
        }

        self = self.kind_fn(name.as_str(), function);
        match source {
            Source::Singleton(Ok(spec)) => self.declare(name, [spec]),
            Source::List(Ok(specs)) => self.declare(name, specs),
            Source::Query(interval, query) => self.poll(&name, interval, query),
            Source::Singleton(Err(error)) | Source::List(Err(error)) => self.with_error(error),
        }
    }

    /// Makes `start` fail with `error`, unless an earlier call was invalid too.
    pub(super) fn with_error(mut self, error: StartError) -> Self {
        self.invalid_task.get_or_insert(error);
        self
    }

    /// Declares the pollers and applies the settings. This happens last, so that the order of the calls does not matter.
    pub(super) fn complete_jobs(mut self) -> Result<Self, StartError> {
        self.invalid_task.take().map_or(Ok(()), Err)?;

        for poller in &self.pollers {
            if self.sets.contains_key(poller.kind.as_str()) {
                return Err(StartError::TwoLists { kind: poller.kind.clone() });
            }
            let name = poller_name(poller.kind.as_str());
            let spec = sole_child(&name)?;
            self.sets.entry(name).or_default().push(spec);
        }

        for (kind, configure) in mem::take(&mut self.settings) {
            // An empty list of `tasks` has only its set.
            let mut is_declared = self.sets.get(&kind).is_some_and(Vec::is_empty);
            for spec in self.sets.values_mut().flatten().filter(|spec| spec.kind.as_str() == kind) {
                *spec = configure(spec.clone());
                is_declared = true;
            }
            for poller in self.pollers.iter_mut().filter(|poller| poller.kind.as_str() == kind) {
                poller.settings.push(Arc::clone(&configure));
                is_declared = true;
            }

            if !is_declared {
                return Err(StartError::NothingToConfigure { kind });
            }
        }

        self.apply_row_costs()?;
        self.make_workers_singletons()?;

        for poller in mem::take(&mut self.pollers).into_iter().map(Arc::new) {
            if let Some(spec) = poller.placeholder() {
                spec.validate().and_then(|()| spec.fits(self.config.exclusivity)).map_err(
                    |source| StartError::ListSettings { kind: poller.kind.clone(), source },
                )?;
                self.polled_modes.extend(spec.exclusivity);
            }

            let name = poller_name(poller.kind.as_str());
            self = self.kind_fn(name, move |(): (), cx| Arc::clone(&poller).run(cx));
        }
        Ok(self)
    }
}
