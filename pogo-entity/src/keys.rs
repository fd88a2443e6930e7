//! The idempotency keys that an entity remembers, each with the reply of its write.
//!
//! A key is never forgotten before its time of expiry. After that it is *extended*: it still counts, but only while there is room.

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
    time::Duration,
};

use serde::{Deserialize, Serialize, Serializer, ser::Error};
use serde_json::value::{RawValue, to_raw_value};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    Response,
    json::{Raw, canonical, null},
    protocol::barriers::Barriers,
    time::Time,
};

pub(crate) const DEFAULT_LIFETIME: Duration = Duration::from_mins(10);
/// How long an extended key lasts after its latest use.
const EXTENDED_LIFETIME: Duration = Duration::from_hours(24);
/// The size of all keys above which none is extended. Every write stores all keys.
const EXTENDED_BYTES: usize = 16 * 1024;
/// An upper bound on the bytes that a stored key has besides its reply.
pub(crate) const ENTRY_BYTES: usize = 64;
/// The number of rejected keys that have a nonce of their own.
const REJECTED_KEYS: usize = 32;

/// Returns how long a key may outlast its expiry. A kind with a short `lifetime` wants its keys to be forgotten.
pub(crate) fn extension(lifetime: Duration) -> Duration {
    if lifetime < DEFAULT_LIFETIME {
        Duration::ZERO
    } else {
        EXTENDED_LIFETIME.saturating_sub(lifetime)
    }
}

/// The hashes of a key and of its request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Key {
    key: u64,
    request: u64,
}

impl Key {
    pub(crate) fn new(key: &str, handler: &str, args: &RawValue) -> Self {
        // A retry may list the entries of a map in another order.
        let sorted = canonical(args);
        let args = sorted.as_deref().unwrap_or_else(|_| args.get());
        let request = xxh3_64_with_seed(args.as_bytes(), xxh3_64(handler.as_bytes()));
        Self { key: xxh3_64(key.as_bytes()), request }
    }

    /// Returns the hashes of the same request under another key.
    pub(crate) fn renamed(self, key: &str) -> Self {
        Self { key: xxh3_64(key.as_bytes()), ..self }
    }
}

/// A stored key: its hash, the hash of its request, its time of expiry and its reply.
type Fields = (u64, u64, Time, Raw);

/// A key that has been used. It is immutable, so the draft and the stored contents share it.
#[derive(Debug)]
struct Entry {
    key: u64,
    /// If the reply has been discarded, this hash is inverted. No release then mistakes `null` for the reply.
    request: u64,
    expires: Time,
    reply: Raw,
    /// The stored form. Every commit stores all keys, but prints each one only once.
    json: OnceLock<Box<RawValue>>,
}

impl Entry {
    fn new((key, request, expires, reply): Fields) -> Arc<Self> {
        Arc::new(Self { key, request, expires, reply, json: OnceLock::new() })
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.reply.get().len()
    }

    fn without_reply(&self) -> Arc<Self> {
        Self::new((self.key, !self.request, self.expires, null()))
    }

    /// Returns the bytes that discarding the reply would free.
    fn spare_bytes(&self) -> usize {
        self.reply.get().len().saturating_sub(RawValue::NULL.get().len())
    }
}

impl Serialize for Entry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Some(json) = self.json.get() {
            return json.serialize(serializer);
        }

        let fields = (self.key, self.request, self.expires, &self.reply);
        let json = to_raw_value(&fields).map_err(Error::custom)?;
        self.json.get_or_init(|| json).serialize(serializer)
    }
}

/// The keys of an entity.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(from = "Vec<Fields>")]
pub(crate) struct Keys {
    /// In the order of their expiry.
    entries: VecDeque<Arc<Entry>>,
    /// An upper bound on the stored size.
    bytes: usize,
    /// The time of the latest [`expire`](Self::expire). The keys that have expired by then are the extended ones.
    checked_at: Time,
}

impl Serialize for Keys {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.entries.serialize(serializer)
    }
}

impl From<Vec<Fields>> for Keys {
    fn from(stored: Vec<Fields>) -> Self {
        let mut keys = Self::NONE;
        for fields in stored {
            keys.add(Entry::new(fields));
        }
        keys
    }
}

impl Keys {
    pub(crate) const NONE: Self =
        Self { entries: VecDeque::new(), bytes: 0, checked_at: Time::ZERO };

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns an upper bound on the stored size.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Discards the oldest replies to free `bytes`. Returns `false`, and discards nothing, if they are too small for that.
    pub(crate) fn discard_replies(&mut self, mut bytes: usize) -> bool {
        if self.entries.iter().map(|entry| entry.spare_bytes()).sum::<usize>() < bytes {
            return false;
        }

        for entry in &mut self.entries {
            let freed = entry.spare_bytes();
            if bytes > 0 && freed > 0 {
                bytes = bytes.saturating_sub(freed);
                self.bytes -= freed;
                *entry = entry.without_reply();
            }
        }
        true
    }

    pub(crate) fn last_expiry(&self) -> Option<Time> {
        self.entries.back().map(|entry| entry.expires)
    }

