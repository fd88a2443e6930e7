//! The idempotency keys that an entity remembers, each with the reply of its write.

use std::{collections::VecDeque, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    Response,
    json::{Raw, canonical, null},
    protocol::barriers::Barriers,
    time::Time,
};

/// An upper bound on the bytes that a stored key has besides its reply.
pub(crate) const ENTRY_BYTES: usize = 64;
/// The number of rejected keys that have a nonce of their own.
const REJECTED_KEYS: usize = 32;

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
}

/// The hash of the key, the hash of the request, the time of expiry and the reply.
///
/// If the reply has been discarded, the hash of the request is inverted. No release then mistakes `null` for the reply.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Entry(u64, u64, Time, Raw);

/// The keys, oldest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Keys(VecDeque<Entry>);

impl Keys {
    pub(crate) const NONE: Self = Self(VecDeque::new());

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns an upper bound on the stored size.
    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|it| ENTRY_BYTES + it.3.get().len()).sum()
    }

    /// Discards the oldest replies to free `bytes`. Returns `false`, and discards nothing, if they are too small for that.
    pub(crate) fn discard_replies(&mut self, mut bytes: usize) -> bool {
        let gain = |entry: &Entry| entry.3.get().len().saturating_sub(RawValue::NULL.get().len());
        if self.0.iter().map(gain).sum::<usize>() < bytes {
            return false;
        }
        for entry in &mut self.0 {
            if bytes > 0 && gain(entry) > 0 {
                bytes = bytes.saturating_sub(gain(entry));
                *entry = Entry(entry.0, !entry.1, entry.2, null());
            }
        }
        true
    }

    pub(crate) fn last_expiry(&self) -> Option<Time> {
        self.0.iter().map(|it| it.2).max()
    }

    /// Returns the response to a request whose key has been used.
    pub(crate) fn repeat(&self, key: Key, now: Time) -> Option<Response> {
        let Entry(_, request, _, reply) = self.0.iter().find(|it| it.0 == key.key && it.2 > now)?;
        Some(if *request == key.request {
            Response::Ok(Raw::clone(reply))
        } else if *request == !key.request {
            Response::ReplyLost
        } else {
            Response::KeyUsed
        })
    }

    /// Postpones the expiry of a key. Returns whether that has changed it.
    pub(crate) fn renew(&mut self, key: Key, expires: Time) -> bool {
        self.0
            .iter_mut()
            .find(|it| it.0 == key.key && it.2 < expires)
            .map(|it| it.2 = expires)
            .is_some()
    }

    pub(crate) fn expire(&mut self, now: Time) {
        self.0.retain(|it| it.2 > now);
    }

    pub(crate) fn insert(&mut self, key: Key, expires: Time, reply: Option<Raw>) {
        let request = if reply.is_some() { key.request } else { !key.request };
        self.0.push_back(Entry(key.key, request, expires, reply.unwrap_or_else(null)));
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
