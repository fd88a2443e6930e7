//! Builds and applies member metadata records: features, allow-lists and the HTTP URL (R28).

use std::sync::Arc;

use super::members::{Member, Members};
use crate::{
    id::{BootId, MemberName},
    node::{Feature, Node, wire::MetadataRecord},
};

impl Member {
    /// Returns whether the member has announced `feature`.
    pub(in crate::node) fn supports(&self, feature: Feature) -> bool {
        self.record.as_ref().is_some_and(|record| record.features.contains(feature.name()))
    }

    /// Returns whether the member's features are known. The metadata record precedes the view, so
    /// a view without that record comes from an older release.
    pub(super) const fn has_known_features(&self) -> bool {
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
}

impl Node {
    /// Builds this member's metadata record.
    pub(in crate::node) fn own_metadata(&self) -> MetadataRecord {
        let allow_lists = self.config.allow_lists.iter();
        MetadataRecord {
            format: MetadataRecord::FORMAT,
            features: Feature::ALL.iter().map(ToString::to_string).collect(),
            http: self.config.http.clone(),
            max_load: self.config.max_load,
            allow: allow_lists.map(|(kind, only)| only.to_record(kind)).collect(),
        }
    }

    pub(in crate::node) fn on_member_metadata(&mut self, boot: BootId, record: MetadataRecord) {
        if self.members.get(boot).is_none_or(|it| it.record.as_deref() == Some(&record)) {
            return;
        }
        let change = self.members.set_record(boot, Arc::new(record));
        self.after_member_change(boot, change);
    }
}
