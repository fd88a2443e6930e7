//! Hashes everything that nodes emit, so that the trace hash also covers details that no invariant observes.

use std::{
    fmt::{self, Write as _},
    hash::{Hash, Hasher},
};

use pogo_core::{
    membership::{MembershipRequest, Put},
    node::Output,
    time::Timestamp,
};
use rustc_hash::FxHasher;

/// A running hash of outputs and timer deadlines.
#[derive(Default)]
pub(super) struct OutputHash(FxHasher);

impl OutputHash {
    /// Adds the outputs of one input, and the node's next deadline.
    pub(super) fn add(&mut self, outputs: &[Output], timeout: Option<Timestamp>) {
        (outputs.len(), timeout).hash(&mut self.0);
        for output in outputs {
            // Records and states are hashed directly: formatting is slow, and it abbreviates versions.
            match output {
                Output::Membership(id, MembershipRequest::Put(puts)) => {
                    id.hash(&mut self.0);
                    self.add_puts(puts);
                }
                Output::Membership(id, MembershipRequest::PutToQuorum(puts, size)) => {
                    (id, size).hash(&mut self.0);
                    self.add_puts(puts);
                }
                Output::Membership(id, MembershipRequest::Publish(updates)) => {
                    id.hash(&mut self.0);
                    for update in updates {
                        (&update.key, &update.value).hash(&mut self.0);
                    }
                }
                Output::StartChild(start) => {
                    let mut start = start.clone();
                    start.inherited.take().hash(&mut self.0);
                    _ = write!(self, "{start:?}");
                }
                Output::Absorb { child, run, state } => (child, run, state).hash(&mut self.0),
                other => _ = write!(self, "{other:?}"),
            }
        }
    }

    fn add_puts(&mut self, puts: &[Put]) {
        for Put { key, record, expect } in puts {
            (key, record.stamp, &record.value).hash(&mut self.0);
            _ = write!(self, "{expect:?}");
        }
    }

    pub(super) fn value(&self) -> u64 {
        self.0.finish()
    }
}

impl fmt::Write for OutputHash {
    fn write_str(&mut self, s: &str) -> fmt::Result {
        self.0.write(s.as_bytes());
        Ok(())
    }
}

impl fmt::Debug for OutputHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.value())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_covers_fields_order_and_deadline() {
        let hash = |outputs: &[Output], timeout| {
            let mut hash = OutputHash::default();
            hash.add(outputs, timeout);
            hash.value()
        };
        let outputs = [Output::ProbeAll(true), Output::Rejoin];
        let original = hash(&outputs, None);
        assert_eq!(original, hash(&outputs, None));
        assert_ne!(original, hash(&outputs, Some(Timestamp::ZERO)));
        assert_ne!(original, hash(&[Output::ProbeAll(false), Output::Rejoin], None));
        assert_ne!(original, hash(&[Output::Rejoin, Output::ProbeAll(true)], None));
    }
}
