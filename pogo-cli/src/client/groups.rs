//! Replica groups: resolves their names, and finds those with a half-finished deploy.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write as _},
};

use hyper::Method;
use pogo::{ChildId, ChildInfo, ChildSpec, Ending};

use super::{
    Client, ClientError,
    children::{ending, is_present},
};
use crate::text::{REPLICA_INDEX, REPLICA_OF, printable, segment};

/// Returns the replicas of the group `name`, in the order of their indexes. Returns none if there is
/// no such group, or if a child or finished job has that id.
pub(super) async fn replicas(client: &Client, name: &str) -> Result<Vec<ChildInfo>, ClientError> {
    let find = async {
        if is_present(client, name).await?
            || ending(client, name).await?.is_some_and(|it| it != Ending::Terminated)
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

/// Returns a note such as `spec 1 of 2` for each replica whose group has different specs, and warns
/// about those groups.
pub(super) async fn mixed_specs(
    client: &Client,
    children: &[ChildInfo],
) -> BTreeMap<ChildId, String> {
    let groups: BTreeSet<_> = children.iter().filter_map(|it| it.labels.get(REPLICA_OF)).collect();
    if groups.is_empty() {
        return BTreeMap::new();
    }
    // The table is useful without the notes.
    let specs = client.agent.request::<Vec<ChildSpec>>(Method::GET, "/v1/specs", None).await;
    let mut notes = BTreeMap::new();
    for (group, variants) in variants(specs.unwrap_or_default()) {
        let total = variants.len();
        if total == 1 || !groups.contains(&group) {
            continue;
        }
        drop(writeln!(
            io::stderr(),
            "pogo: the replicas of {} have {total} different specs: unless a deploy is in progress, \
             run `pogo apply` again",
            printable(&group)
        ));
        for (ids, number) in variants.into_iter().zip(1_usize..) {
            notes.extend(ids.into_iter().map(|id| (id, format!("spec {number} of {total}"))));
        }
    }
    notes
}

/// Divides the replicas of each group into those with the same spec.
fn variants(specs: Vec<ChildSpec>) -> BTreeMap<String, Vec<Vec<ChildId>>> {
    let mut groups = BTreeMap::<String, BTreeMap<String, Vec<ChildId>>>::new();
    for mut spec in specs {
        let Some(group) = spec.labels.get(REPLICA_OF).cloned() else { continue };
        let Ok(group_id) = group.parse() else { continue };
        let id = std::mem::replace(&mut spec.id, group_id);
        spec.labels.remove(REPLICA_INDEX);
        let template = serde_json::to_string(&spec).unwrap_or_default();
        groups.entry(group).or_default().entry(template).or_default().push(id);
    }
    groups.into_iter().map(|(group, variants)| (group, variants.into_values().collect())).collect()
}
