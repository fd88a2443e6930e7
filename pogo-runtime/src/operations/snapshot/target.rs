//! Checks that the target of a restore can run the saved children, and adapts entities and singletons to it.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
};

use pogo_core::{
    id::{ChildId, Kind, Scope},
    membership::{Capabilities, Guarantee, MembershipError},
    node::{
        Inspect,
        features::snapshot::{
            ClusterSnapshot, Coverage, Stored, adapted_spec, live_spec, on_demand_spec,
        },
    },
    record::Record,
    shard,
    spec::{ChildSpec, Exclusivity},
};

use super::{
    BATCH, SnapshotError, file::IndexedChild, restore::RestoreOptions, row_targets::RowTargets,
};
use crate::handle::access::{Access, unavailable};

/// The cluster into which a snapshot is restored.
pub(super) struct Target {
    pub(super) member: Access,
    pub(super) capabilities: Capabilities,
    /// The number of voters that each read and write must reach, if the restore needs a quorum.
    pub(super) quorum: Option<NonZeroU32>,
    /// The mode that the cluster gives each kind of entity, unless this member's `configure` names one.
    modes: BTreeMap<Kind, Option<Exclusivity>>,
    /// The mode of new singletons, if the cluster can run any.
    singleton_mode: Option<Exclusivity>,
}

impl Target {
    pub(super) async fn read(
        member: Access,
        children: &[IndexedChild],
    ) -> Result<Self, SnapshotError> {
        let capabilities = member.retrying(|| member.check_synced()).await?;

        let mut kinds = entity_kinds(children);
        let code = member.kinds().clone();
        let modes = member.read(move |node| {
            kinds.extend(node.entity_kinds());
            let with_mode = |kind: Kind| {
                let own = code.code(&kind).and_then(|code| code.entity_settings());
                let mode = node.mode_of_kind(&kind, own.map(|settings| settings.mode(&kind)));
                (kind, mode)
            };
            (kinds.into_iter().map(with_mode).collect(), node.singleton_mode())
        });

        let (modes, singleton_mode) = modes.await?;
        Ok(Self { member, capabilities, quorum: None, modes, singleton_mode })
    }

    /// Checks that the snapshot can be restored here, without changing anything. It also decides whether that needs a quorum.
    pub(super) async fn check(
        &mut self,
        outline: &ClusterSnapshot,
        children: &[IndexedChild],
        rows: &RowTargets,
        options: RestoreOptions,
    ) -> Result<(), SnapshotError> {
        if let Some(saved) = self.other_scope(outline).filter(|_| !options.other_scope) {
            self.check_scope(saved, children, rows).await?;
        }

        let has_quorum_children = self.check_runnable(children, options).await?;
        self.require_quorum(has_quorum_children, outline.coverage != Coverage::Selection).await
    }

