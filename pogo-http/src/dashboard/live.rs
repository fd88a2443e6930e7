//! `/v1/live`: a compact event stream for the dashboard. The format is not stable.
//!
//! A snapshot of 100,000 children takes a few megabytes. Changes are batched and sent at most ten
//! times per second.
//!
//! Each child is a row `[id, kind, member, status, restarts, note, is_problem, group, cost]`. Kind and
//! member are indexes into append-only name tables. Trailing fields are omitted if they are empty.
//!
//! Idle entities have no row, and are only counted. An entity that becomes idle is sent as `gone`.
//!
//! Shards and working pollers have no row either, unless the request has `internal=true`. Each sharded kind is one
//! item of `sharded`, and an entity that its shard reports as unhealthy has a row.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime},
};

use axum::{Extension, extract::State, response::Response};
use pogo_core::{
    id::{ChildId, Kind, MemberName},
    membership::{DownReason, Health},
    node::{ChildInfo, Ending, Event, MemberView, Status},
};
use pogo_runtime::Snapshot;
use serde::{Deserialize, Serialize, Serializer};
use tokio::time::Instant;

use crate::{
    Interface,
    auth::Access,
    display::{self, rfc3339},
    error::ApiError,
    folding::{Role, Roles, ShardedItem, is_folded, unhealthy_entity},
    routes::{
        extract::QueryParams,
        idle_entities::is_idle_entity,
        services::REPLICA_OF,
        stream::{Encoder, SEPARATOR, json, respond},
    },
    status::{problem, unhealthy},
};

/// Minimum interval between update messages.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);

/// Number of children in the first snapshot message, kept small so that the page renders quickly.
const FIRST_CHUNK: usize = 1_000;
/// Number of children in each later snapshot message.
const LATER_CHUNK: usize = 25_000;

/// The status index of an unhealthy child. It follows the life cycle states.
const UNHEALTHY: usize = Status::ALL_NAMES.len();

#[derive(Debug)]
struct Row {
    id: ChildId,
    kind: usize,
    member: i64,
    status: usize,
    restarts: u32,
    note: String,
    /// Whether the child needs attention. The note is then the reason.
    is_problem: bool,
    /// The id of the spec of which the child is a replica.
    group: Option<String>,
    cost: u16,
}

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let head = (&self.id, self.kind, self.member, self.status);
        match (self.restarts, self.note.as_str()) {
            (restarts, note) if self.cost > 1 => {
                let Self { is_problem, group, cost, .. } = self;
                (head.0, head.1, head.2, head.3, restarts, note, is_problem, group, cost)
                    .serialize(serializer)
            }
            (restarts, note) if self.is_problem || self.group.is_some() => {
                (head.0, head.1, head.2, head.3, restarts, note, self.is_problem, &self.group)
                    .serialize(serializer)
            }
            (0, "") => head.serialize(serializer),
            (restarts, "") => (head.0, head.1, head.2, head.3, restarts).serialize(serializer),
            (restarts, note) => {
                (head.0, head.1, head.2, head.3, restarts, note).serialize(serializer)
            }
        }
    }
}

/// All shards of one kind.
#[derive(Debug, Serialize)]
struct ShardedRow {
    row: Row,
    /// The name of each member, and its percentage of the shards.
    shares: Vec<(MemberName, usize)>,
}

/// An append-only table that maps names to indexes.
#[derive(Debug, Default)]
struct NameTable {
    known: BTreeMap<String, usize>,
    /// Names not yet sent to the client.
    new: Vec<String>,
}

impl NameTable {
    fn of(&mut self, name: &str) -> usize {
        if let Some(index) = self.known.get(name) {
            return *index;
        }
        let index = self.known.len();
        self.known.insert(name.to_owned(), index);
        self.new.push(name.to_owned());
        index
    }
}

#[derive(Debug, Serialize)]
enum Message<'a> {
    #[serde(rename = "all")]
    All {
        at: String,
        /// Whether the client has write access.
        acts: bool,
        healthy: bool,
        trouble: Option<String>,
        members: Vec<MemberView>,
        kinds: Vec<String>,
        /// Indexes into the table of kinds.
        entity_kinds: Vec<usize>,
        idle_entities: usize,
        /// The names of the kinds of shards and pollers.
        internal_kinds: BTreeSet<Kind>,
        sharded: Vec<ShardedRow>,
        names: Vec<String>,
        children: &'a [Row],
        /// Number of children that follow in `More` messages.
        to_come: usize,
    },
    #[serde(rename = "more")]
    More { children: &'a [Row], to_come: usize },
    #[serde(rename = "some")]
    Some(Changes),
    #[serde(rename = "lagged")]
    Lagged(u64),
}

