//! The idempotency keys that an entity remembers, each with the reply of its write.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{Request, Response, stored::Time, wire::Raw};

/// An upper bound on the bytes that a stored key has besides its reply.
const ENTRY_BYTES: usize = 64;

/// The hashes of a key and of its request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Key {
    key: u64,
    request: u64,
}

impl Key {
    pub(crate) fn of(request: &Request) -> Option<Self> {
        let key = xxh3_64(request.key.as_ref()?.as_bytes());
        // A retry may list the entries of a map in another order.
        let sorted = serde_json::from_str::<Value>(request.args.get()).map(|mut args| {
            args.sort_all_objects();
            args.to_string()
        });
        let args = sorted.as_deref().unwrap_or_else(|_| request.args.get());
        let request = xxh3_64_with_seed(args.as_bytes(), xxh3_64(request.name.as_bytes()));
        Some(Self { key, request })
    }
}

/// The hash of the key, the hash of the request, the time of expiry and the reply.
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

    /// Returns an upper bound on the stored size, with a further key for `reply`.
    pub(crate) fn bytes_with(&self, reply: Option<&Raw>) -> usize {
        self.0.iter().map(|it| &it.3).chain(reply).map(|it| ENTRY_BYTES + it.get().len()).sum()
    }

    pub(crate) fn last_expiry(&self) -> Option<Time> {
        self.0.iter().map(|it| it.2).max()
    }

    /// Returns the response to a request whose key has been used.
    pub(crate) fn repeat(&self, key: Key, now: Time) -> Option<Response> {
        let Entry(_, request, _, reply) = self.0.iter().find(|it| it.0 == key.key && it.2 > now)?;
        Some(if *request == key.request {
            Response::Ok(Raw::clone(reply))
        } else {
            Response::invalid("its key has been used for a different request".to_owned())
        })
    }

    pub(crate) fn expire(&mut self, now: Time) {
        self.0.retain(|it| it.2 > now);
    }

    pub(crate) fn insert(&mut self, key: Key, expires: Time, reply: Raw) {
        self.0.push_back(Entry(key.key, key.request, expires, reply));
    }
}
