//! Applies the wire format of [`pogo_net`] to gossip messages.

#[cfg(test)]
mod tests;

use pogo_core::codec::{self, Refusal};
use pogo_gossip::driver::{compression::decompress, link};
use pogo_net::wire::{FRAME_HEADER, Opener, Sealer};

use crate::message::Message;

/// Encodes gossip messages as encrypted frames.
#[derive(Debug)]
pub(crate) struct Encoder(pub(crate) Sealer);

/// Decodes encrypted frames into gossip messages.
#[derive(Debug)]
pub(crate) struct Decoder(pub(crate) Opener);

impl link::Encoder for Encoder {
    type Message = Message;

    fn encode(&mut self, message: &Message, out: &mut Vec<u8>) -> Result<(), Refusal> {
        self.0.seal(message, out)
    }

    fn is_part(message: &Message) -> bool {
        message.is_part()
    }
}

impl link::Decoder for Decoder {
    type Message = Message;

    fn length(&self, header: [u8; FRAME_HEADER]) -> Result<usize, Refusal> {
        self.0.length(header)
    }

    fn decode(&mut self, frame: &mut [u8]) -> Result<(Message, usize), Refusal> {
        let body = decompress(self.0.open_bytes(frame)?)?;
        Ok((codec::decode(&body)?, body.len()))
    }

    fn sign_of_life(&self) -> Message {
        Message::OwnedAck(0)
    }
}

const _: () =
    assert!(FRAME_HEADER == link::FRAME_HEADER, "links and streams must use the same framing");