/// The changes since the previous message.
#[derive(Debug, Default, Serialize)]
struct Changes {
    at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    healthy: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    trouble: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    kinds: Vec<String>,
    entity_kinds: Vec<usize>,
    idle_entities: usize,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    internal_kinds: BTreeSet<Kind>,
    /// All sharded kinds, if a shard has changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    sharded: Option<Vec<ShardedRow>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    names: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    children: Vec<Row>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    gone: BTreeSet<ChildId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    members: Vec<MemberView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    left: Vec<(String, DownReason)>,
}

/// Encodes events as batched dashboard updates.
#[derive(Debug, Default)]
pub(crate) struct BatchEncoder {
    acts: bool,
    /// Whether shards and pollers have rows.
    shows_internal: bool,
    roles: Roles,
    internal_kinds: BTreeSet<Kind>,
    shards: BTreeMap<ChildId, ChildInfo>,
    have_shards_changed: bool,
    entity_kinds: BTreeSet<Kind>,
    /// The children that are counted instead of listed.
    idle_entities: BTreeSet<ChildId>,
    kinds: NameTable,
    names: NameTable,
    changes: Changes,
    /// The latest row of each child that has changed.
    rows: BTreeMap<ChildId, Row>,
    due: Option<Instant>,
}

impl BatchEncoder {
    fn row(&mut self, child: &ChildInfo) -> Row {
        let kind = self.kinds.of(child.kind.as_str());
        let member = child.member.as_ref().map(|member| self.names.of(member.as_str()));
        let member = member.and_then(|index| i64::try_from(index).ok()).unwrap_or(-1);
        let status = child.status.name();
        let status = Status::ALL_NAMES.iter().position(|it| *it == status).unwrap_or_default();
        let id = child.id.clone();
        let restarts = child.restarts;
        let problem = problem(child);
        let is_problem = problem.is_some();
        let status = if is_problem && unhealthy(child).is_some() { UNHEALTHY } else { status };
        let note = problem.unwrap_or_else(|| display::note(child));
        let group = child.labels.get(REPLICA_OF).cloned();
        Row { id, kind, member, status, restarts, note, is_problem, group, cost: child.cost() }
    }

    fn entity_kind_indexes(&mut self) -> Vec<usize> {
        self.entity_kinds.iter().map(|kind| self.kinds.of(kind.as_str())).collect()
    }

    /// Discards everything that the next snapshot replaces.
    fn reset(&mut self) {
        let entity_kinds = std::mem::take(&mut self.entity_kinds);
        let Self { acts, shows_internal, .. } = *self;
        *self = Self { acts, shows_internal, entity_kinds, ..Self::default() };
    }

    /// Records a shard or poller. Returns whether `child` must have no row.
    fn fold(&mut self, child: &ChildInfo) -> bool {
        let Some(role) = self.roles.of(&child.kind) else { return false };
        self.internal_kinds.insert(child.kind.clone());

        if role == Role::Shard {
            self.remove_shard(&child.id);
            self.shards.insert(child.id.clone(), child.clone());
            self.have_shards_changed = true;

            if let Some(entity) = unhealthy_entity(child) {
                self.take_child(&entity);
            }
        }
        !self.shows_internal && is_folded(&self.roles, child)
    }

    /// Forgets the shard `id`, if there is one, and the unhealthy entity that it has reported.
    fn remove_shard(&mut self, id: &ChildId) {
        let Some(shard) = self.shards.remove(id) else { return };
        self.have_shards_changed = true;

        if let Some(entity) = unhealthy_entity(&shard) {
            self.remove_row(&entity.id);
        }
    }

    fn sharded_rows(&mut self) -> Vec<ShardedRow> {
        self.have_shards_changed = false;

        let items = ShardedItem::all(self.shards.values());
        let encode = |item: ShardedItem| {
            let mut row = self.row(&item.child);
            row.note = if row.is_problem {
                format!("{} ({})", row.note, item.note())
            } else {
                item.note()
            };
            ShardedRow { row, shares: item.shares.into_iter().collect() }
        };
        items.into_iter().map(encode).collect()
    }

