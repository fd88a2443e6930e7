//! Query filters for listing children: `?kind=K&member=M&status=S&label=K=V&id=A&id=B`.
//!
//! A child must match every parameter. A repeated parameter matches any of its values, except that
//! all labels are required. [`Paging`] has the parameters that select a range of ids.

use std::collections::BTreeSet;

use axum::{extract::FromRequestParts, http::request::Parts};
use pogo_core::{
    id::MemberName,
    node::{ChildInfo, Listing, Status},
};
use pogo_runtime::percent_decode;

use super::paging::Paging;
use crate::{
    error::ApiError,
    status::{UNHEALTHY, unhealthy},
    text,
};

/// The parsed filters of a list request.
#[derive(Debug)]
pub(crate) struct Filter {
    pub(crate) listing: Listing,
    pub(crate) paging: Paging,
    pub(super) kinds: BTreeSet<String>,
    members: BTreeSet<String>,
    pub(super) statuses: BTreeSet<String>,
    pub(super) labels: Vec<(String, String)>,
    pub(super) ids: BTreeSet<String>,
    /// Parts of an id, in any case.
    pub(super) searches: Vec<String>,
}

impl Filter {
    fn read(query: &str) -> Result<Self, String> {
        let mut filter = Self {
            listing: Listing::Global,
            paging: Paging::default(),
            kinds: BTreeSet::new(),
            members: BTreeSet::new(),
            statuses: BTreeSet::new(),
            labels: Vec::new(),
            ids: BTreeSet::new(),
            searches: Vec::new(),
        };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = percent_decode(&value.replace('+', " ")).map_err(|it| it.to_string())?;
            match name {
                "listing" => filter.listing = listing(&value)?,
                "kind" => drop(filter.kinds.insert(value)),
                "member" => drop(filter.members.insert(value)),
                "status" if value == UNHEALTHY || Status::ALL_NAMES.contains(&value.as_str()) => {
                    filter.statuses.insert(value);
                }
                "status" => {
                    let known = Status::ALL_NAMES.join(", ");
                    return Err(format!(
                        "unknown status {value:?}: expected one of {known}, {UNHEALTHY}"
                    ));
                }
                "label" => filter.labels.push(text::label(&value)?),
                "id" => filter.ids.extend(text::may_mean(&value)),
                "search" => filter.searches.push(value),
                _ if Paging::PARAMETERS.contains(&name) => filter.paging.set(name, value)?,
                _ => {
                    return Err(format!(
                        "unknown field `{name}`, expected one of `listing`, `kind`, `member`, `status`, \
                         `label`, `id`, `search`, `prefix`, `after`, `limit`"
                    ));
                }
            }
        }
        Ok(filter)
    }

    /// Returns whether the child matches all filters.
    pub(crate) fn matches(&self, child: &ChildInfo) -> bool {
        let has =
            |wanted: &BTreeSet<String>, value: &str| wanted.is_empty() || wanted.contains(value);
        let member = child.member.as_ref().map_or("", MemberName::as_str);
        let is_in_id =
            |part: &String| child.id.as_str().to_lowercase().contains(&part.to_lowercase());
        has(&self.ids, child.id.as_str())
            && (self.searches.is_empty() || self.searches.iter().any(is_in_id))
            && has(&self.kinds, child.kind.as_str())
            && has(&self.members, member)
            && (has(&self.statuses, child.status.name())
                || (self.statuses.contains(UNHEALTHY) && unhealthy(child).is_some()))
            && self.labels.iter().all(|(label, value)| child.labels.get(label) == Some(value))
    }
}

fn listing(text: &str) -> Result<Listing, String> {
    match text {
        "global" => Ok(Listing::Global),
        "local" => Ok(Listing::Local),
        _ => Err(format!("unknown listing {text:?}: expected global or local")),
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Filter {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, ApiError> {
        let query = parts.uri.query().unwrap_or_default();
        Self::read(query).map_err(|error| ApiError::bad_request("bad_query", error))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn child() -> ChildInfo {
        serde_json::from_value(json!({
            "id": "a/1", "kind": "idle", "member": "m", "endpoint": null, "token": null, "restarts": 0,
            "status": {"state": "running"}, "generation": 1, "labels": {"team": "net"}
        }))
        .unwrap()
    }

    #[test]
    fn child_must_match_every_filter() {
        for (query, is_listed) in [
            ("", true),
            ("listing=local", true),
            ("kind=idle&member=m&status=running&label=team%3Dnet&id=a%2F1", true),
            ("id=b&id=a/1", true),
            ("status=running&status=stuck", true),
            ("kind=idle&member=n", false),
            ("label=team=web", false),
            ("status=unhealthy", false),
            ("id=a", false),
            ("search=A%2F", true),
            ("search=1&search=2", true),
            ("search=2", false),
        ] {
            assert_eq!(Filter::read(query).unwrap().matches(&child()), is_listed, "{query}");
        }
    }

    #[test]
    fn invalid_filter_error_lists_valid_values() {
        for (query, expected) in [
            ("of=x", "`listing`, `kind`"),
            ("status=well", "pending, starting"),
            ("listing=all", "global or local"),
            ("label=x", "disk=ssd"),
            ("kind=%2", "hex"),
            ("limit=0", "at least 1"),
            ("limit=-1", "at least 1"),
            ("after=%0A", "invalid `after`"),
            ("prefix=a&prefix=b", "only once"),
        ] {
            let error = Filter::read(query).unwrap_err();
            assert!(error.contains(expected), "{query}: {error}");
        }
    }
}