    /// Returns the response to a request whose key has been used, and expires after `time`.
    pub(crate) fn repeat(&self, key: Key, time: Time) -> Option<Response> {
        let entry =
            self.entries.iter().find(|entry| entry.key == key.key && entry.expires > time)?;

        Some(if entry.request == key.request {
            Response::Ok(Raw::clone(&entry.reply))
        } else if entry.request == !key.request {
            Response::ReplyLost
        } else {
            Response::KeyUsed
        })
    }

    /// Postpones the expiry of a key. Returns whether that has changed it.
    pub(crate) fn renew(&mut self, key: Key, expires: Time) -> bool {
        let index =
            self.entries.iter().position(|entry| entry.key == key.key && entry.expires < expires);
        let Some(old) = index.and_then(|index| self.remove(index)) else { return false };

        // Entries are immutable and sorted by their expiry, so the renewed key is a new entry.
        self.add(Entry::new((old.key, old.request, expires, Raw::clone(&old.reply))));
        true
    }

    /// Forgets the keys that have expired by the time `oldest`, and the extended keys that have no room.
    pub(crate) fn expire(&mut self, now: Time, oldest: Time) {
        self.checked_at = now;
        while self.entries.front().is_some_and(|entry| entry.expires <= oldest) {
            self.remove(0);
        }
        self.shrink_to(EXTENDED_BYTES);
    }

    /// Approaches a size of `bytes` at the cost of the extended keys. Their large replies are discarded first.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        if self.bytes <= bytes {
            return;
        }

        for entry in self.entries.iter_mut().take_while(|entry| entry.expires <= self.checked_at) {
            if self.bytes > bytes && entry.spare_bytes() > ENTRY_BYTES {
                self.bytes -= entry.spare_bytes();
                *entry = entry.without_reply();
            }
        }

        while self.bytes > bytes && self.forget_extended() {}
    }

    /// Forgets the oldest extended key. Returns `false` if there is none.
    pub(crate) fn forget_extended(&mut self) -> bool {
        self.entries.front().is_some_and(|entry| entry.expires <= self.checked_at)
            && self.remove(0).is_some()
    }

    pub(crate) fn insert(&mut self, key: Key, expires: Time, reply: Option<Raw>) {
        let request = if reply.is_some() { key.request } else { !key.request };
        self.add(Entry::new((key.key, request, expires, reply.unwrap_or_else(null))));
    }

    fn add(&mut self, entry: Arc<Entry>) {
        self.bytes += entry.bytes();
        // A clock or the lifetime may have changed, so the newest key need not expire last.
        let index = self.entries.partition_point(|other| other.expires <= entry.expires);
        self.entries.insert(index, entry);
    }

    fn remove(&mut self, index: usize) -> Option<Arc<Entry>> {
        self.entries.remove(index).inspect(|entry| self.bytes -= entry.bytes())
    }
}

/// Keeps a delayed attempt from being applied after a later one with its key was rejected.
///
/// A rejection stores a nonce. A request without it is told to resend with it, which only a live call can do. The nonce is
/// also the time of its own expiry.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Rejections(Barriers<u64, Time>);

impl Rejections {
    pub(crate) const fn new() -> Self {
        Self(Barriers::new(Time::ZERO))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.len() * ENTRY_BYTES
    }

    pub(crate) fn last_expiry(&self) -> Option<Time> {
        (!self.is_empty()).then(|| self.0.latest())
    }

    /// Returns the nonce with which a request must be sent again, if it may be older than a rejection of its key.
    pub(crate) fn challenge(&self, key: Key, nonce: Time, now: Time) -> Option<Time> {
        (self.0.required(key.key) > nonce.max(now)).then(|| self.0.latest())
    }

    pub(crate) fn insert(&mut self, key: Key, expires: Time) {
        let nonce = expires.max(self.0.latest().after(Duration::from_millis(1)));
        self.0.raise(key.key, nonce, REJECTED_KEYS);
    }

    pub(crate) fn expire(&mut self, now: Time) {
        if self.0.latest() <= now {
            *self = Self::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(seconds: u64) -> Time {
        Time::ZERO.after(Duration::from_secs(seconds))
    }

    #[test]
    fn keys_keep_their_stored_form_and_size_through_every_change() {
        let unordered = r#"[[1,10,3000,"first"],[2,20,1000,"second"],[3,30,2000,"third"]]"#;
        let mut keys: Keys = serde_json::from_str(unordered).unwrap();
        let stored = |keys: &Keys| {
            let json = serde_json::to_string(keys).unwrap();
            assert_eq!(serde_json::from_str::<Keys>(&json).unwrap().bytes(), keys.bytes());
            json
        };
        assert_eq!(
            stored(&keys),
            r#"[[2,20,1000,"second"],[3,30,2000,"third"],[1,10,3000,"first"]]"#
        );

        assert!(keys.renew(Key { key: 2, request: 20 }, time(4)));
        keys.expire(time(2), time(2));
        assert_eq!(stored(&keys), r#"[[1,10,3000,"first"],[2,20,4000,"second"]]"#);
        assert_eq!(keys.last_expiry(), Some(time(4)));

        assert!(keys.discard_replies(1));
        assert_eq!(stored(&keys), format!(r#"[[1,{},3000,null],[2,20,4000,"second"]]"#, !10_u64));
    }
}
