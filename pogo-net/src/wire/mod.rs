//! What goes over the wire: versioned, sealed, and bounded before anything is allocated.
//!
//! ```text
//! datagram   version  key id  nonce                            sealed packet     tag
//! hello      "pogo"   version key id  salt                                       tag
//! answer     "pogo"   version code    salt                                       tag
//! frame      length                                            sealed message    tag
//! ```
//!
//! A stream for calls begins with "pogc", and its frames have bytes of the core's.
//!
//! A [`Realm`] is who may take part: a cluster's name and its key. With a key, seals are
//! XChaCha20-Poly1305: datagrams under random nonces; each direction of a stream under a key of
//! its own, made from both sides' salts, with the frame's number as its nonce. So whatever is
//! altered, repeated, left out, reordered or brought from another stream does not open. Without a
//! key the seal is a checksum over the same bytes, which tells mistakes from messages and keeps
//! nobody out.
//!
//! Nothing here does I/O or draws randomness: nonces and salts are arguments. What packets and messages are
//! is their senders' matter.

mod datagram;
mod frame;
mod handshake;
mod seal;

use pogo_core::codec;
pub use pogo_core::codec::{MAX_MESSAGE, Refusal};

pub use self::{
    frame::{FRAME_HEADER, Opener, Sealer},
    handshake::{
        ANSWER_BYTES, Dialling, HEAD_BYTES, HELLO_BYTES, Refused, Reject, Welcome,
        check_answer_head, check_hello_head, is_for_calls,
    },
    seal::{Nonce, Realm},
};

/// The version of the format; peers of different ones do not understand each other.
pub const VERSION: u8 = 1;

/// The longest datagram, seal included: below every usual MTU but jumbo-frame and loopback ones.
pub const MAX_DATAGRAM: usize = 1400;
