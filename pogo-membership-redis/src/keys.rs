//! The layout of Pogo's keys in Redis.
//!
//! All keys of a Pogo cluster share one hash tag, so that Redis Cluster stores them on one node.
//!
//! | Key after `{pogo:CLUSTER}:v1:` | Type | Content |
//! |---|---|---|
//! | `epoch` | string | The store generation and fencing token epoch (R18) |
//! | `settling` | string, for one TTL | Blocks all claims while it exists. |
//! | `settling-until` | string | Blocks all claims until this server time, even if `settling` is evicted |
//! | `absent` | never exists | Makes Redis Cluster reject scripts during a slot migration, which could otherwise fail halfway |
//! | `SCOPE:shared` | hash | Shared records, each prefixed with the number of the log entry that wrote it |
//! | `SCOPE:index` | hash | The keys of `shared` with the ends of large states, once there is one. See `scripts/index.lua` |
//! | `SCOPE:meta` | hash | The latest log entry number, the lease clock, the last token, and each member's last entry in `last:NAME`. `replication.rs` writes `barriers` and `probe:NAME`, `durability.rs` writes `replicas`, and `persistence.rs` writes `run` and `history` |
//! | `SCOPE:members` | hash | Each member's registration |
//! | `SCOPE:beats` | sorted set | Each member's lease expiry time |
//! | `SCOPE:holds` | hash | The session id and the hold counter of each member that has raised one (R50) |
//! | `SCOPE:links` | hash | Each member's connection id, used to reject late writes from older connections |
//! | `SCOPE:heirs` | hash | Names that a new process is waiting to take over |
//! | `SCOPE:last:NAME` | string | The log entry number and incarnation of the last join under a name (R13) |
//! | `SCOPE:names` | sorted set | When each name was last in use. Its `last:` key is deleted a day later |
//! | `SCOPE:cursors` | hash | Each member's session id and the last log entry that it has read |
//! | `SCOPE:said:SESSION` | hash | The segments of a member's log of owned records |
//! | `SCOPE:claims` | hash | The holder and token number of each claim |
//! | `SCOPE:held:SESSION` | set | The claims of a session |
//! | `SCOPE:gone` | set | Ended sessions whose claims have yet to be released |
//! | `SCOPE:log`, `SCOPE:sizes` | stream, list | The change log and the size of each entry. `scripts/old_entries.lua` limits their age |
//!
//! Only `settling` has a TTL, so the `volatile-*` eviction policies cannot delete other keys.

use percent_encoding::percent_encode_byte;
use pogo_backend::store::{ConnectionId, log_store::session_id};
use pogo_core::id::{ClusterName, MemberId, MemberName, Scope};

/// The keys of one scope in one cluster.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    /// The `KEYS` of every script: `epoch`, `settling`, `meta` and `absent`. Scripts derive all
    /// other keys from these.
    pub(crate) script_keys: [String; 4],
    scope: String,
}

impl Keys {
    pub(crate) fn new(cluster: &ClusterName, scope: &Scope) -> Self {
        let cluster = format!("{{pogo:{}}}:v1:", escape(cluster.as_str()));
        let scope = format!("{cluster}{}:", escape(scope.as_str()));
        let script_keys = [
            format!("{cluster}epoch"),
            format!("{cluster}settling"),
            format!("{scope}meta"),
            format!("{cluster}absent"),
        ];
        Self { script_keys, scope }
    }

    pub(crate) fn members(&self) -> String {
        format!("{}members", self.scope)
    }

    pub(crate) fn shared(&self) -> String {
        format!("{}shared", self.scope)
    }

    pub(crate) fn last(&self, name: &MemberName) -> String {
        format!("{}last:{name}", self.scope)
    }

    pub(crate) fn log(&self) -> String {
        format!("{}log", self.scope)
    }

    pub(crate) fn segments(&self, member: &MemberId) -> String {
        format!("{}said:{}", self.scope, session_id(member))
    }
}

/// Returns the connection id that scripts compare: the session id and the connection number. Without the final `s`,
/// members of 0.8.0 would write whole states to the log instead of summaries.
pub(crate) fn mark(member: &MemberId, link: ConnectionId) -> String {
    format!("{}-{}s", session_id(member), link.number)
}

/// Percent-encodes the characters that delimit hash tags and key components.
///
/// `utf8_percent_encode` would also encode non-ASCII characters, and thus change existing keys.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match u8::try_from(c) {
            Ok(byte @ (b'%' | b'{' | b'}' | b':')) => escaped.push_str(percent_encode_byte(byte)),
            _ => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use pogo_backend::store::log_store::SESSION_BYTES;
    use pogo_core::id::{BootId, Incarnation};

    use super::*;

    fn keys(cluster: &str, scope: &str) -> Keys {
        Keys::new(&ClusterName::new(cluster).unwrap(), &Scope::new(scope).unwrap())
    }

    #[test]
    fn no_scope_or_cluster_prefix_contains_another() {
        let plain = keys("a", "b");
        for other in [keys("a:v1", "b"), keys("a}", "b"), keys("a", "b:c"), keys("a", "b%3Ac")] {
            assert!(!other.scope.starts_with(&plain.scope), "{other:?}");
            assert!(!plain.scope.starts_with(&other.scope), "{other:?}");
        }
    }

    #[test]
    fn all_keys_of_a_cluster_share_one_hash_tag() {
        let keys = keys("a}b", "c");
        let all =
            keys.script_keys.iter().cloned().chain([keys.members(), keys.shared(), keys.log()]);
        for key in all {
            assert!(key.starts_with("{pogo:a%7Db}:"), "{key}");
        }
    }

    #[test]
    fn session_id_has_the_length_that_scripts_expect() {
        for (incarnation, boot) in [(0, 0), (u64::MAX, u128::MAX)] {
            let member = MemberId {
                name: MemberName::new("a").unwrap(),
                incarnation: Incarnation::new(incarnation),
                boot: BootId::from_random(boot),
            };
            assert_eq!(session_id(&member).len(), SESSION_BYTES);
        }
    }

    #[test]
    fn only_delimiters_are_escaped() {
        assert_eq!(escape("%{}: /ü\u{125}"), "%25%7B%7D%3A /ü\u{125}");
    }
}
