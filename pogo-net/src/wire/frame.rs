//! Encrypted, sequenced stream frames, each containing one message.

use std::fmt;

use serde::{Serialize, de::DeserializeOwned};

use super::{
    MAX_MESSAGE, Nonce, Refusal, codec,
    crypto::{CipherContext, TAG},
    noise,
};

/// Size of a frame header, which is the body length as a little-endian `u32`.
pub const FRAME_HEADER: usize = 4;

/// Encrypts the outgoing frames of a stream.
pub struct Sealer(Cipher<noise::Encryptor>);

/// Authenticates and decrypts the incoming frames of a stream.
pub struct Opener {
    cipher: Cipher<noise::Decryptor>,
    /// The current frame size limit, which is minimal until the peer has authenticated.
    max_length: usize,
}

enum Cipher<N> {
    Noise(N),
    Plain(PlainCipher),
}

/// One direction of a stream in plaintext mode. Each frame ends with a checksum.
pub(super) struct PlainCipher {
    pub(super) cipher: CipherContext,
    /// The number of the next frame.
    pub(super) count: u64,
}

impl PlainCipher {
    fn seal(&mut self, out: &mut Vec<u8>, start: usize) -> Result<(), Refusal> {
        let framed = out.get_mut(start..).and_then(|it| it.split_first_chunk_mut::<FRAME_HEADER>());
        let (header, message) = framed.ok_or(Refusal::Truncated)?;
        *header = encode_header(message.len() + TAG)?;
        let tag = self.cipher.seal(&frame_nonce(self.count), message)?;
        self.count += 1;
        out.extend_from_slice(&tag);
        Ok(())
    }

    fn open<'a>(&mut self, frame: &'a mut [u8]) -> Result<&'a [u8], Refusal> {
        let (message, tag) = frame.split_last_chunk_mut::<TAG>().ok_or(Refusal::Truncated)?;
        self.cipher.open(&frame_nonce(self.count), message, tag)?;
        self.count += 1;
        Ok(message)
    }
}

impl Sealer {
    pub(super) const fn noise(cipher: noise::Encryptor) -> Self {
        Self(Cipher::Noise(cipher))
    }

    pub(super) const fn plain(cipher: PlainCipher) -> Self {
        Self(Cipher::Plain(cipher))
    }

    /// Appends the empty frame with which the dialler completes a plaintext handshake.
    ///
    /// # Errors
    /// Never fails in practice, because the frame is empty.
    pub fn prove(&mut self, out: &mut Vec<u8>) -> Result<(), Refusal> {
        let start = out.len();
        out.extend_from_slice(&[0; FRAME_HEADER]);
        self.close(out, start)
    }

    /// Encodes and encrypts `message`, and appends its frame to `out`.
    ///
    /// # Errors
    /// Returns [`Refusal::Oversized`] if it is too large. Nothing is appended, and the stream
    /// remains usable.
    pub fn seal<M: Serialize>(&mut self, message: &M, out: &mut Vec<u8>) -> Result<(), Refusal> {
        let start = out.len();
        out.extend_from_slice(&[0; FRAME_HEADER]);
        let closed = codec::encode(message, out).and_then(|()| self.close(out, start));
        if closed.is_err() {
            out.truncate(start);
        }
        closed
    }

    /// Encrypts raw bytes and appends their frame to `out`.
    ///
    /// # Errors
    /// Returns [`Refusal::Oversized`] if they are too large. Nothing is appended, and the stream
    /// remains usable.
    pub fn seal_bytes(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), Refusal> {
        let start = out.len();
        out.reserve(FRAME_HEADER + bytes.len() + 1 + TAG);
        out.extend_from_slice(&[0; FRAME_HEADER]);
        out.extend_from_slice(bytes);
        let closed = self.close(out, start);
        if closed.is_err() {
            out.truncate(start);
        }
        closed
    }

