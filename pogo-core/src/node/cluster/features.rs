//! The features that members have announced (R28).

use super::members::{Member, Members};
use crate::{
    id::{BootId, MemberName},
    node::Feature,
    spec::{ChildSpec, Exclusivity},
};

impl Member {
    /// Returns whether the member has announced `feature`.
    pub(in crate::node) fn supports(&self, feature: Feature) -> bool {
        self.features & feature.bit() != 0
    }

    /// Returns whether the member's features are known. The metadata record precedes the view, so
    /// a view without that record comes from an older release.
    pub(in crate::node) const fn has_known_features(&self) -> bool {
        self.record.is_some() || self.view.is_some()
    }
}

impl Members {
    /// Iterates over the live members that lack `feature`. Skips members whose first records have
    /// not arrived, so that the join of an upgraded member never disables a feature.
    pub(in crate::node) fn lacking(&self, feature: Feature) -> impl Iterator<Item = &MemberName> {
        self.iter()
            .filter(move |member| member.has_known_features() && !member.supports(feature))
            .map(|member| &member.info.id.name)
    }

    /// Returns whether no live member is known to lack `feature`.
    pub(in crate::node) fn all_support(&self, feature: Feature) -> bool {
        self.lacking(feature).next().is_none()
    }

    /// Returns whether `stored` is the spec `wanted`. If an older release rewrites a singleton, only the resolved mode
    /// remains. Restoring the setting each time would keep restarting the child (R25).
    pub(in crate::node) fn is_same_spec(&self, stored: &ChildSpec, wanted: &ChildSpec) -> bool {
        let may_have_lost_setting = wanted.is_singleton()
            && matches!(stored.exclusivity, Some(Exclusivity::Strict | Exclusivity::Quorum { .. }))
            && !self.all_support(Feature::Singletons);
        if may_have_lost_setting {
            return stored.clone().exclusivity(Exclusivity::Singleton) == *wanted;
        }
        if wanted.exclusivity.is_none() && self.names_mode_of_kind(stored) {
            return ChildSpec { exclusivity: None, ..stored.clone() } == *wanted;
        }
        stored == wanted
    }

    /// Returns whether an entity's spec names the mode of its kind, as it does if a call or an older release wrote it.
    fn names_mode_of_kind(&self, spec: &ChildSpec) -> bool {
        let mut modes = self.iter().filter_map(|it| it.record.as_ref()?.modes.get(&spec.kind));
        spec.exclusivity.is_some() && modes.any(|it| spec.resolved_exclusivity() == Some(*it))
    }

    /// Returns whether a member takes rejections into account when it computes owners.
    pub(in crate::node) fn reads_rejections(&self, boot: BootId) -> bool {
        self.get(boot).is_some_and(|member| member.supports(Feature::Rejections))
    }
}
