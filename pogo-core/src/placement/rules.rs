//! The placement rules in a child's spec.

use serde::{Deserialize, Serialize};

use crate::{
    id::check_text,
    spec::{ChildSpec, Labels, SpecError, check_labels, limits},
};

/// Constraints and preferences for the member that runs a child.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Fields")]
#[non_exhaustive]
pub struct PlacementRules {
    /// Labels that a member must have.
    #[serde(skip_serializing_if = "Labels::is_empty")]
    pub require: Labels,
    /// Boxed, because every member stores every spec and most specs have no soft rules.
    #[serde(flatten)]
    pub(crate) soft: Option<Box<SoftRules>>,
}

/// The rules that choose among eligible members. They never keep a child from running.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct SoftRules {
    #[serde(skip_serializing_if = "Labels::is_empty")]
    prefer: Labels,
    #[serde(skip_serializing_if = "Option::is_none")]
    spread: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    spread_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    colocate: Option<String>,
}

/// The input form of [`PlacementRules`]. serde cannot reject unknown fields next to `flatten`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case", expecting = "placement rules")]
struct Fields {
    require: Labels,
    prefer: Labels,
    spread: Option<String>,
    #[serde(alias = "spread_by")]
    spread_by: Option<String>,
    colocate: Option<String>,
}

impl From<Fields> for PlacementRules {
    fn from(value: Fields) -> Self {
        let Fields { require, prefer, spread, spread_by, colocate } = value;
        let soft = SoftRules { prefer, spread, spread_by, colocate };
        Self { require, soft: (soft != SoftRules::default()).then(|| Box::new(soft)) }
    }
}

impl PlacementRules {
    /// Returns the labels set with [`ChildSpec::prefer`].
    pub fn prefer(&self) -> &Labels {
        static NONE: Labels = Labels::new();
        self.soft.as_ref().map_or(&NONE, |soft| &soft.prefer)
    }

    /// Returns the group set with [`ChildSpec::spread`] or [`ChildSpec::spread_by`].
    pub fn spread(&self) -> Option<&str> {
        self.soft.as_ref()?.spread.as_deref()
    }

    /// Returns the member label set with [`ChildSpec::spread_by`].
    pub fn spread_by(&self) -> Option<&str> {
        self.soft.as_ref()?.spread_by.as_deref()
    }

    /// Returns the group set with [`ChildSpec::colocate`].
    pub fn colocate(&self) -> Option<&str> {
        self.soft.as_ref()?.colocate.as_deref()
    }

    pub(crate) fn validate(&self) -> Result<(), SpecError> {
        check_labels("required labels", &self.require)?;
        check_labels("preferred labels", self.prefer())?;
        for (what, name) in [
            ("spread group", self.spread()),
            ("spread-by label", self.spread_by()),
            ("colocate group", self.colocate()),
        ] {
            if let Some(name) = name {
                check_text(what, name, limits::LABEL_BYTES)?;
            }
        }
        self.conflict().map_or(Ok(()), |reason| Err(SpecError::Placement { reason }))
    }

    fn conflict(&self) -> Option<String> {
        if self.spread().is_some() && self.colocate().is_some() {
            return Some("a child cannot have both `spread` and `colocate`".to_owned());
        }
        if self.spread().is_none() && self.spread_by().is_some() {
            return Some("`spread-by` needs a group: set `spread` too".to_owned());
        }
        self.prefer().iter().find_map(|(label, preferred)| {
            let required = self.require.get(label).filter(|required| *required != preferred)?;
            Some(format!("the child prefers {label}={preferred} but requires {label}={required}"))
        })
    }
}

impl ChildSpec {
    /// Places the child on a member with this label if one is available, and on another otherwise.
    ///
    /// With several preferences, the member that matches the most wins. A running child does not
    /// move just because a preferred member becomes available.
    #[must_use]
    pub fn prefer(mut self, label: impl Into<String>, value: impl Into<String>) -> Self {
        self.soft_rules().prefer.insert(label.into(), value.into());
        self
    }

    /// Keeps the children of `group` on different members. If there are too few members, the
    /// children are distributed evenly.
    #[must_use]
    pub fn spread(mut self, group: impl Into<String>) -> Self {
        let rules = self.soft_rules();
        rules.spread = Some(group.into());
        rules.spread_by = None;
        self
    }

    /// Keeps the children of `group` on members with different values of `label`, such as `zone`.
    /// If there are too few values, the children are distributed evenly.
    #[must_use]
    pub fn spread_by(mut self, group: impl Into<String>, label: impl Into<String>) -> Self {
        let rules = self.soft_rules();
        rules.spread = Some(group.into());
        rules.spread_by = Some(label.into());
        self
    }

    /// Keeps the children of `group` on the same member, if one member can run them all.
    #[must_use]
    pub fn colocate(mut self, group: impl Into<String>) -> Self {
        self.soft_rules().colocate = Some(group.into());
        self
    }

    fn soft_rules(&mut self) -> &mut SoftRules {
        self.placement.soft.get_or_insert_default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json, to_value};

    use super::*;

    #[test]
    fn rules_round_trip_as_flat_json() {
        for value in [
            json!({}),
            json!({"require": {"a": "b"}, "colocate": "g"}),
            json!({"prefer": {"a": "b"}, "spread": "g", "spread-by": "zone"}),
        ] {
            let rules: PlacementRules = from_value(value.clone()).unwrap();
            assert_eq!((rules.validate(), to_value(&rules).unwrap()), (Ok(()), value));
        }
        assert!(from_value::<PlacementRules>(json!({"spred": "g"})).is_err());
    }

    #[test]
    fn invalid_or_conflicting_rules_are_named_in_the_error() {
        for (value, expected) in [
            (json!({"spread": ""}), "spread group is empty"),
            (json!({"colocate": "g".repeat(129)}), "colocate group"),
            (json!({"spread": "a", "colocate": "b"}), "both `spread` and `colocate`"),
            (json!({"spread_by": "zone"}), "set `spread` too"),
            (json!({"require": {"z": "a"}, "prefer": {"z": "b"}}), "prefers z=b but requires z=a"),
        ] {
            let error = from_value::<PlacementRules>(value).unwrap().validate().unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