    fn take_child(&mut self, child: &ChildInfo) {
        if self.fold(child) {
            self.remove_row(&child.id);
        } else if is_idle_entity(child, &self.entity_kinds) {
            self.remove_row(&child.id);
            self.idle_entities.insert(child.id.clone());
        } else {
            let row = self.row(child);
            self.idle_entities.remove(&child.id);
            self.changes.gone.remove(&child.id);
            self.rows.insert(child.id.clone(), row);
        }
    }

    fn remove_row(&mut self, id: &ChildId) {
        self.rows.remove(id);
        self.changes.gone.insert(id.clone());
    }

    /// Resets the encoder and encodes a full snapshot.
    fn all(&mut self, members: &[MemberView], children: &[ChildInfo], health: &Health) -> Vec<u8> {
        self.reset();
        self.roles = Roles::new(members);

        let unfolded: Vec<_> = children.iter().filter(|child| !self.fold(child)).collect();
        let (idle, listed): (Vec<_>, Vec<_>) =
            unfolded.into_iter().partition(|child| is_idle_entity(child, &self.entity_kinds));
        self.idle_entities = idle.into_iter().map(|child| child.id.clone()).collect();

        // Folding has added the rows of unhealthy entities.
        let mut rows: Vec<_> = std::mem::take(&mut self.rows).into_values().collect();
        rows.extend(listed.into_iter().map(|child| self.row(child)));
        let sharded = self.sharded_rows();
        let entity_kinds = self.entity_kind_indexes();

        let (children, rest) = rows.split_at(rows.len().min(FIRST_CHUNK));
        let trouble = trouble(health);
        let mut to_come = rest.len();
        let mut encoded = json(&Message::All {
            at: rfc3339(SystemTime::now()),
            acts: self.acts,
            healthy: trouble.is_none(),
            trouble,
            members: members.to_vec(),
            kinds: std::mem::take(&mut self.kinds.new),
            entity_kinds,
            idle_entities: self.idle_entities.len(),
            internal_kinds: self.internal_kinds.clone(),
            sharded,
            names: std::mem::take(&mut self.names.new),
            children,
            to_come,
        });
        for children in rest.chunks(LATER_CHUNK) {
            to_come -= children.len();
            encoded.extend(SEPARATOR);
            encoded.extend(json(&Message::More { children, to_come }));
        }
        encoded
    }
}

fn trouble(health: &Health) -> Option<String> {
    if let Health::Degraded { reason } = health { Some(reason.clone()) } else { None }
}

impl Encoder for BatchEncoder {
    const ENDINGS: bool = false;

    fn set_entity_kinds(&mut self, kinds: BTreeSet<Kind>) {
        self.entity_kinds = kinds;
    }

    fn begin(&mut self, snapshot: Snapshot) -> Vec<u8> {
        self.all(&snapshot.members, &snapshot.children, &snapshot.health)
    }

    fn take(&mut self, event: &Event, _ending: Option<Ending>) -> Vec<u8> {
        if let Event::Child(child) = event {
            self.take_child(child);
        } else if let Event::ChildGone { id } = event {
            self.idle_entities.remove(id);
            self.remove_shard(id);
            self.remove_row(id);
        } else if let Event::Member(member) = event {
            self.roles.add_member(member);
            // Within one message, the latest event for a member wins.
            self.changes.left.retain(|(name, _)| name != member.id.name.as_str());
            self.changes.members.push(member.clone());
        } else if let Event::MemberGone { member, reason } = event {
            self.changes.members.retain(|it| it.id != *member);
            if self.changes.members.iter().all(|it| it.id.name != member.name) {
                self.changes.left.push((member.name.to_string(), *reason));
            }
        } else if let Event::Health { health } = event {
            self.changes.trouble = trouble(health);
            self.changes.healthy = Some(self.changes.trouble.is_none());
        } else {
            return Vec::new();
        }
        self.due.get_or_insert_with(|| Instant::now() + FLUSH_INTERVAL);
        Vec::new()
    }

    fn lag(&mut self, missed: u64) -> Vec<u8> {
        self.reset();
        json(&Message::Lagged(missed))
    }

