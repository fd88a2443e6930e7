//! The messages and effects that an entity has stored, and whose delivery is not complete.

use std::{
    borrow::Cow,
    collections::{BTreeMap, btree_map::Entry},
    fmt,
    ops::Not,
    sync::Arc,
};

use pogo_core::{
    entity_format::{PARKED_MESSAGE, PARKED_RESULT},
    id::ChildId,
    spec::ChildSpec,
};
use serde::{Deserialize, Serialize};

use crate::{
    Cause,
    arguments::{Parameters, join},
    error::Failure,
    json::Raw,
    protocol::channel::{Channel, UniqueId},
    space,
    stored::even_if_null,
    time::Time,
    trace::StoredTrace,
};

/// Upper bounds on the stored size of the fixed parts.
const ROUTE_BYTES: usize = 136;
const ITEM_BYTES: usize = 56;
const SINCE_BYTES: usize = 24;
const GROUP_BYTES: usize = 20;
pub(crate) const MARK_BYTES: usize = 20;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Target {
    /// `settings` is the JSON of [`ReceiverSettings`].
    Entity {
        id: ChildId,
        settings: Raw,
    },
    Effect(Cow<'static, str>),
}

/// How a message creates its receiver if that does not exist. The sender's member may not know the receiver's kind.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReceiverSettings {
    pub(crate) spec: Arc<ChildSpec>,
    /// Whether the kind accepts forks. Otherwise the deployment decides.
    pub(crate) is_available: bool,
    /// Whether the message waits for the shards of the kind, instead of creating a child.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) is_sharded: bool,
}

/// A message or an effect. If it is parked, its result or a [`ParkedMessage`] replaces its `args`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Item {
    pub(crate) name: Cow<'static, str>,
    pub(crate) args: Raw,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) then: Option<ResultHandler>,
    /// When a handler started this effect. A stored checkpoint may lack this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) since: Option<Time>,
    /// The same number for the effects of one function that one write has started, if there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<u32>,
    /// Whether an operator has cancelled this message.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) is_cancelled: bool,
    /// The span that has added this item.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) trace: Option<StoredTrace>,
}

/// A message that has failed, and that has no result handler. It waits for an operator.
#[derive(Serialize, Deserialize)]
pub(crate) struct ParkedMessage {
    pub(crate) to: Target,
    pub(crate) args: Raw,
    /// The start of the JSON of its [`DeliveryError`](crate::DeliveryError).
    pub(crate) error: String,
}

/// The sender's handler for the result of an item.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ResultHandler {
    pub(crate) name: Cow<'static, str>,
    /// `None` if the handler takes only the result.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "even_if_null")]
    pub(crate) context: Option<Raw>,
}

impl ResultHandler {
    fn bytes(&self) -> usize {
        self.name.len() + self.context.as_ref().map_or(0, |json| json.get().len())
    }

    /// Returns the arguments for a handler with these `parameters`.
    pub(crate) fn arguments(
        &self,
        result: &Raw,
        parameters: Parameters,
    ) -> serde_json::Result<Raw> {
        let values: Vec<_> = self.context.iter().chain([result]).cloned().collect();
        // A handler with a single parameter takes the context and the result as a pair.
        let required = if parameters.total == 1 { values.len() } else { parameters.required };
        join(values, required)
    }
}

/// A channel and its target. Each effect has a channel of its own, whose id is the effect's.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Route {
    pub(crate) to: Target,
    pub(crate) channel: Channel<Item>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Outbox(Vec<Route>);

impl Outbox {
    pub(crate) const fn new() -> Self {
        Self(Vec::new())
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn routes(&self) -> &[Route] {
        &self.0
    }

    /// Returns the routes that may have an attempt.
    ///
    /// An effect must be among the `concurrency` oldest. Unless its function is `unordered`, it must also come from the same
    /// write as the oldest effect of that function.
    pub(crate) fn active_routes<'a>(
        &'a self,
        concurrency: usize,
        unordered: &'a [&str],
    ) -> impl Iterator<Item = &'a Route> {
        let mut effects = 0;
        let mut oldest_groups = BTreeMap::new();

