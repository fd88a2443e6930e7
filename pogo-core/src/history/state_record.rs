//! The value of `state/<id>`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    id::{BootId, Kind, StateSequence},
    packed::{PACKED_VERSION, RecordError, take_packed},
};

/// Room for the fields around the state, so that encoding does not reallocate.
const OVERHEAD_BYTES: usize = 160;

/// The fields of a state record that every release reads. Later releases append a trailer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct StateRecord {
    /// The kind that wrote the state. A child of another kind does not inherit it.
    pub(crate) kind: Kind,
    pub(crate) lineage: StateSequence,
    /// The member whose running instance should receive the state (R8).
    pub(crate) absorb_by: Option<BootId>,
    pub(crate) state: Bytes,
    /// Whether this is a checkpoint, which is retained after the next instance is ready. Encoded as
    /// an optional trailing byte.
    #[serde(skip)]
    pub(crate) is_checkpoint: bool,
}

/// The same fields, without a copy of the state.
#[derive(Deserialize)]
struct Borrowed<'a> {
    kind: Kind,
    lineage: StateSequence,
    absorb_by: Option<BootId>,
    state: &'a [u8],
}

impl StateRecord {
    /// Encodes the record without trailers.
    pub(crate) fn pack(&self) -> Result<Bytes, RecordError> {
        if self.is_checkpoint { self.pack_with_trailer(&()) } else { self.encode(&self) }
    }

    pub(crate) fn pack_with_trailer(&self, trailer: &impl Serialize) -> Result<Bytes, RecordError> {
        self.encode(&(self, self.is_checkpoint, trailer))
    }

    fn encode(&self, value: &impl Serialize) -> Result<Bytes, RecordError> {
        let mut bytes = Vec::with_capacity(self.state.len() + OVERHEAD_BYTES);
        bytes.push(PACKED_VERSION);
        postcard::to_extend(value, &mut bytes).map_err(|e| RecordError::Bytes(e.to_string()))?;
        Ok(bytes.into_boxed_slice().into())
    }

    pub(crate) fn unpack(bytes: &Bytes) -> Result<Self, RecordError> {
        Self::split(bytes).map(|(record, _)| record)
    }

    /// Decodes the record, and returns the trailer that later releases have appended.
    pub(crate) fn split(bytes: &Bytes) -> Result<(Self, &[u8]), RecordError> {
        let (Borrowed { kind, lineage, absorb_by, state }, rest) = take_packed(bytes)?;
        let (is_checkpoint, trailer) = rest.split_first().unwrap_or((&0, &[]));
        let state = bytes.slice_ref(state);
        Ok((Self { kind, lineage, absorb_by, state, is_checkpoint: *is_checkpoint == 1 }, trailer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_flag_is_appended_to_the_format_of_early_0_1_0() {
        /// The state record format of early 0.1.0.
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Former {
            kind: Kind,
            lineage: StateSequence,
            absorb_by: Option<BootId>,
            state: Bytes,
        }
        let kind = Kind::new("k").unwrap();
        let lineage = StateSequence::new(3);
        let state = Bytes::from_static(b"41");
        let record = StateRecord { kind, lineage, absorb_by: None, state, is_checkpoint: true };
        let bytes = record.pack().unwrap();
        assert_eq!(StateRecord::unpack(&bytes), Ok(record.clone()));
        let former: Former = postcard::from_bytes(&bytes[1..]).unwrap();
        assert_eq!((former.lineage, &former.state), (lineage, &record.state));
        let handed_over = StateRecord { is_checkpoint: false, ..record };
        let bytes = crate::packed::to_packed(&former).unwrap();
        assert_eq!(handed_over.pack().unwrap(), bytes);
        assert_eq!(StateRecord::unpack(&bytes), Ok(handed_over));
    }
}
