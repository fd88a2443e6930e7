//! The layout of Pogo's keys in etcd.
//!
//! | Key under `/pogo/CLUSTER/v1/` | Leased | Content |
//! |---|---|---|
//! | `epoch` | no | The store generation and fencing token epoch (R18) |
//! | `settling` | for one TTL | Blocks all claims while it exists |
//! | `SCOPE/m/NAME` | yes | The member's registration |
//! | `SCOPE/k/NAME` | yes | Empty. Only members of 0.8.0 read it. Without it, they watch the whole scope |
//! | `SCOPE/l/NAME` | yes | The member's connection id, used to reject late writes from older connections |
//! | `SCOPE/p/NAME/INCARNATION` | yes | The session's hold counter as 16 hexadecimal digits, once it has raised one (R50) |
//! | `SCOPE/h/NAME` | yes | Marks that a new process is waiting to take over this name |
//! | `SCOPE/n/NAME` | for a day after the member departs | The last incarnation under this name (R13) |
//! | `SCOPE/s/KEY` | no | A shared record |
//! | `SCOPE/d/KEY` | no | The mirror of a shared record whose key sorts at or after `state/` |
//! | `SCOPE/g` | no | Empty. Its revision is that of the latest garbage collection (R19) |
//! | `SCOPE/o/NAME/INCARNATION/SEQ` | yes | A segment of the member's log of owned records |
//! | `SCOPE/c/KEY` | yes | A claim. Its create revision gives the fencing token |
//!
//! A watch covers one range of keys and always includes values. To exclude the children's state, it ends at
//! `SCOPE/s/state/`. Each write of a later key also writes its *mirror*, in the same transaction. A mirror holds the
//! record's summary, or the record itself if that is small. Otherwise it is empty, and readers need the record.

use pogo_core::{
    id::{ClusterName, Incarnation, MemberId, MemberName, Scope},
    record::Key,
};

/// The first shared key that has a mirror.
const FIRST_MIRRORED: &str = "state/";

/// The keys of one scope in one cluster.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    cluster: String,
    scope: String,
}

/// A key in the scope, parsed into its type and identifiers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ParsedKey {
    Member(MemberName),
    Successor(MemberName),
    Shared(Key),
    Mirror(Key),
    Segment(MemberName, Incarnation),
    Claim(Key),
}

impl Keys {
    pub(crate) fn new(cluster: &ClusterName, scope: &Scope) -> Self {
        let cluster = format!("/pogo/{}/v1/", escape(cluster.as_str()));
        let scope = format!("{cluster}{}/", escape(scope.as_str()));
        Self { cluster, scope }
    }

    /// Returns the cluster's key prefix.
    pub(crate) fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Returns the scope's key prefix.
    pub(crate) fn scope(&self) -> &str {
        &self.scope
    }

    pub(crate) fn epoch(&self) -> String {
        format!("{}epoch", self.cluster)
    }

    pub(crate) fn settling(&self) -> String {
        format!("{}settling", self.cluster)
    }

    pub(crate) fn member(&self, name: &MemberName) -> String {
        format!("{}m/{}", self.scope, escape(name.as_str()))
    }

    pub(crate) fn mirroring(&self, name: &MemberName) -> String {
        format!("{}k/{}", self.scope, escape(name.as_str()))
    }

    /// Returns the key of a record's mirror, if the record has one.
    pub(crate) fn mirror(&self, key: &Key) -> Option<String> {
        (key.as_str() >= FIRST_MIRRORED).then(|| format!("{}d/{key}", self.scope))
    }

    /// Returns the first key of the mirrored records. They are the last keys of the scope.
    pub(crate) fn first_mirrored(&self) -> String {
        format!("{}s/{FIRST_MIRRORED}", self.scope)
    }

    pub(crate) fn link(&self, name: &MemberName) -> String {
        format!("{}l/{}", self.scope, escape(name.as_str()))
    }

    /// Returns the key of a session's hold counter. It names the session, so that a later one under the same name never
    /// inherits the counter.
    pub(crate) fn hold_counter(&self, member: &MemberId) -> String {
        let incarnation = member.incarnation.get();
        format!("{}p/{}/{incarnation:016x}", self.scope, escape(member.name.as_str()))
    }

    pub(crate) fn successor(&self, name: &MemberName) -> String {
        format!("{}h/{}", self.scope, escape(name.as_str()))
    }

    pub(crate) fn last_incarnation(&self, name: &MemberName) -> String {
        format!("{}n/{}", self.scope, escape(name.as_str()))
    }

    pub(crate) fn shared(&self, key: &Key) -> String {
        format!("{}s/{key}", self.scope)
    }

    pub(crate) fn collected(&self) -> String {
        format!("{}g", self.scope)
    }

    /// Returns the key prefix of all claims.
    pub(crate) fn claims(&self) -> String {
        format!("{}c/", self.scope)
    }

    pub(crate) fn claim(&self, key: &Key) -> String {
        format!("{}c/{key}", self.scope)
    }

