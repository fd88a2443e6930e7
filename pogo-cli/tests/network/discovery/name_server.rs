//! A minimal DNS server that resolves every name to a configurable list of addresses.

use std::{
    net::{Ipv4Addr, UdpSocket},
    sync::{Arc, Mutex},
    thread,
};

use crate::namespace::Namespace;

/// Length of a DNS message header in bytes.
const HEADER: usize = 12;
const TYPE_A: u16 = 1;

/// A DNS server that runs until the test process exits.
#[derive(Debug, Clone, Default)]
pub(super) struct NameServer(Arc<Mutex<Vec<Ipv4Addr>>>);

impl NameServer {
    /// Starts the server on `machine` with an empty address list.
    pub(super) fn start(machine: &Namespace, address: Ipv4Addr) -> Self {
        let socket = machine.inside(move || UdpSocket::bind((address, 53)).expect("a free port"));
        let server = Self::default();
        let answering = server.clone();
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((length, from)) = socket.recv_from(&mut query) {
                let answer = answering.answer(&query[..length]);
                // Ignore send errors: the client may have exited.
                drop(answer.map(|answer| socket.send_to(&answer, from)));
            }
        });
        server
    }

    /// Sets the addresses that later queries resolve to.
    pub(super) fn set(&self, addresses: impl IntoIterator<Item = Ipv4Addr>) {
        *self.0.lock().expect("lock poisoned") = addresses.into_iter().collect();
    }

    /// Builds a DNS response (RFC 1035, section 4), regardless of the queried name.
    fn answer(&self, query: &[u8]) -> Option<Vec<u8>> {
        let labels = query.get(HEADER..)?;
        let end = HEADER + labels.iter().position(|byte| *byte == 0)? + 1;
        let kind = u16::from_be_bytes([*query.get(end)?, *query.get(end + 1)?]);
        let addresses = self.0.lock().expect("lock poisoned").clone();
        let given = if kind == TYPE_A { &addresses[..] } else { &[] };
        // NXDOMAIN applies to all record types.
        let flags: u16 = if addresses.is_empty() { 0x8583 } else { 0x8580 };
        let mut answer = query.get(..2)?.to_vec();
        for number in [flags, 1, u16::try_from(given.len()).ok()?, 0, 0] {
            answer.extend(number.to_be_bytes());
        }
        answer.extend(query.get(HEADER..end + 4)?);
        for address in given {
            // Pointer to the queried name, type A, class IN, TTL 0, data length 4.
            answer.extend([0xc0, 0x0c, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
            answer.extend(address.octets());
        }
        Some(answer)
    }
}
