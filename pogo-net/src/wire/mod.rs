//! The versioned, encrypted wire format. Lengths are checked before anything is allocated.
//!
//! ```text
//! datagram   version  key id   nonce   encrypted packet    tag
//! hello      "pogo"   version  key id  salt                tag
//! response   "pogo"   version  code    salt                tag
//! frame      length                    encrypted message   tag
//! ```
//!
//! A call connection starts with "pogc", and `pogo-runtime` defines the contents of its frames. One
//! that is authenticated by key pairs starts with "pogk", and has neither hello nor response.
//!
//! A [`SecurityContext`] holds the cluster name and pre-shared keys. Datagrams are encrypted with
//! XChaCha20-Poly1305 and random nonces. Streams use Noise, which replaces the response and frame
//! body above. Each direction has its own key and a counter as the nonce. Altered, replayed, dropped,
//! reordered or spliced frames therefore fail authentication.
//!
//! Without a key, the tag is a checksum that detects accidents but
//! provides no security.
//!
//! This module performs no network I/O. Callers supply the nonces, salts and message types.

mod crypto;
mod datagram;
mod frame;
mod handshake;
pub(crate) mod noise;

use pogo_core::codec::{self, MAX_MESSAGE, Refusal};

pub use self::{
    crypto::{Nonce, SecurityContext},
    frame::{FRAME_HEADER, Opener, Sealer},
    handshake::{
        ANSWER_BYTES, Dialling, HEAD_BYTES, HELLO_BYTES, Refused, Reject, Welcome,
        check_answer_head, check_hello_head, is_for_calls,
    },
    noise::fuzz as noise_fuzz,
};

/// The wire format version. Peers with different versions cannot communicate.
pub const VERSION: u8 = 1;

/// Maximum datagram size, including header and tag. It fits within common MTUs.
pub const MAX_DATAGRAM: usize = 1400;
