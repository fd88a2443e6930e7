//! Messages between the agent and a program's shim.
//!
//! They communicate over a Unix socket pair. The agent's end closes if the agent dies or the grace
//! period ends. The shim then kills all remaining processes.

use std::{
    io::{self, Read},
    os::fd::AsFd,
};

use serde::{Deserialize, Serialize};

use super::{stop::Stop, watchdog::Deadline};

/// The first message to a shim, which describes the program to start.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LaunchRequest {
    /// Name of the lock that prevents overlap with an earlier run; see
    /// [`run_lock`](super::run_lock).
    pub(super) lock: String,
    pub(super) program: String,
    pub(super) args: Vec<String>,
    /// Working directory. Defaults to the agent's.
    pub(super) dir: Option<String>,
    /// User to run as. Defaults to the agent's.
    pub(super) user: Option<String>,
    pub(super) stop: Stop,
    /// The open-file limit to restore, if the agent has raised its own.
    pub(super) open_files: Option<u64>,
    /// Initial deadline of a strict or quorum program.
    pub(super) deadline: Option<Deadline>,
}

/// A message from the agent to a running shim, sent as one line of JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Control {
    /// Send the stop signal.
    Terminate,
    /// The lease or quorum was renewed.
    Renew(Deadline),
}

impl Control {
    pub(super) fn send(self, socket: impl AsFd) {
        send_line(&self, socket);
    }
}

/// A message from the shim to the agent, sent as one line of JSON.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ShimStatus {
    /// The program could not be started, for the given reason.
    Refused(String),
    /// The program exited with this raw wait status. Its descendants may still be running.
    Ended(i32),
    /// The deadline has passed, and the shim is stopping the program.
    Expired,
    /// The program has exited by itself, and the shim is stopping its descendants.
    Leftovers,
    /// The shim has sent SIGKILL.
    Killed,
    /// The program and all its descendants have exited.
    Gone,
}

impl LaunchRequest {
    /// Encodes the request as length-prefixed JSON.
    pub(super) fn to_bytes(&self) -> io::Result<Vec<u8>> {
        let text = serde_json::to_vec(self)?;
        let len = u32::try_from(text.len()).map_err(io::Error::other)?;
        Ok([&len.to_be_bytes(), text.as_slice()].concat())
    }

    /// Reads one request without consuming any bytes after it.
    pub(super) fn read(mut line: impl Read) -> io::Result<Self> {
        let mut len = [0; 4];
        line.read_exact(&mut len)?;
        let mut text = Vec::new();
        line.take(u32::from_be_bytes(len).into()).read_to_end(&mut text)?;
        Ok(serde_json::from_slice(&text)?)
    }
}

impl ShimStatus {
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
    fn reading_a_launch_request_leaves_later_bytes() {
        let request = LaunchRequest {
            lock: "t".to_owned(),
            program: "/b".to_owned(),
            args: vec!["\n".to_owned()],
            dir: None,
            user: Some("nobody".to_owned()),
            stop: Stop::default(),
            open_files: None,
            deadline: None,
        };
        let mut sent = request.to_bytes().unwrap();
        sent.push(b'x');
        let mut line = sent.as_slice();
        assert_eq!(LaunchRequest::read(&mut line).unwrap(), request);
        assert_eq!(line, b"x");
    }
}
