//! The costs of polled workers, and the limits on concurrent starts.

use std::{collections::BTreeMap, mem, num::NonZeroU32};

use pogo_backend::Backends;
use pogo_core::{id::Kind, placement::cost_in};

use super::Builder;
use crate::{
    error::StartError,
    operations::{polled_list::Poller, row_cost::RowCost},
};

/// The load bound of a member that declares costs, and sets none.
const DEFAULT_MAX_LOAD: f64 = 1.1;

/// # Weigh workers and pace their starts
impl<B: Backends> Builder<B> {
    /// Gives each child of a polled list the [cost](pogo_core::spec::ChildSpec::cost) that `cost` computes from its element.
    ///
    /// `kind` is the name passed to [`tasks_from`](Self::tasks_from) or [`declare_from`](Self::declare_from), and `T` is the type of
    /// that list's elements. Otherwise [`start`](Self::start) fails.
    ///
    /// A child keeps its cost until the new one differs by more than 25 %. A new cost restarts nothing. But each change of an
    /// element's JSON does, so skip the fields that only `cost` reads. [`Job::for_weighted_rows`](crate::Job::for_weighted_rows) needs no such care.
    ///
    /// # Examples
    /// ```
    /// # use std::{fmt, io, time::Duration};
    /// # use pogo_runtime::{Builder, ChildContext, MemoryOnly};
    /// # use serde::{Deserialize, Serialize};
    /// #[derive(Serialize, Deserialize)]
    /// struct Tenant {
    ///     name: String,
    ///     #[serde(skip)]
    ///     size: u16,
    /// }
    /// # impl fmt::Display for Tenant {
    /// #     fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { f.write_str(&self.name) }
    /// # }
    /// # async fn load_tenants() -> io::Result<Vec<Tenant>> { Ok(Vec::new()) }
    /// # async fn consume(tenant: Tenant, cx: ChildContext) -> io::Result<()> { Ok(()) }
    /// # fn example(builder: Builder<MemoryOnly>) -> Builder<MemoryOnly> {
    ///
    /// builder
    ///     .tasks_from("tenant", Duration::from_secs(5), load_tenants, consume)
    ///     .cost_of("tenant", |tenant: &Tenant| tenant.size)
    /// # }
    /// ```
    pub fn cost_of<T: 'static>(
        mut self,
        kind: &str,
        cost: impl Fn(&T) -> u16 + Send + Sync + 'static,
    ) -> Self {
        self.row_costs.insert(kind.to_owned(), RowCost::new(cost));
        self
    }

    /// Lets at most `limit` children of `kind` start at once on this member, for example to protect their database after a failover.
    ///
    /// A start lasts until the child calls [`ready`](crate::ChildContext::ready). **A function of this kind must make that
    /// call,** because it no longer becomes ready by itself. The [`start_timeout`](Self::start_timeout) begins at the child's turn.
    ///
    /// * A child that must move here keeps running on its member until its turn. A drain therefore takes longer, and may need a later
    ///   [deadline](crate::Supervisor::drain).
    /// * Children whose previous start has failed come last, and hold at most half of the places, or one.
    ///
    /// `kind` is the name of a job or a [`Child::KIND`](crate::Child::KIND). [`start`](Self::start) fails if this builder does
    /// not register it, if it is a kind of entity, or if `limit` is 0.
    ///
    /// # Examples
    /// ```
    /// # use pogo_runtime::{Builder, ChildContext, Exit, MemoryOnly};
    /// # async fn connect(feed: &str) -> Exit { Ok(()) }
    /// async fn consume(feed: String, cx: ChildContext) -> Exit {
    ///     connect(&feed).await?;
    ///     cx.ready(); // The next worker can start.
    ///     cx.stopping().await;
    ///     Ok(())
    /// }
    /// # fn example(builder: Builder<MemoryOnly>) -> Builder<MemoryOnly> {
    ///
    /// builder.tasks("feed", ["orders", "refunds"], consume).max_starts("feed", 1)
    /// # }
    /// ```
    pub fn max_starts(mut self, kind: &str, limit: u32) -> Self {
        self.start_limits.insert(kind.to_owned(), limit);
        self
    }

    /// Passes the arguments of `cost_of` to the pollers, and sets the load bound that costs need.
    pub(super) fn apply_row_costs(&mut self) -> Result<(), StartError> {
        for (kind, cost) in mem::take(&mut self.row_costs) {
            let poller = self.pollers.iter_mut().find(|poller| poller.kind.as_str() == kind);
            let outcome = match poller {
                Some(poller) => poller.query.set_cost(cost),
                None => Err("no call of `tasks_from` or `declare_from` names it; for other children, pass `ChildSpec::cost` to `configure`".to_owned()),
            };
            outcome.map_err(|reason| StartError::KindSetting {
                method: "cost_of",
                kind,
                reason,
            })?;
        }

        let mut specs = self.sets.values().flatten().chain(&self.children);
        let has_costs = self.pollers.iter().any(Poller::has_costs)
            || specs.any(|spec| cost_in(&spec.labels) > 1);
        if has_costs && !self.is_client {
            self.max_load.get_or_insert(DEFAULT_MAX_LOAD);
        }
        Ok(())
    }

    /// Validates the arguments of `max_starts`, and makes the functions of those kinds report their own readiness.
    pub(super) fn apply_start_limits(&mut self) -> Result<(), StartError> {
        let mut limits = BTreeMap::new();

        for (kind, limit) in mem::take(&mut self.start_limits) {
            let invalid = |reason: &str| StartError::KindSetting {
                method: "max_starts",
                kind: kind.clone(),
                reason: reason.to_owned(),
            };
            let limit =
                NonZeroU32::new(limit).ok_or_else(|| invalid("the limit must not be zero"))?;
            let Some((_, code)) = self.kinds.iter_mut().find(|(name, _)| *name == kind) else {
                return Err(invalid(
                    "this builder does not register it; use the name of a job, or the `KIND` of a child",
                ));
            };
            if code.entity_settings().is_some() {
                return Err(invalid("it is a kind of entity, whose callers would have to wait"));
            }

            if let Some(explicit) = code.without_automatic_readiness() {
                *code = explicit;
            }
            limits.insert(Kind::new(kind)?, limit);
        }

        self.config.max_starts = limits;
        Ok(())
    }
}
