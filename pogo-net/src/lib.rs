//! Encrypted connections and local address selection for Pogo's backends.
//!
//! The gossip backend uses this transport for all its traffic. Store-based backends use it for
//! direct [`calls`] between members. The other modules are internal and hidden from the
//! documentation.

#[doc(hidden)]
pub mod accept;
pub mod calls;
#[doc(hidden)]
pub mod local_address;
#[doc(hidden)]
pub mod stream;
#[cfg(feature = "tls")]
pub mod tls;
#[doc(hidden)]
pub mod wire;

// Module paths from 0.1.0.

#[doc(hidden)]
pub use self::local_address as machine;