        // The routes are in the order of their creation.
        self.0.iter().filter(move |route| {
            let Some(effect) = route.effect() else { return true };
            effects += 1;

            let is_next = match oldest_groups.entry(&*effect.name) {
                Entry::Vacant(entry) => {
                    entry.insert(effect.group);
                    true
                }
                Entry::Occupied(oldest) => effect.group.is_some() && effect.group == *oldest.get(),
            };

            effects <= concurrency && (is_next || unordered.contains(&&*effect.name))
        })
    }

    /// Marks the effects among the new `items` of one write, so that those of one function do not wait for each other.
    pub(crate) fn group_effects(&self, items: &mut [(Target, Item)]) {
        let mut by_function = BTreeMap::<_, Vec<_>>::new();
        for (_, effect) in items.iter_mut().filter(|(to, _)| to.is_effect()) {
            by_function.entry(effect.name.clone()).or_default().push(effect);
        }

        for effects in by_function.into_values().filter(|effects| effects.len() > 1) {
            let latest = self.0.iter().rev().find_map(|route| route.effect()?.group);
            for effect in effects {
                effect.group = Some(latest.map_or(0, |group| group.wrapping_add(1)));
            }
        }
    }

    pub(crate) fn route(&self, id: UniqueId) -> Option<&Route> {
        self.0.iter().find(|route| route.channel.id() == id)
    }

    pub(crate) fn push(&mut self, to: Target, item: Item, new_id: impl FnOnce() -> UniqueId) {
        // The messages to one receiver share a channel, which keeps them in order. Each effect has its own.
        let is_shared = |route: &Route| !to.is_effect() && route.to.key() == to.key();
        if let Some(route) = self.0.iter_mut().find(|route| is_shared(route)) {
            return route.channel.push(item);
        }

        let mut channel = Channel::new(new_id());
        channel.push(item);
        self.0.push(Route { to, channel });
    }

    /// Removes the oldest item of a channel. An effect needs no confirmation, so its channel ends with it.
    pub(crate) fn settle(&mut self, id: UniqueId) {
        match self.0.iter_mut().find(|route| route.channel.id() == id) {
            Some(route) if !route.to.is_effect() => route.channel.settle(),
            _ => self.remove(id),
        }
    }

    pub(crate) fn remove(&mut self, id: UniqueId) {
        self.0.retain(|route| route.channel.id() != id);
    }

    /// Marks a message. Only its receiver decides whether the cancellation is in time.
    pub(crate) fn cancel(&mut self, id: UniqueId, position: u64) {
        let route = self.0.iter_mut().find(|route| route.channel.id() == id);
        if let Some(item) = route.and_then(|route| route.channel.item_mut(position)) {
            item.is_cancelled = true;
        }
    }

    /// Iterates over the effects that are next in their channel.
    pub(crate) fn effects_mut(&mut self) -> impl Iterator<Item = &mut Item> {
        let routes = self.0.iter_mut().filter(|route| route.to.runs_effect());
        routes.filter_map(|route| route.channel.item_mut(0))
    }

    /// Returns an upper bound on the stored size, without the traces.
    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(Route::bytes).sum()
    }

    /// Returns the stored size of the traces.
    pub(crate) fn trace_bytes(&self) -> usize {
        let items = self.0.iter().flat_map(|route| route.channel.items());
        items.filter_map(|item| item.trace.as_ref()).map(StoredTrace::bytes).sum()
    }

    /// Checks that a parked item can replace an item of `removed` bytes. Returns a bound on the growth of the outbox.
    pub(crate) fn check_parking(&self, parked: &Item, removed: usize) -> Option<usize> {
        let added = (Target::PARKED_MESSAGE.route_bytes() + parked.bytes()).saturating_sub(removed);
        (self.bytes() + added <= space::OUTBOX_BYTES + space::OUTBOX_RESERVE_BYTES).then_some(added)
    }

    /// Checks that the items of one turn exceed no limit by more than `reserve`. Returns a bound on their stored size.
    pub(crate) fn check_room(
        &self,
        items: &[(Target, Item)],
        reserve: usize,
    ) -> Result<usize, Failure> {
        if items.is_empty() {
            return Ok(0);
        }

        // An addition that exceeds the limit by itself fails permanently, because no delivery can make room for it.
        let check = |what: fmt::Arguments<'_>, stored: usize, added: usize, limit: usize| {
            let limit = limit.saturating_add(reserve);
            if added > limit {
                Err(Failure::too_large(&format!("the addition to {what}"), added, limit))
            } else if stored + added > limit {
                Err(Failure::temporary(
                    Cause::OutboxFull,
                    format!("{what} is full: retry once its items have been delivered"),
                ))
            } else {
                Ok(added)
            }
        };

        let mut additions = BTreeMap::new();
        for (to, item) in items {
            let (_, added) = additions.entry(to.key()).or_insert((to, 0));
            let may_open_channel = *added == 0 || to.is_effect();
            *added += item.bytes() + if may_open_channel { to.route_bytes() } else { 0 };
        }

        let mut total = 0;
        for (key, (to, added)) in additions {
            let routes = self.0.iter().filter(|route| route.to.key() == key);
            let stored = routes.map(Route::bytes).sum();
            total +=
                check(format_args!("the outbox for {to}"), stored, added, space::TARGET_BYTES)?;
        }

        check(format_args!("the outbox"), self.bytes(), total, space::OUTBOX_BYTES)
    }
}