    fn due(&self) -> Option<Instant> {
        self.due
    }

    fn flush(&mut self) -> Vec<u8> {
        self.due = None;
        let changes = std::mem::take(&mut self.changes);
        let sharded = self.have_shards_changed.then(|| self.sharded_rows());
        let entity_kinds = self.entity_kind_indexes();
        json(&Message::Some(Changes {
            entity_kinds,
            idle_entities: self.idle_entities.len(),
            internal_kinds: self.internal_kinds.clone(),
            sharded,
            at: rfc3339(SystemTime::now()),
            kinds: std::mem::take(&mut self.kinds.new),
            names: std::mem::take(&mut self.names.new),
            children: std::mem::take(&mut self.rows).into_values().collect(),
            ..changes
        }))
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct LiveQuery {
    #[serde(default)]
    internal: bool,
}

pub(crate) async fn stream(
    State(api): State<Interface>,
    Extension(access): Extension<Access>,
    QueryParams(query): QueryParams<LiveQuery>,
) -> Result<Response, ApiError> {
    let acts = access == Access::All;
    respond(&api, BatchEncoder { acts, shows_internal: query.internal, ..BatchEncoder::default() })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::folding::tests::{member, running};

    fn child(id: &str, member: Option<&str>, status: &Value) -> ChildInfo {
        let restarts = if id == "a" { 2 } else { 0 };
        serde_json::from_value(json!({
            "id": id, "kind": "idle", "member": member, "endpoint": null, "status": status,
            "token": null, "restarts": restarts, "generation": 1, "labels": {}
        }))
        .unwrap()
    }

    fn read(encoded: &[u8]) -> Value {
        serde_json::from_slice(encoded).unwrap()
    }

    #[test]
    fn rows_refer_to_kind_and_member_by_index() {
        let mut encoder = BatchEncoder::default();
        let children = [
            child("a", Some("m"), &json!({"state": "running"})),
            child("b", None, &json!({"state": "backoff", "last": "no route"})),
            child("c", Some("m"), &json!({"state": "running"})),
        ];
        let all = read(&encoder.all(&[], &children, &Health::Healthy));
        let rows =
            json!([["a", 0, 0, 2, 2], ["b", 0, -1, 5, 0, "no route", true, null], ["c", 0, 0, 2]]);
        assert_eq!((&all["all"]["children"], &all["all"]["names"]), (&rows, &json!(["m"])));
        assert_eq!(all["all"]["acts"], false);
    }

    #[test]
    fn idle_entities_are_counted_unless_they_need_attention() {
        let idle = serde_json::to_value(Status::Idle).unwrap();
        let mut children = ["b", "c", "lost", "task"].map(|id| child(id, None, &idle));
        children[2].unhealthy = Some("its checkpoint was lost".to_owned());
        children[3].kind = "room".parse().unwrap();
        let mut encoder = BatchEncoder::default();
        encoder.set_entity_kinds([children[0].kind.clone()].into());
        let all = &read(&encoder.all(&[], &children, &Health::Healthy))["all"];
        let ids: Vec<_> = all["children"].as_array().unwrap().iter().map(|row| &row[0]).collect();
        assert_eq!(ids, ["lost", "task"]);
        assert_eq!(all["idle_entities"], 2);
        assert_eq!(all["entity_kinds"], json!([0]));

        let mut update = |event| {
            encoder.take(&event, None);
            let some = &read(&encoder.flush())["some"];
            json!([some["children"][0][0], some["gone"], some["idle_entities"]])
        };
        let woken = child("b", Some("m"), &json!({"state": "running"}));
        assert_eq!(update(Event::Child(woken)), json!(["b", null, 1]));
        assert_eq!(update(Event::Child(children[0].clone())), json!([null, ["b"], 2]));
        assert_eq!(
            update(Event::ChildGone { id: children[1].id.clone() }),
            json!([null, ["c"], 1])
        );
    }

    #[test]
    fn unhealthy_entity_has_a_row_until_its_shard_is_healthy_or_gone() {
        let healthy = running("cart@shard/0", "a");
        let mut reporting = healthy.clone();
        reporting.unhealthy = Some(r#""cart/ada": disk full"#.to_owned());
        let children = [reporting, running("feed.list", "a")];

        for event in [Event::Child(healthy.clone()), Event::ChildGone { id: healthy.id }] {
            let mut encoder = BatchEncoder::default();
            let all = read(&encoder.all(&[member(&["feed"])], &children, &Health::Healthy));
            let entity = json!(["cart/ada", 0, 0, UNHEALTHY, 0, "disk full", true, null]);
            assert_eq!(all["all"]["children"], json!([entity]));
            let kind =
                json!({"row": ["cart/*", 0, -1, 2, 0, "sharded: a 100%"], "shares": [["a", 100]]});
            assert_eq!(all["all"]["sharded"], json!([kind]));

            encoder.take(&event, None);
            let some = &read(&encoder.flush())["some"];
            assert_eq!((&some["gone"][0], &some["children"]), (&json!("cart/ada"), &Value::Null));
            assert!(some["sharded"].is_array(), "{some}");
        }
    }

    #[test]
    fn page_lists_the_states_in_the_order_of_their_indexes() {
        let lines = include_str!("../../assets/words.js").lines();
        let names: Vec<_> =
            lines.filter_map(|line| line.strip_prefix("  { name: \"")?.split('"').next()).collect();
        assert_eq!(names.split_at(UNHEALTHY), (&Status::ALL_NAMES[..], &["unhealthy"][..]));
    }

    #[test]
    fn large_snapshot_is_sent_in_chunks() {
        let running = json!({"state": "running"});
        let children: Vec<_> = (0..=FIRST_CHUNK + LATER_CHUNK)
            .map(|n| child(&format!("{n:06}"), Some("m"), &running))
            .collect();
        let encoded = BatchEncoder::default().all(&[], &children, &Health::Healthy);
        let encoded = String::from_utf8(encoded).unwrap();
        let between = std::str::from_utf8(SEPARATOR).unwrap();
        let events: Vec<_> = encoded.split(between).map(|event| read(event.as_bytes())).collect();
        let [first, more, last] = &events[..] else { panic!("{} events", events.len()) };
        let parts = [&first["all"], &more["more"], &last["more"]];
        let counts = parts.map(|it| (it["children"].as_array().unwrap().len(), &it["to_come"]));
        assert_eq!(
            counts,
            [(FIRST_CHUNK, &json!(LATER_CHUNK + 1)), (LATER_CHUNK, &json!(1)), (1, &json!(0))]
        );
        assert_eq!(last["more"]["children"][0][0], format!("{:06}", FIRST_CHUNK + LATER_CHUNK));
    }

    #[test]
    fn member_that_changes_and_fails_at_once_is_gone() {
        let mut encoder = BatchEncoder::default();
        let id = json!({"name": "m", "incarnation": 1, "boot": format!("{:032x}", 1)});
        let member = json!({"id": id, "status": "active", "cordoned": true, "weight": 1,
            "labels": {}, "kinds": [], "version": "1", "is_me": false});
        let member: MemberView = serde_json::from_value(member).unwrap();
        let gone = Event::MemberGone { member: member.id.clone(), reason: DownReason::Failed };
        encoder.take(&Event::Member(member), None);
        encoder.take(&gone, None);
        let some = read(&encoder.flush());
        assert_eq!(some["some"]["left"], json!([["m", "failed"]]));
        assert!(some["some"]["members"].is_null(), "{some}");
    }

    #[test]
    fn repeated_changes_are_coalesced() {
        let mut encoder = BatchEncoder::default();
        encoder.all(&[], &[], &Health::Healthy);
        for member in ["m", "n"] {
            let event = Event::Child(child("a", Some(member), &json!({"state": "running"})));
            assert!(encoder.take(&event, None).is_empty(), "the event is buffered");
        }
        for id in ["b", "c"] {
            encoder.take(&Event::Child(child(id, None, &json!({"state": "starting"}))), None);
            encoder.take(&Event::ChildGone { id: ChildId::new(id).unwrap() }, None);
        }
        assert!(encoder.due().is_some());
        let some = read(&encoder.flush());
        assert_eq!(some["some"]["children"], json!([["a", 0, 1, 2, 2]]));
        assert_eq!(
            (&some["some"]["gone"], &some["some"]["names"]),
            (&json!(["b", "c"]), &json!(["m", "n"]))
        );
        assert!(encoder.due().is_none());
    }
}
