//! Replica groups: resolves their names, and finds those with a half-finished deploy.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write as _},
};

use hyper::Method;
use pogo::{ChildId, ChildInfo, monitor::Ending};
use serde::Deserialize;

use super::{
    api::Client,
    outcome::ClientError,
    queries::{ending, is_present},
};
use crate::text::{REPLICA_INDEX, REPLICA_OF, printable, segment};

/// Returns the replicas of the group `name`, in the order of their indexes. Returns none if there is
/// no such group, or if a child or finished job has that id.
pub(super) async fn replicas(client: &Client, name: &str) -> Result<Vec<ChildInfo>, ClientError> {
    let find = async {
        if is_present(client, name).await?
            || ending(client, name).await?.is_some_and(|ending| ending != Ending::Terminated)
        {
            return Ok(Vec::new());
        }
        let path = format!("/v1/children?label={}", segment(&format!("{REPLICA_OF}={name}")));
        client.agent.request::<Vec<ChildInfo>>(Method::GET, &path, None).await
    };
    let mut replicas = match find.await {
        // The command's own request reports the cause. For example, an id may be too long for a label.
        Err(ClientError::Refused { .. }) => Vec::new(),
        result => result?,
    };

    // The agent normalizes the label in a filter.
    replicas.retain(|child| child.labels.get(REPLICA_OF).is_some_and(|group| group == name));
    replicas.sort_by_key(|child| child.labels.get(REPLICA_INDEX)?.parse::<u64>().ok());
    Ok(replicas)
}

/// Returns the ids that `name` stands for: those of a group's replicas, or `name` itself.
pub(super) async fn resolve(client: &Client, name: &str) -> Result<Vec<String>, ClientError> {
    let replicas = replicas(client, name).await?;
    if replicas.is_empty() {
        return Ok(vec![name.to_owned()]);
    }
    Ok(replicas.iter().map(|child| child.id.to_string()).collect())
}

/// Returns a note such as `spec 1 of 2, new` for each replica whose group has different specs, and warns
/// about those groups.
pub(super) async fn mixed_specs(
    client: &Client,
    children: &[ChildInfo],
) -> BTreeMap<ChildId, String> {
    let groups: BTreeSet<_> =
        children.iter().filter_map(|child| child.labels.get(REPLICA_OF)).collect();
    if groups.is_empty() {
        return BTreeMap::new();
    }

    let mut mixed = mixed_groups(client).await;
    mixed.retain(|group, _| groups.contains(group));
    for (group, variants) in &mixed {
        let total = variants.len();
        drop(writeln!(
            io::stderr(),
            "pogo: the replicas of {} have {total} different specs: unless a deploy is in progress, \
             run `pogo apply` again or `pogo rollback`",
            printable(group)
        ));
    }

    spec_notes(client, mixed).await
}

/// For each group with different specs, its replicas divided by spec.
type MixedGroups = BTreeMap<String, Vec<Vec<ChildId>>>;

/// Returns no groups after an error, because a table is useful without them.
pub(super) async fn mixed_groups(client: &Client) -> MixedGroups {
    client.agent.request(Method::GET, "/v1/mixed-groups", None).await.unwrap_or_default()
}

pub(super) async fn spec_notes(client: &Client, groups: MixedGroups) -> BTreeMap<ChildId, String> {
    #[derive(Default, Deserialize)]
    struct Services {
        spec_ages: BTreeMap<ChildId, String>,
    }

    let mut notes = BTreeMap::new();
    if groups.is_empty() {
        return notes;
    }

    let Services { spec_ages } =
        client.agent.request(Method::GET, "/v1/services", None).await.unwrap_or_default();
    for variants in groups.into_values() {
        let total = variants.len();
        for (ids, number) in variants.into_iter().zip(1_usize..) {
            let age = ids.iter().find_map(|id| spec_ages.get(id));
            let age = age.map_or_default(|age| format!(", {age}"));
            notes.extend(ids.into_iter().map(|id| (id, format!("spec {number} of {total}{age}"))));
        }
    }
    notes
}