    /// Returns the key of a log segment. A member's segment keys sort in write order.
    pub(crate) fn segment(&self, name: &MemberName, incarnation: Incarnation, seq: u64) -> String {
        let incarnation = incarnation.get();
        format!("{}o/{}/{incarnation:016x}/{seq:016x}", self.scope, escape(name.as_str()))
    }

    /// Returns the key prefix of one session's log segments.
    pub(crate) fn segments(&self, name: &MemberName, incarnation: Incarnation) -> String {
        format!("{}o/{}/{:016x}/", self.scope, escape(name.as_str()), incarnation.get())
    }

    /// Returns whether a key in any scope of the cluster can be the first one that is attached to a lease.
    pub(crate) fn identifies_lease(&self, key: &[u8]) -> bool {
        let Some(path) = key.strip_prefix(self.cluster.as_bytes()) else { return false };
        path == b"settling"
            || matches!(path.split(|byte| *byte == b'/').nth(1), Some(b"m" | b"h" | b"n"))
    }

    /// Parses a key. Returns `None` if it is outside the scope or irrelevant to other members.
    pub(crate) fn parse(&self, key: &[u8]) -> Option<ParsedKey> {
        let text = std::str::from_utf8(key).ok()?.strip_prefix(&self.scope)?;
        let (kind, rest) = text.split_once('/')?;
        let name = |text: &str| MemberName::new(unescape(text)?).ok();

        match kind {
            "m" => Some(ParsedKey::Member(name(rest)?)),
            "h" => Some(ParsedKey::Successor(name(rest)?)),
            "s" => Some(ParsedKey::Shared(Key::new(rest))),
            "d" => Some(ParsedKey::Mirror(Key::new(rest))),
            "c" => Some(ParsedKey::Claim(Key::new(rest))),
            "o" => {
                let mut parts = rest.split('/');
                let name = name(parts.next()?)?;
                let incarnation = u64::from_str_radix(parts.next()?, 16).ok()?;
                Some(ParsedKey::Segment(name, Incarnation::new(incarnation)))
            }
            _ => None,
        }
    }
}

/// Escapes `%` and `/` so that `text` forms a single key component.
fn escape(text: &str) -> String {
    text.replace('%', "%25").replace('/', "%2F")
}

fn unescape(text: &str) -> Option<String> {
    let decoded = text.replace("%2F", "/").replace("%25", "%");
    (escape(&decoded) == text).then_some(decoded)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn keys(cluster: &str, scope: &str) -> Keys {
        Keys::new(&ClusterName::new(cluster).unwrap(), &Scope::new(scope).unwrap())
    }

    #[test]
    fn leases_of_all_scopes_are_found_without_reading_records() {
        let keys =
            |scope| Keys::new(&ClusterName::new("a/m").unwrap(), &Scope::new(scope).unwrap());
        let other = keys("m");
        let name = MemberName::new("ash").unwrap();
        for key in [
            other.member(&name),
            other.successor(&name),
            other.last_incarnation(&name),
            other.settling(),
        ] {
            assert!(keys("own").identifies_lease(key.as_bytes()), "{key}");
        }
        assert!(!keys("own").identifies_lease(other.shared(&Key::new("m/a")).as_bytes()));
    }

    proptest! {
        #[test]
        fn keys_round_trip(
            name in "[ -~]{1,20}", scope in "[ -~]{1,20}", key in "[ -~]{0,20}", inc: u64, seq: u64,
        ) {
            let keys = keys("pogo", &scope);
            let name = MemberName::new(name).unwrap();
            let key = Key::new(key);
            let read = |text: String| keys.parse(text.as_bytes());
            prop_assert_eq!(read(keys.member(&name)), Some(ParsedKey::Member(name.clone())));
            prop_assert_eq!(read(keys.successor(&name)), Some(ParsedKey::Successor(name.clone())));
            prop_assert_eq!(read(keys.shared(&key)), Some(ParsedKey::Shared(key.clone())));
            prop_assert_eq!(read(keys.claim(&key)), Some(ParsedKey::Claim(key.clone())));
            let incarnation = Incarnation::new(inc);
            let segment = read(keys.segment(&name, incarnation, seq));
            prop_assert_eq!(segment, Some(ParsedKey::Segment(name.clone(), incarnation)));
            prop_assert_eq!(read(keys.link(&name)), None);
            prop_assert_eq!(read(keys.epoch()), None);
        }
    }

    #[test]
    fn no_scope_or_cluster_prefix_contains_another() {
        let plain = keys("a", "b");
        for other in [keys("a/v1", "b"), keys("a", "b/c"), keys("a", "b%2Fc"), keys("a%2F", "b")] {
            assert!(!other.scope().starts_with(plain.scope()), "{other:?}");
            assert!(!plain.scope().starts_with(other.scope()), "{other:?}");
        }
    }

    #[test]
    fn segments_sort_in_numeric_order() {
        let keys = keys("a", "b");
        let name = MemberName::new("m").unwrap();
        let at = |seq| keys.segment(&name, Incarnation::new(7), seq);
        assert!(at(9) < at(10) && at(255) < at(256));
        assert!(at(1).starts_with(&keys.segments(&name, Incarnation::new(7))));
    }
}
