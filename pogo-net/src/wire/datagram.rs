//! Encrypted datagrams, each containing one packet.
//!
//! There is no replay protection, because duplicate packets are harmless.

use serde::{Serialize, de::DeserializeOwned};

use super::{
    MAX_DATAGRAM, Nonce, Refusal, SecurityContext, VERSION, codec,
    crypto::{KEY_ID, KeyId, NONCE, TAG, Tag},
};

const HEADER: usize = 1 + KEY_ID + NONCE;

impl SecurityContext {
    /// Encrypts `packet` into a datagram. `nonce` must be random and never reused.
    ///
    /// # Errors
    /// Returns [`Refusal::Oversized`] if the packet does not fit.
    pub fn seal_datagram<P: Serialize>(
        &self,
        packet: &P,
        nonce: &Nonce,
    ) -> Result<Vec<u8>, Refusal> {
        let keys = self.current()?;
        let mut datagram = Vec::with_capacity(256);
        datagram.push(VERSION);
        datagram.extend_from_slice(&keys.id);
        datagram.extend_from_slice(nonce);
        codec::encode(packet, &mut datagram)?;
        if datagram.len() + TAG > MAX_DATAGRAM {
            return Err(Refusal::Oversized);
        }
        let (_, body) = datagram.split_at_mut(HEADER);
        let tag = keys.datagrams.seal(nonce, body)?;
        datagram.extend_from_slice(&tag);
        Ok(datagram)
    }

    /// Authenticates and decrypts a datagram in place, and decodes its packet.
    ///
    /// # Errors
    /// Returns a [`Refusal`] if the datagram is malformed or fails authentication.
    pub fn open_datagram<P: DeserializeOwned>(&self, datagram: &mut [u8]) -> Result<P, Refusal> {
        if datagram.len() > MAX_DATAGRAM {
            return Err(Refusal::Oversized);
        }
        let (&mut version, rest) = datagram.split_first_mut().ok_or(Refusal::Truncated)?;
        if version != VERSION {
            return Err(Refusal::Version(version));
        }
        let (id, rest) = rest.split_first_chunk_mut::<KEY_ID>().ok_or(Refusal::Truncated)?;
        let (nonce, rest) = rest.split_first_chunk_mut::<NONCE>().ok_or(Refusal::Truncated)?;
        let (body, tag) = rest.split_last_chunk_mut::<TAG>().ok_or(Refusal::Truncated)?;
        let id: KeyId = *id;
        let tag: Tag = *tag;
        self.find(id)?.datagrams.open(nonce, body, &tag)?;
        codec::decode(body)
    }
}