impl Route {
    fn effect(&self) -> Option<&Item> {
        self.channel.items().front().filter(|_| self.to.runs_effect())
    }

    /// Returns the stored item and its contents, if this is the route of a parked message.
    pub(crate) fn parked_message(&self) -> Option<(&Item, ParkedMessage)> {
        let item = self.channel.items().front().filter(|_| self.to.is_parked_message())?;
        Some((item, serde_json::from_str(item.args.get()).ok()?))
    }

    pub(crate) fn cancellations(&self) -> usize {
        self.channel.items().iter().filter(|item| item.is_cancelled).count()
    }

    fn bytes(&self) -> usize {
        self.to.route_bytes() + self.channel.items().iter().map(Item::bytes).sum::<usize>()
    }
}

impl Item {
    pub(crate) const fn new(name: Cow<'static, str>, args: Raw) -> Self {
        Self { name, args, then: None, since: None, group: None, is_cancelled: false, trace: None }
    }

    /// Returns an item with the same name, result handler and trace.
    pub(crate) fn with_args(&self, args: Raw) -> Self {
        Self {
            then: self.then.clone(),
            trace: self.trace.clone(),
            ..Self::new(self.name.clone(), args)
        }
    }

    /// Returns an upper bound on the stored size, without the trace.
    pub(crate) fn bytes(&self) -> usize {
        let then = self.then.as_ref().map_or(0, ResultHandler::bytes);
        let since = self.since.map_or(0, |_| SINCE_BYTES);
        let mark = if self.is_cancelled { MARK_BYTES } else { 0 };
        let group = self.group.map_or(0, |_| GROUP_BYTES);
        ITEM_BYTES + self.name.len() + self.args.get().len() + then + since + group + mark
    }
}

impl Target {
    /// The target of a result whose handler has failed. Only that handler is retried.
    pub(crate) const PARKED: Self = Self::Effect(Cow::Borrowed(PARKED_RESULT));
    pub(crate) const PARKED_MESSAGE: Self = Self::Effect(Cow::Borrowed(PARKED_MESSAGE));

    pub(crate) fn is_parked(&self) -> bool {
        matches!(self, Self::Effect(name) if name == PARKED_RESULT)
    }

    pub(crate) fn is_parked_message(&self) -> bool {
        matches!(self, Self::Effect(name) if name == PARKED_MESSAGE)
    }

    pub(crate) fn runs_effect(&self) -> bool {
        self.is_effect() && !self.is_parked() && !self.is_parked_message()
    }

    pub(crate) const fn is_effect(&self) -> bool {
        matches!(self, Self::Effect(_))
    }

    /// Identifies the target, even if a new release gives it other settings.
    fn key(&self) -> (bool, &str) {
        match self {
            Self::Entity { id, .. } => (false, id.as_str()),
            Self::Effect(name) => (true, name),
        }
    }

    pub(crate) const fn receiver(&self) -> Option<&ChildId> {
        if let Self::Entity { id, .. } = self { Some(id) } else { None }
    }

    pub(crate) fn route_bytes(&self) -> usize {
        match self {
            // Escapes can double the size of an id.
            Self::Entity { id, settings } => {
                ROUTE_BYTES + 2 * id.as_str().len() + settings.get().len()
            }
            Self::Effect(name) => ROUTE_BYTES + name.len(),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Entity { id, .. } => write!(f, "{id:?}"),
            Self::Effect(_) if self.is_parked() => f.write_str("a parked result"),
            Self::Effect(_) if self.is_parked_message() => f.write_str("an operator"),
            Self::Effect(name) => write!(f, "the effect {name:?}"),
        }
    }
}
