//! Typed references to children, and the untyped calls of the HTTP API.

use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};

use pogo_core::{
    id::{ChildId, IdError},
    node::{Consistency, EntityMode, StartChildError},
    spec::{ChildSpec, Exclusivity},
};
use serde_json::value::RawValue;

use super::{
    calls::{Calling, DEFAULT_TIMEOUT},
    supervisor::Supervisor,
};
use crate::{
    calls::{
        directory::Target,
        error::CallError,
        request::{Cast, Untyped},
        router::Router,
    },
    child::definition::Callable,
    messages::response::Replied,
};

/// A typed reference to a child on any member. It is cheap to create and to clone.
///
/// A reference stays valid while its child moves, restarts or is idle. It does not keep the
/// supervisor alive, so a child can hold references to other children.
///
/// # Examples
/// ```
/// # use pogo_runtime::{Callable, MemoryOnly, Supervisor};
/// # async fn visit<Counter: Callable<Args = (), Request = u64, Reply = u64>>(
/// #     supervisor: &Supervisor<MemoryOnly>) -> Result<(), Box<dyn std::error::Error>> {
/// let visits = supervisor.on_demand::<Counter>("visits", &())?;
/// let sum = visits.call(&1).await?; // Starts the child if necessary.
/// # Ok(())
/// # }
/// ```
#[doc(alias("ActorRef", "EntityRef", "grain"))]
pub struct ChildRef<C> {
    router: Arc<Router>,
    id: ChildId,
    spec: Option<Arc<ChildSpec>>,
    entity: Option<EntityMode>,
    pub(crate) is_sharded: bool,
    /// `C::KIND`, unless the reference has been [converted](with_protocol).
    kind: &'static str,
    protocol: PhantomData<fn() -> C>,
}

/// # Call children
impl<B> Supervisor<B> {
    /// Returns a reference to a child on any member, with which to [call](ChildRef::call) it. The calls fail with
    /// [`CallError::NotFound`] if the child does not exist.
    ///
    /// # Examples
    /// ```
    /// # use pogo_core::id::ChildId;
    /// # use pogo_runtime::{CallError, Callable, MemoryOnly, Supervisor};
    /// # async fn ask<Counter: Callable<Request = u64, Reply = u64>>(
    /// #     supervisor: &Supervisor<MemoryOnly>, id: ChildId) -> Result<(), CallError> {
    /// let counter = supervisor.child_ref::<Counter>(id);
    /// let sum: u64 = counter.call(&1).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias("call", "cast"))]
    pub fn child_ref<C: Callable>(&self, id: ChildId) -> ChildRef<C> {
        ChildRef {
            router: Arc::clone(&self.inner.router),
            id,
            spec: None,
            entity: None,
            is_sharded: false,
            kind: C::KIND,
            protocol: PhantomData,
        }
    }

    /// Returns a [reference](Self::child_ref) to the child `<kind>/<name>`, such as the worker of one row. Its calls do not create
    /// the child.
    ///
    /// # Errors
    /// Returns [`IdError`] if the name is too long or has a control character.
    pub fn named<C: Callable>(&self, name: impl fmt::Display) -> Result<ChildRef<C>, IdError> {
        Ok(self.child_ref(ChildId::new(format!("{}/{name}", C::KIND))?))
    }

    /// Returns a reference to the child `<kind>/<name>` whose calls create the child if it does not exist.
    ///
    /// That includes a child that was terminated or has finished. An existing child keeps its own
    /// arguments. This method starts nothing and does not contact the backend. The name may be empty or contain
    /// `/`. The whole id is limited to 256 bytes, without control characters.
    ///
    /// If such a child fails before it is ready, the error is logged and the child becomes idle a second later. Only a
    /// call starts it again. A call that times out meanwhile returns [`CallError::Failing`] with the error.
    ///
    /// To call the child without creating it, pass the reference's [id](ChildRef::id) to [`child_ref`](Self::child_ref).
    /// A child deletes itself with [`finished`](crate::ChildContext::finished).
    ///
    /// # Errors
    /// Returns an error if the name or the arguments are invalid.
    pub fn on_demand<C: Callable>(
        &self,
        name: impl fmt::Display,
        args: &C::Args,
    ) -> Result<ChildRef<C>, StartChildError> {
        self.on_demand_with(ChildSpec::new::<C>(name, args)?)
    }

    /// Like [`on_demand`](Self::on_demand), but takes a whole spec, for example to set labels, placement rules or
    /// exclusivity.
    ///
    /// # Errors
    /// Returns an error if the spec is invalid or is not of the kind `C`.
    pub fn on_demand_with<C: Callable>(
        &self,
        spec: ChildSpec,
    ) -> Result<ChildRef<C>, StartChildError> {
        if spec.kind.as_str() != C::KIND {
            let reason = format!("this reference needs a spec of kind {:?}", C::KIND);
            return Err(StartChildError::Args { kind: spec.kind, reason });
        }

        self.check(&spec)?;
        let existing = self.child_ref(spec.id.clone());
        Ok(ChildRef { spec: Some(Arc::new(spec)), ..existing })
    }