    /// Finishes the frame at offset `start`: sets its length, encrypts it and appends the tag.
    fn close(&mut self, out: &mut Vec<u8>, start: usize) -> Result<(), Refusal> {
        if out.len() > start + FRAME_HEADER + MAX_MESSAGE {
            return Err(Refusal::Oversized);
        }
        match &mut self.0 {
            Cipher::Noise(cipher) => cipher.seal(out, start),
            Cipher::Plain(cipher) => cipher.seal(out, start),
        }
    }
}

impl Opener {
    pub(super) const fn noise(cipher: noise::Decryptor) -> Self {
        Self { cipher: Cipher::Noise(cipher), max_length: noise::MAX_FRAME }
    }

    /// Creates the dialler's opener. The acceptor was authenticated by its handshake response.
    pub(super) const fn authenticated(cipher: PlainCipher) -> Self {
        Self { cipher: Cipher::Plain(cipher), max_length: MAX_MESSAGE + TAG }
    }

    /// Creates the acceptor's opener, which first expects the dialler's authentication frame.
    pub(super) const fn unauthenticated(cipher: PlainCipher) -> Self {
        Self { cipher: Cipher::Plain(cipher), max_length: TAG }
    }

    /// Returns the body length encoded in `header`.
    ///
    /// # Errors
    /// Returns a [`Refusal`] if the length is shorter than a tag or exceeds the limit. Before
    /// authentication, only an empty message is allowed.
    pub fn length(&self, header: [u8; FRAME_HEADER]) -> Result<usize, Refusal> {
        match usize::try_from(u32::from_le_bytes(header)) {
            Ok(length) if length < TAG => Err(Refusal::Truncated),
            Ok(length) if length <= self.max_length => Ok(length),
            Ok(_) | Err(_) => Err(Refusal::Oversized),
        }
    }

    /// Verifies the body of the dialler's authentication frame and lifts the size limit.
    ///
    /// # Errors
    /// Returns a [`Refusal`] if the frame fails authentication or is not empty.
    pub fn check_proof(&mut self, frame: &mut [u8]) -> Result<(), Refusal> {
        match self.unseal(frame)? {
            [] => {
                self.max_length = MAX_MESSAGE + TAG;
                Ok(())
            }
            [..] => Err(Refusal::Malformed),
        }
    }

    /// Decrypts the next frame body in place and decodes its message.
    ///
    /// # Errors
    /// Returns a [`Refusal`] if the frame is invalid. The stream must then be closed.
    pub fn open<M: DeserializeOwned>(&mut self, frame: &mut [u8]) -> Result<M, Refusal> {
        codec::decode(self.unseal(frame)?)
    }

    /// Decrypts the next frame body in place and returns the plaintext.
    ///
    /// # Errors
    /// Returns a [`Refusal`] if the frame is invalid. The stream must then be closed.
    pub fn open_bytes<'a>(&mut self, frame: &'a mut [u8]) -> Result<&'a [u8], Refusal> {
        self.unseal(frame)
    }

    fn unseal<'a>(&mut self, frame: &'a mut [u8]) -> Result<&'a [u8], Refusal> {
        match &mut self.cipher {
            Cipher::Noise(cipher) => cipher.open(frame),
            Cipher::Plain(cipher) => cipher.open(frame),
        }
    }
}

/// Encodes the header of a frame whose body has `length` bytes.
pub(super) fn encode_header(length: usize) -> Result<[u8; FRAME_HEADER], Refusal> {
    u32::try_from(length).map(u32::to_le_bytes).map_err(|_error| Refusal::Oversized)
}

/// Returns the nonce for frame number `count`, which is unique under the stream's key.
fn frame_nonce(count: u64) -> Nonce {
    let mut nonce = Nonce::default();
    for (place, byte) in nonce.iter_mut().zip(count.to_le_bytes()) {
        *place = byte;
    }
    nonce
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealer").finish_non_exhaustive()
    }
}

impl fmt::Debug for Opener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opener").finish_non_exhaustive()
    }
}
