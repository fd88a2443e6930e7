//! What an agent and the keeper of a program tell each other.
//!
//! Their line is a socket with one end at each. When the agent's end closes, whether it was killed or
//! has no more patience, the keeper kills what is left.

use std::{
    io::{self, Read},
    os::fd::AsFd,
};

use serde::{Deserialize, Serialize};

use super::watchdog::Deadline;

/// What to run; the first that a keeper is told.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Order {
    /// Which runs it may not overlap with; see [`turn`](super::turn).
    pub(super) turn: String,
    pub(super) program: String,
    pub(super) args: Vec<String>,
    /// Where it runs, if not where its agent does.
    pub(super) dir: Option<String>,
    /// Whose rights it has, if not those of its agent.
    pub(super) user: Option<String>,
    /// How many files it may open, where the agent itself may open more than it was given.
    pub(super) open_files: Option<u64>,
    /// Initial deadline of a strict or quorum program.
    pub(super) deadline: Option<Deadline>,
}

/// A message from the agent to a running shim, sent as one line of JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Control {
    /// Send SIGTERM to the program and its descendants.
    Terminate,
    /// The lease or quorum was renewed.
    Renew(Deadline),
}

impl Control {
    pub(super) fn send(self, socket: impl AsFd) {
        send_line(&self, socket);
    }
}

/// What a keeper tells, a line each.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Word {
    /// Nothing could be started, and why.
    Refused(String),
    /// The program itself has ended, with this status as the system writes it.
    Ended(i32),
    /// The deadline has passed, and the shim is stopping the program.
    Expired,
    /// Nothing of it is left.
    Gone,
}

impl Order {
    /// As it is sent: its length, then JSON.
    pub(super) fn to_bytes(&self) -> io::Result<Vec<u8>> {
        let text = serde_json::to_vec(self)?;
        let len = u32::try_from(text.len()).map_err(io::Error::other)?;
        Ok([&len.to_be_bytes(), text.as_slice()].concat())
    }

    /// Takes it from the line, and nothing that follows it.
    pub(super) fn read(mut line: impl Read) -> io::Result<Self> {
        let mut len = [0; 4];
        line.read_exact(&mut len)?;
        let mut text = Vec::new();
        line.take(u32::from_be_bytes(len).into()).read_to_end(&mut text)?;
        Ok(serde_json::from_slice(&text)?)
    }
}

impl Word {
    pub(super) fn send(&self, socket: impl AsFd) {
        send_line(self, socket);
    }
}

/// Writes a short message with one system call, so that concurrent messages do not interleave.
///
/// Errors are ignored: they mean that the receiver has exited or has long stopped reading. The write bypasses tokio,
/// which refuses to write until it has polled the socket; a short-lived program can exit before that.
fn send_line(message: &impl Serialize, socket: impl AsFd) {
    if let Ok(mut line) = serde_json::to_vec(message) {
        line.push(b'\n');
        let _written = rustix::io::write(socket, &line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_is_read_without_what_follows_it() {
        let order = Order {
            turn: "t".to_owned(),
            program: "/b".to_owned(),
            args: vec!["\n".to_owned()],
            dir: None,
            user: Some("nobody".to_owned()),
            open_files: None,
            deadline: None,
        };
        let mut sent = order.to_bytes().unwrap();
        sent.push(b'x');
        let mut line = sent.as_slice();
        assert_eq!(Order::read(&mut line).unwrap(), order);
        assert_eq!(line, b"x");
    }
}
