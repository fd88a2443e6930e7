//! The lists that a member declares at start-up, and how they differ from those of other members (R36).

mod difference;

use std::{
    collections::BTreeSet,
    fmt,
    sync::atomic::{AtomicBool, Ordering},
};

use pogo_core::{
    id::{ChildId, MemberName, SetName},
    node::{
        Config, Declaration, Inspect, StartChildError,
        features::sets::{Manifest, agreement::Agreement},
    },
    spec::{ChildSpec, limits},
};

use self::difference::first_difference;
use crate::{child::kinds::Kinds, error::StartError};

/// A set for which live members have [declared](crate::Builder::declare) different lists. This is normal during a
/// deploy. `Display` describes it in one sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Disagreement {
    /// The set's name.
    pub set: SetName,
    /// The members whose list differs from that of this member, sorted by name.
    pub members: Vec<MemberName>,
    /// The first child in which this member's list differs from the cluster's children. It is `None` if this member's
    /// list is the one in effect.
    pub child: Option<ChildId>,
    /// The field that differs, such as `args.topics`. It is `None` if only one of the lists has the child.
    pub field: Option<String>,
    /// Whether the field has the same elements in another order, as a `HashSet` produces.
    pub is_reordered: bool,
}

impl fmt::Display for Disagreement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<_> = self.members.iter().map(MemberName::as_str).collect();
        write!(f, "set {} has another list on {}: ", self.set, members.join(", "))?;

        match (&self.child, &self.field) {
            (None, _) => f.write_str("the list of this member stays in effect")?,
            (Some(child), None) => write!(f, "only one of the lists has {child}")?,
            (Some(child), Some(field)) => write!(f, "{child} differs in `{field}`")?,
        }

        if self.is_reordered {
            f.write_str(", but only in its order; use a BTreeSet or sort it")?;
        }
        Ok(())
    }
}

/// One member's list for a set.
#[derive(Debug)]
pub(crate) struct DeclaredSet {
    pub(crate) name: SetName,
    pub(crate) specs: Vec<ChildSpec>,
    pub(crate) digest: u64,
    manifest: Manifest,
    /// Whether this member has applied the list in full since it started.
    is_applied: AtomicBool,
}

impl DeclaredSet {
    /// Validates a list. `seen` has the ids of the lists before it.
    pub(crate) fn new(
        name: &str,
        specs: Vec<ChildSpec>,
        kinds: &Kinds,
        config: &Config,
        seen: &mut BTreeSet<ChildId>,
    ) -> Result<Self, StartError> {
        if specs.len() > limits::SET_CHILDREN {
            let reason = "has more children than one set allows: use several sets";
            return Err(StartError::Setting { setting: "declare", reason });
        }

        let specs: Vec<_> = specs.into_iter().map(|spec| config.with_default_mode(spec)).collect();
        for spec in &specs {
            let checked = if seen.insert(spec.id.clone()) {
                kinds.check(spec).and_then(|()| Ok(spec.fits(config.exclusivity)?))
            } else {
                Err(StartChildError::Duplicate { id: spec.id.clone() })
            };
            checked.map_err(|source| StartError::Child { id: spec.id.clone(), source })?;
        }

        let manifest = Manifest::new(0, &specs, &[]);
        let digest = manifest.digest();
        Ok(Self {
            name: name.parse()?,
            specs,
            digest,
            manifest,
            is_applied: AtomicBool::new(false),
        })
    }

    pub(crate) fn mark_applied(&self) {
        self.is_applied.store(true, Ordering::Relaxed);
    }

    pub(crate) fn agreement(&self, node: Inspect<'_>) -> Option<Agreement> {
        node.agreement(&self.name, self.digest, &self.manifest)
    }

    /// Returns why the child `id` of this list has not been created, if the list is not in effect yet.
    pub(super) fn wait_of(&self, id: &ChildId, node: Inspect<'_>) -> Option<String> {
        let agreement =
            self.specs.iter().any(|spec| spec.id == *id).then(|| self.agreement(node))?;
        if agreement.and_then(|agreement| agreement.stored).is_some_and(|(_, is_ours)| is_ours) {
            // The manifest is stored before the specs.
            let is_unwritten =
                node.record(id).is_none() && !self.is_applied.load(Ordering::Relaxed);
            return is_unwritten.then(|| "its declared list is being stored".to_owned());
        }

        let detail = self.disagreement(node).map_or_default(|found| format!("; {found}"));
        Some(format!("its declared list waits for all members to agree{detail}"))
    }

    pub(crate) fn disagreement(&self, node: Inspect<'_>) -> Option<Disagreement> {
        let Agreement { dissenters: members, stored, .. } =
            self.agreement(node).filter(|agreement| !agreement.dissenters.is_empty())?;

        let changed = || {
            self.specs.iter().find_map(|ours| match node.wanted(&ours.id) {
                Some(theirs) => Some((ours.id.clone(), Some(first_difference(ours, &theirs)?))),
                None => node.ending(&ours.id).is_none().then(|| (ours.id.clone(), None)),
            })
        };
        let removed = || {
            let listed = self.specs.iter().map(|spec| spec.id.clone()).collect();
            let list = Declaration { set: Some(self.name.clone()), ..Declaration::default() };
            Some((node.plan_removals(&listed, &list).into_iter().next()?.id, None))
        };

        let is_in_effect = stored.is_some_and(|(_, is_ours)| is_ours);
        let (child, field) = if is_in_effect { None } else { changed().or_else(removed) }.unzip();
        let (field, is_reordered) =
            field.flatten().map(|field| (field.path, field.is_reordered)).unzip();
        let is_reordered = is_reordered.unwrap_or_default();
        Some(Disagreement { set: self.name.clone(), members, child, field, is_reordered })
    }
}
