//! Applies the lists that a member declares at start-up, once the members agree on them (R36).

mod difference;

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use self::difference::first_difference;
use super::{ApplyError, ApplyOptions, StartError, Stopped, Supervisor, apply, kind::Kinds};
use crate::{
    LOG,
    id::{ChildId, MemberName, SetName},
    membership::Backoff,
    node::{
        Declaration, Inspect, StartChildError,
        sets::{
            Manifest,
            agreement::{Agreement, Progress},
        },
    },
    spec::{ChildSpec, Exclusivity, limits},
};

/// The interval between comparisons while this member's list waits to take effect.
const WAITING_INTERVAL: Duration = Duration::from_millis(100);
/// The interval while it is in effect.
const SETTLED_INTERVAL: Duration = Duration::from_secs(2);
/// A disagreement is logged after this long, and then at each `WARNING_INTERVAL`.
const LASTING: Duration = Duration::from_secs(60);
/// A disagreement that keeps a child of this member's list from being created is logged sooner.
const LASTING_WITHOUT_CHILD: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// A set for which live members have [declared](super::Builder::declare) different lists. This is normal during a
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
pub(super) struct DeclaredSet {
    pub(super) name: SetName,
    pub(super) specs: Vec<ChildSpec>,
    pub(super) digest: u64,
    manifest: Manifest,
}

impl DeclaredSet {
    /// Validates a list. `seen` has the ids of the lists before it.
    pub(super) fn new(
        name: &str,
        specs: Vec<ChildSpec>,
        (kinds, exclusivity): (&Kinds, Exclusivity),
        seen: &mut BTreeSet<ChildId>,
    ) -> Result<Self, StartError> {
        if specs.len() > limits::SET_CHILDREN {
            let reason = "has more children than one set allows: use several sets";
            return Err(StartError::Setting { setting: "declare", reason });
        }
        for spec in &specs {
            let checked = if seen.insert(spec.id.clone()) {
                kinds.check(spec).and_then(|()| Ok(spec.fits(exclusivity)?))
            } else {
                Err(StartChildError::Duplicate { id: spec.id.clone() })
            };
            checked.map_err(|source| StartError::Child { id: spec.id.clone(), source })?;
        }
        let manifest = Manifest::new(0, &specs, &[]);
        Ok(Self { name: name.parse()?, specs, digest: manifest.digest(), manifest })
    }

    fn agreement(&self, node: Inspect<'_>) -> Option<Agreement> {
        node.agreement(&self.name, self.digest, &self.manifest)
    }

    /// Returns why the child `id` of this list has not been created, if the list is not in effect yet.
    pub(super) fn wait_of(&self, id: &ChildId, node: Inspect<'_>) -> Option<String> {
        let agreement = self.specs.iter().any(|it| it.id == *id).then(|| self.agreement(node))?;
        if agreement.and_then(|it| it.stored).is_some_and(|(_, is_ours)| is_ours) {
            return None;
        }
        let detail = self.disagreement(node).map(|it| format!("; {it}")).unwrap_or_default();
        Some(format!("its declared list waits for all members to agree{detail}"))
    }

    fn disagreement(&self, node: Inspect<'_>) -> Option<Disagreement> {
        let Agreement { dissenters: members, stored, .. } =
            self.agreement(node).filter(|it| !it.dissenters.is_empty())?;
        let changed = || {
            self.specs.iter().find_map(|ours| match node.wanted(&ours.id) {
                Some(theirs) => Some((ours.id.clone(), Some(first_difference(ours, &theirs)?))),
                None => node.ending(&ours.id).is_none().then(|| (ours.id.clone(), None)),
            })
        };
        let removed = || {
            let listed = self.specs.iter().map(|it| it.id.clone()).collect();
            let list = Declaration { set: Some(self.name.clone()), ..Declaration::default() };
            Some((node.plan_removals(&listed, &list).into_iter().next()?.id, None))
        };
        let is_in_effect = stored.is_some_and(|(_, is_ours)| is_ours);
        let (child, field) = if is_in_effect { None } else { changed().or_else(removed) }.unzip();
        let (field, is_reordered) = field.flatten().map(|it| (it.path, it.is_reordered)).unzip();
        let is_reordered = is_reordered.unwrap_or_default();
        Some(Disagreement { set: self.name.clone(), members, child, field, is_reordered })
    }

    /// Applies the list whenever it should take effect, until the supervisor stops.
    pub(super) async fn maintain(self: Arc<Self>, supervisor: Supervisor<()>, seed: u64) {
        let mut progress = Progress::default();
        let mut backoff = Backoff::new(WAITING_INTERVAL, Duration::from_secs(30));
        let mut warn_at = None;
        loop {
            let set = Arc::clone(&self);
            let Ok(agreement) = supervisor.read(move |node| set.agreement(node)).await else {
                return;
            };
            let mut delay = WAITING_INTERVAL;
            if let Some(agreement) = agreement {
                self.warn_if_lasting(&supervisor, &agreement, &mut warn_at).await;
                match progress.next_revision(&agreement) {
                    Some(revision) if self.apply(&supervisor, revision).await => {
                        progress.applied(revision);
                        backoff.reset();
                    }
                    Some(_) => delay = backoff.next_delay(seed),
                    None if agreement.stored.is_some_and(|(_, is_ours)| is_ours) => {
                        delay = SETTLED_INTERVAL;
                    }
                    None => {}
                }
            }
            sleep(delay).await;
        }
    }

    /// Returns whether the list has been applied in full.
    async fn apply(&self, supervisor: &Supervisor<()>, revision: u64) -> bool {
        let (set, revision) = (Some(self.name.clone()), Some(revision));
        let options = ApplyOptions { set, revision, prune: true, ..ApplyOptions::default() };
        match apply::run(supervisor.clone(), self.specs.clone(), &options).await {
            Ok(report) => report.superseded_by.is_none(),
            // Another member was faster, or this one is leaving.
            Err(ApplyError::RevisionConflict { .. } | ApplyError::Stopped(_)) => false,
            Err(error) => {
                let message = "cannot apply the declared children; retrying";
                tracing::warn!(target: LOG, set = %self.name, %error, "{message}");
                false
            }
        }
    }

    async fn warn_if_lasting(
        self: &Arc<Self>,
        supervisor: &Supervisor<()>,
        agreement: &Agreement,
        warn_at: &mut Option<Instant>,
    ) {
        let now = Instant::now();
        if agreement.dissenters.is_empty() {
            *warn_at = None;
        } else if warn_at.is_none() {
            let set = Arc::clone(self);
            let lacks_child =
                supervisor.read(move |node| set.specs.iter().any(|it| node.spec(&it.id).is_none()));
            let delay = if lacks_child.await == Ok(true) { LASTING_WITHOUT_CHILD } else { LASTING };
            *warn_at = Some(now + delay);
        } else if *warn_at <= Some(now) {
            *warn_at = Some(now + WARNING_INTERVAL);
            let set = Arc::clone(self);
            if let Ok(Some(found)) = supervisor.read(move |node| set.disagreement(node)).await {
                tracing::warn!(target: LOG, "declared children wait for all members to agree; {found}");
            }
        }
    }
}

impl<B> Supervisor<B> {
    /// Returns the sets that this member has [declared](super::Builder::declare) and for which another live member has
    /// a different list. The result is empty while members are joining.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn disagreements(&self) -> Result<Vec<Disagreement>, Stopped> {
        let sets = self.inner.declared.clone();
        self.read(move |node| sets.iter().filter_map(|it| it.disagreement(node)).collect()).await
    }
}