    /// Like [`ChildRef::call`], but with raw JSON, for callers that do not have the child's Rust types.
    ///
    /// # Errors
    /// Returns [`CallError`] if there is no reply. [`CallError::may_have_run`] tells whether the
    /// child may have executed the request.
    ///
    /// # Cancel safety
    /// Dropping the future withdraws the request if the child has not read it yet.
    pub async fn call_json(
        &self,
        id: &ChildId,
        request: &RawValue,
        within: Duration,
    ) -> Result<Replied<Box<RawValue>>, CallError> {
        self.inner.router.send(id.into(), &Untyped(request), within).await
    }
}

impl<C: Callable> ChildRef<C> {
    /// Returns the child's id.
    pub const fn id(&self) -> &ChildId {
        &self.id
    }

    /// Sends a request to the child and waits for its reply.
    ///
    /// The timeout is 5 s, and includes the time to create or wake the child; change it with
    /// [`within`](Calling::within). If the child is moving, restarting or about to start, the call waits for it.
    /// Delivery is at most once: a request that the child may have read is never sent again. A call wakes an idle child.
    ///
    /// A request to a local child is cloned, not serialised. A request to another member is sent as
    /// JSON, and is encrypted if the backend has a key.
    ///
    /// # Errors
    /// Returns [`CallError`] if there is no reply. [`CallError::may_have_run`] tells whether the
    /// child may have executed the request.
    ///
    /// # Cancel safety
    /// Dropping the future withdraws the request if the child has not read it yet. The child may still start.
    pub fn call<'a>(&'a self, request: &'a C::Request) -> Calling<'a, C> {
        Calling::new(&self.router, self.target(), self.kind, request)
    }

    /// Sends a request to the child without waiting for a reply.
    ///
    /// Resolves once the request is in the mailbox of the child's current run. If that run ends
    /// before reading it, the request is dropped, and the child's member logs and counts that. A child
    /// finishes its mailbox with [`next_request`](crate::ChildContext::next_request) before a planned stop.
    ///
    /// # Errors
    /// Returns [`CallError`] if delivery is not confirmed. [`CallError::may_have_run`] tells
    /// whether the child may still read the request.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw a request that was already delivered.
    pub async fn cast(&self, request: &C::Request) -> Result<(), CallError> {
        self.router
            .send(self.target(), &Cast::<C>(request), DEFAULT_TIMEOUT)
            .await
            .map(|queued| queued.reply)
    }

    const fn target(&self) -> Target<'_> {
        Target {
            id: &self.id,
            spec: self.spec.as_ref(),
            entity: self.entity,
            is_sharded: self.is_sharded,
            lost_on: None,
        }
    }
}

impl<C> Clone for ChildRef<C> {
    fn clone(&self) -> Self {
        Self {
            router: Arc::clone(&self.router),
            id: self.id.clone(),
            spec: self.spec.clone(),
            entity: self.entity,
            is_sharded: self.is_sharded,
            kind: self.kind,
            protocol: PhantomData,
        }
    }
}

impl<C> fmt::Debug for ChildRef<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ChildRef").field(&self.id).finish()
    }
}

/// Marks the child as an entity whose code names the mode `exclusivity`. Unless it accepts forks, it is created in the
/// cluster's quorum mode, and only a store or a quorum can confirm its absence.
#[must_use]
pub fn of_entity<C>(
    child: ChildRef<C>,
    consistency: Consistency,
    exclusivity: Option<Exclusivity>,
) -> ChildRef<C> {
    let is_gated = consistency != Consistency::Available;
    ChildRef { entity: is_gated.then_some(EntityMode { consistency, exclusivity }), ..child }
}

/// Returns a reference whose calls have the types of `P`, and still need a child of the kind `C`. All entities thus share
/// the router's code.
pub fn with_protocol<C: Callable, P: Callable>(child: ChildRef<C>) -> ChildRef<P> {
    let ChildRef { router, id, spec, entity, is_sharded, kind, .. } = child;
    ChildRef { router, id, spec, entity, is_sharded, kind, protocol: PhantomData }
}

/// Returns a reference whose calls have the types of `C`, and need a child of `kind`.
pub fn reference_to<C: Callable>(
    member: &Supervisor<()>,
    id: ChildId,
    kind: &'static str,
) -> ChildRef<C> {
    ChildRef { kind, ..member.child_ref(id) }
}

/// Sends a relay's request to the entity `spec`, in either home.
///
/// # Errors
/// Returns [`CallError`] if there is no reply.
pub async fn call_receiver(
    member: &Supervisor<()>,
    spec: &Arc<ChildSpec>,
    consistency: Consistency,
    is_sharded: bool,
    request: &RawValue,
    within: Duration,
) -> Result<Box<RawValue>, CallError> {
    let entity = Some(EntityMode { consistency, exclusivity: spec.exclusivity });
    let target = Target { id: &spec.id, spec: Some(spec), entity, is_sharded, lost_on: None };
    Ok(member.inner.router.send(target, &Untyped(request), within).await?.reply)
}
