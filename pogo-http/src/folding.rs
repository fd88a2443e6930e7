//! Replaces shards and pollers with what they serve, for the dashboard, the status, `pogo children` and `pogo top`.

use std::collections::BTreeMap;

use pogo_core::{
    id::{Kind, MemberName},
    node::{ChildInfo, Status},
    shard,
    spec::Labels,
};
use pogo_runtime::internal::roles;
pub use pogo_runtime::internal::roles::{Role, Roles};

use crate::status::problem;

/// Returns whether a view omits `child` by default.
///
/// A poller is shown while it is paused or needs attention, because its list of workers is then out of date.
pub fn is_folded(roles: &Roles, child: &ChildInfo) -> bool {
    match roles.of(&child.kind) {
        Some(Role::Shard) => true,
        Some(Role::Poller) => child.status != Status::Paused && problem(child).is_none(),
        None => false,
    }
}

/// Describes the entity that `shard` reports as unhealthy. Returns `None` if it names none, or is not a shard.
pub fn unhealthy_entity(shard: &ChildInfo) -> Option<ChildInfo> {
    let kind = served_kind(shard)?;
    let (id, reason) = roles::unhealthy_entity(shard.unhealthy.as_ref()?)?;

    let mut entity = shard.clone();
    entity.id = id;
    entity.kind = kind;
    entity.unhealthy = Some(reason.to_owned());
    entity.restarts = 0;
    entity.labels = Labels::default();
    Some(entity)
}

fn served_kind(child: &ChildInfo) -> Option<Kind> {
    shard::entity_kind(&child.kind)?.parse().ok()
}

/// The one item that represents all shards of a kind.
#[derive(Debug, Clone)]
pub struct ShardedItem {
    /// Has the id `KIND/*`, no member, and the status of the least healthy shard.
    pub child: ChildInfo,
    /// The percentage of the shards on each member.
    pub shares: BTreeMap<MemberName, usize>,
    shards: usize,
    running: usize,
}

impl ShardedItem {
    /// Returns an item for each kind that has shards among `children`, sorted by kind.
    pub fn all<'a>(children: impl IntoIterator<Item = &'a ChildInfo>) -> Vec<Self> {
        let mut by_kind = BTreeMap::<Kind, Vec<&ChildInfo>>::new();
        for child in children {
            if let Some(kind) = served_kind(child) {
                by_kind.entry(kind).or_default().push(child);
            }
        }

        by_kind.into_iter().filter_map(|(kind, shards)| Self::new(kind, &shards)).collect()
    }

    fn new(kind: Kind, shards: &[&ChildInfo]) -> Option<Self> {
        let severity = |shard: &ChildInfo| {
            (problem(shard).is_some(), shard.status != Status::Running, shard.restarts)
        };
        let mut child = shards.iter().copied().map(without_entity).max_by_key(severity)?;
        child.id = format!("{kind}/*").parse().ok()?;
        child.kind = kind;
        child.member = None;
        child.labels = Labels::default();

        let mut by_member = BTreeMap::new();
        for member in shards.iter().filter_map(|shard| shard.member.clone()) {
            *by_member.entry(member).or_default() += 1;
        }
        for share in by_member.values_mut() {
            *share = (*share * 100 + shards.len() / 2) / shards.len();
        }

        let running = shards.iter().filter(|shard| shard.status == Status::Running).count();
        Some(Self { child, shares: by_member, shards: shards.len(), running })
    }

    /// Describes the placement, as in `sharded: a 52%, b 48%`.
    pub fn note(&self) -> String {
        let Self { shards, running, .. } = self;
        let heading = if running == shards {
            "sharded".to_owned()
        } else {
            format!("{running} of {shards} shards running")
        };

        let shares: Vec<_> =
            self.shares.iter().map(|(member, share)| format!("{member} {share}%")).collect();
        if shares.is_empty() { heading } else { format!("{heading}: {}", shares.join(", ")) }
    }
}

/// An unhealthy entity has its own line, and does not make its whole kind unhealthy.
fn without_entity(shard: &ChildInfo) -> ChildInfo {
    let mut shard = shard.clone();
    shard.unhealthy.take_if(|report| roles::unhealthy_entity(report).is_some());
    shard
}

#[cfg(test)]
pub(crate) mod tests {
    use pogo_core::{id::ChildId, node::MemberView};
    use serde_json::json;

    use super::*;

    /// Returns a running child, whose kind is the start of its id.
    pub(crate) fn running(id: &str, member: &str) -> ChildInfo {
        let child = json!({"id": id, "kind": id.split('/').next(), "member": member, "restarts": 0,
            "status": {"state": "running"}, "generation": 1, "labels": {}});
        serde_json::from_value(child).unwrap()
    }

    pub(crate) fn member(kinds: &[&str]) -> MemberView {
        let id = json!({"name": "a", "incarnation": 1, "boot": format!("{:032x}", 1)});
        let member = json!({"id": id, "status": "active", "cordoned": false, "weight": 1,
            "labels": {}, "kinds": kinds, "version": "1", "is_me": false});
        serde_json::from_value(member).unwrap()
    }

    #[test]
    fn only_shards_and_working_pollers_are_folded() {
        let roles = Roles::new(&[member(&["feed", "feed.list", "mailing.list"])]);
        for (id, expected) in [
            ("cart@shard/0", true),
            ("feed.list", true),
            ("feed/1", false),
            ("mailing.list", false),
        ] {
            assert_eq!(is_folded(&roles, &running(id, "a")), expected, "{id}");
        }

        let mut failing = running("feed.list", "a");
        failing.unhealthy = Some("the query failed".to_owned());
        assert!(!is_folded(&roles, &failing));

        let mut paused = running("feed.list", "a");
        paused.status = Status::Paused;
        assert!(!is_folded(&roles, &paused));
    }

    #[test]
    fn kind_has_the_shares_and_the_worst_status_of_its_shards() {
        let mut shards = [(0, "a"), (1, "a"), (2, "b")]
            .map(|(index, member)| running(&format!("cart@shard/{index}"), member));
        assert_eq!(ShardedItem::all(&shards)[0].note(), "sharded: a 67%, b 33%");

        shards[1].status = Status::Stuck;
        let item = ShardedItem::all(&shards).remove(0);
        assert_eq!((item.child.id.as_str(), &item.child.status), ("cart/*", &Status::Stuck));
        assert_eq!(item.note(), "2 of 3 shards running: a 67%, b 33%");
    }

    #[test]
    fn report_of_a_shard_belongs_to_the_entity_that_it_names() {
        let mut shard = running("cart@shard/0", "a");
        for id in ["cart/ada", "cart/\": \\u{41} \u{202e}größer"] {
            shard.unhealthy = Some(format!("{:?}: disk: full", ChildId::new(id).unwrap()));
            let entity = unhealthy_entity(&shard).unwrap();
            assert_eq!((entity.id.as_str(), entity.unhealthy.as_deref()), (id, Some("disk: full")));
            assert_eq!(ShardedItem::all([&shard])[0].child.unhealthy, None);
        }

        shard.unhealthy = Some("its state is large".to_owned());
        assert_eq!(unhealthy_entity(&shard), None);
        assert_eq!(ShardedItem::all([&shard])[0].child.unhealthy, shard.unhealthy);
    }
}