    /// Returns the scope of `snapshot` if it is known to differ from this one.
    pub(super) fn other_scope<'a>(&self, snapshot: &'a ClusterSnapshot) -> Option<&'a str> {
        let own = self.member.scope()?;
        snapshot.scope().filter(|saved| *saved != own.as_str())
    }

    /// Refuses entities from the scope `saved` if no member runs any of their kinds. Their service would not find them.
    async fn check_scope(
        &self,
        saved: &str,
        children: &[IndexedChild],
        rows: &RowTargets,
    ) -> Result<(), SnapshotError> {
        let entities = children.iter().filter(|child| child.entity.is_some());
        let count = entities.clone().count() + rows.count;
        let row_prefixes = rows.homes.keys().flat_map(|kind| ChildId::new(format!("{kind}/")));
        let first = entities.map(|child| child.stateless.id.clone()).chain(row_prefixes).next();
        let Some(id) = first else { return Ok(()) };

        let mut kinds = entity_kinds(children);
        kinds.extend(rows.homes.keys().flat_map(|kind| shard::shard_kind(kind.as_str())));
        if self.member.read(move |node| kinds.iter().any(|kind| node.is_kind_offered(kind))).await?
        {
            return Ok(());
        }

        let own = self.member.scope().map_or("", Scope::as_str);
        let reason = format!(
            "the snapshot is from the scope {saved:?}, and no member of the scope {own:?} runs the kinds of its entities \
             (restore through a member of the scope {saved:?}, or use the other-scope option)"
        );
        Err(SnapshotError::CannotRun { count, id, reason })
    }

    /// Refuses children that the cluster cannot run. Returns whether any child stores its state on a quorum.
    async fn check_runnable(
        &self,
        children: &[IndexedChild],
        options: RestoreOptions,
    ) -> Result<bool, SnapshotError> {
        let mut has_quorum_children = false;
        let mut refusals = Vec::new();

        for batch in children.chunks(BATCH) {
            let mut specs = Vec::new();
            for IndexedChild { stateless: child, largest_value, .. } in batch {
                let max = self.capabilities.max_value_bytes;
                if *largest_value > max {
                    let error = MembershipError::TooLarge { len: *largest_value, max };
                    refusals.push((child.id.clone(), error.to_string()));
                } else if let Some(mut spec) = child.runnable_spec() {
                    spec.exclusivity = self.mode(&spec, &child.spec, None);
                    match self.member.handle().check(&spec) {
                        Ok(()) => specs.push(spec),
                        Err(error) => refusals.push((spec.id, error.to_string())),
                    }
                }
            }

            let check = move |node: Inspect<'_>| {
                let needs_quorum = specs.iter().any(|spec| node.stores_on_quorum(spec));
                let refused = specs.into_iter().filter_map(|spec| refusal(node, spec, options));
                (refused.collect::<Vec<_>>(), needs_quorum)
            };
            let (refused, needs_quorum) = self.member.read(check).await?;
            refusals.extend(refused);
            has_quorum_children |= needs_quorum;
        }

        let count = refusals.len();
        let first = refusals.into_iter().min();
        first.map_or(Ok(has_quorum_children), |(id, reason)| {
            Err(SnapshotError::CannotRun { count, id, reason })
        })
    }

    /// Pauses an entity that exists.
    pub(super) async fn pause(&self, id: &ChildId) -> Result<(), SnapshotError> {
        let paused = self.member.handle().pause_child(id).await;
        paused.map_err(|error| unavailable(&format!("cannot pause an entity: {error}")))?;
        Ok(())
    }

    /// Gives the spec record of an entity or singleton the mode of this cluster, and pauses it if `pause` is set.
    pub(super) fn adapt(
        &self,
        record: &mut Record,
        spec: &ChildSpec,
        stored: &Stored,
        pause: bool,
    ) {
        let mode = self.mode(spec, record, stored.spec.as_ref());
        let resolved = self.resolve(spec, mode, stored);
        if (pause || mode != spec.exclusivity || resolved != spec.resolved_exclusivity())
            && let Some(adapted) = adapted_spec(record, mode, resolved, pause)
        {
            *record = adapted;
        }
    }

    /// Returns the mode in which the child runs if its `spec` is restored with the setting `mode`.
    fn resolve(
        &self,
        spec: &ChildSpec,
        mode: Option<Exclusivity>,
        stored: &Stored,
    ) -> Option<Exclusivity> {
        if mode.is_some_and(|mode| mode != Exclusivity::Singleton) {
            return mode;
        }

        // Only R39 can safely change the mode of a child that exists.
        let current = stored.spec.as_ref().and_then(live_spec);
        if let Some(current) =
            current.filter(|current| current.exclusivity == mode && current.kind == spec.kind)
        {
            return current.resolved_exclusivity();
        }

        let saved = spec.exclusivity.or_else(|| spec.resolved_exclusivity());
        let mode = mode.or_else(|| match self.modes.get(&spec.kind) {
            Some(of_kind) => self.mode_of_new(spec, saved, *of_kind),
            // The child's arguments have made it strict, and this member may not know that rule.
            None => saved.filter(|saved| {
                *saved == Exclusivity::Strict && self.capabilities.claims == Guarantee::Linearizable
            }),
        });
        if mode == Some(Exclusivity::Singleton) { self.singleton_mode } else { mode }
    }

    /// Returns the mode of the child whose `spec` is in `record`. `current` is the spec record that the cluster has.
    fn mode(
        &self,
        spec: &ChildSpec,
        record: &Record,
        current: Option<&Record>,
    ) -> Option<Exclusivity> {
        let saved = spec.exclusivity;
        let of_kind = self.modes.get(&spec.kind).filter(|_| on_demand_spec(record).is_some());
        let Some(of_kind) = of_kind else { return saved };

        // Only R39 can safely change the mode of an entity that exists.
        if let Some(current) = current.and_then(on_demand_spec) {
            return current.exclusivity;
        }
        self.mode_of_new(spec, saved, *of_kind)
    }

    /// Returns the mode of an entity that the cluster lacks, and that had the mode `saved`.
    fn mode_of_new(
        &self,
        spec: &ChildSpec,
        saved: Option<Exclusivity>,
        of_kind: Option<Exclusivity>,
    ) -> Option<Exclusivity> {
        match self.member.kinds().code(&spec.kind).and_then(|code| code.entity_settings()) {
            Some(settings) => {
                let configured = settings.spec(spec.id.clone(), &spec.kind);
                let mode =
                    configured.map_or(saved, |configured| configured.exclusivity.or(of_kind));
                let is_still_singleton =
                    spec.is_singleton() && mode.is_some() && mode == self.singleton_mode;
                if is_still_singleton { saved } else { mode }
            }
            // A backend implies no other mode than a quorum, so the entity's code has named this one.
            None if matches!(
                saved,
                Some(Exclusivity::Strict | Exclusivity::Available | Exclusivity::Singleton)
            ) =>
            {
                saved
            }
            None => of_kind,
        }
    }
}

fn entity_kinds(children: &[IndexedChild]) -> BTreeSet<Kind> {
    children.iter().filter_map(|child| Some(child.entity.as_ref()?.kind.clone())).collect()
}

/// Returns a child's id and the reason why the cluster cannot run it, if there is one.
fn refusal(
    node: Inspect<'_>,
    spec: ChildSpec,
    options: RestoreOptions,
) -> Option<(ChildId, String)> {
    let id = spec.id.clone();
    let reason = match node.check_supported(spec) {
        Err(error) => error.to_string(),
        Ok(spec) if options.allow_pending || node.has_spec(&spec) => return None,
        Ok(spec) => format!(
            "{} (add a suitable member, or use the allow-pending option)",
            node.unplaceable(&spec)?
        ),
    };
    Some((id, reason))
}
