//! Encrypted connections and local address selection for Pogo's backends.
//!
//! The gossip backend uses this transport for all its traffic. Store-based backends use it for
//! direct [`calls`] between members. The other modules are internal and hidden from the
//! documentation.

#![cfg_attr(docsrs, feature(doc_cfg))]

#[doc(hidden)]
pub mod accept;
pub mod calls;
#[doc(hidden)]
pub mod local_address;
pub mod local_user;
#[doc(hidden)]
pub mod parameter;
mod silence;
#[doc(hidden)]
pub mod stream;
#[cfg(feature = "tls")]
pub mod tls;
#[doc(hidden)]
pub mod wire;

/// The `tracing` target of the transport. Calls over a store log under `pogo::calls`.
const LOG: &str = "pogo::net";

// Module paths from 0.1.0.

#[doc(hidden)]
pub use self::local_address as machine;

#[cfg(test)]
mod tests {
    use std::panic::{RefUnwindSafe, UnwindSafe};

    use super::{calls, stream, wire};

    /// Auto traits are part of the API, and `cargo-semver-checks` skips hidden modules.
    #[test]
    fn released_types_keep_their_auto_traits() {
        fn check<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>() {}

        check::<calls::Calls>();
        check::<calls::CallsConfig>();
        check::<calls::CallsUrl>();
        check::<stream::Authenticated>();
        check::<stream::SecureStream>();
        check::<stream::SecurityContexts<'_>>();
        check::<wire::Dialling>();
        check::<wire::Opener>();
        check::<wire::Sealer>();
        check::<wire::SecurityContext>();
        check::<wire::Welcome>();
    }
}
