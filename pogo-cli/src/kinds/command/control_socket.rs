//! The shim's end of the control socket. It combines the agent's messages and the deadline into one instruction.

use std::{io, time::Duration};

use rustix::io::Errno;
use tokio::{io::Interest, net::UnixStream, time::timeout};

use super::{
    shim_protocol::{Control, ShimStatus},
    watchdog::{Deadline, uptime},
};

/// Maximum time between two deadline checks. Timers stop during suspend, but the deadline's clock does not.
const MAX_WAIT: Duration = Duration::from_millis(250);

/// What the shim must do with its program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Instruction {
    Run,
    Terminate,
    Kill,
}

/// The shim's connection to its agent.
#[derive(Debug)]
pub(super) struct ControlSocket {
    socket: UnixStream,
    /// Received bytes that do not form a complete line yet.
    buffer: Vec<u8>,
    deadline: Option<Deadline>,
    /// Only ever escalates.
    instruction: Instruction,
}

impl ControlSocket {
    pub(super) const fn new(socket: UnixStream, deadline: Option<Deadline>) -> Self {
        Self { socket, buffer: Vec::new(), deadline, instruction: Instruction::Run }
    }

    pub(super) fn send(&self, status: &ShimStatus) {
        status.send(&self.socket);
    }

    /// Returns the instruction that applies at the uptime `now`. Notifies the agent if the deadline stops the program.
    pub(super) fn instruction(&mut self, now: Duration) -> Instruction {
        // Read first: if only the shim was paused, renewals are waiting in the socket.
        self.receive();
        let due = match self.deadline {
            Some(deadline) if deadline.kill_at <= now => Instruction::Kill,
            Some(deadline) if deadline.terminate_at <= now => Instruction::Terminate,
            Some(_) | None => return self.instruction,
        };
        if self.instruction == Instruction::Run {
            self.send(&ShimStatus::Expired);
        }
        self.instruction = self.instruction.max(due);
        self.instruction
    }

    /// Waits until the instruction is stricter than `current`, and returns it.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub(super) async fn escalation(&mut self, current: Instruction) -> Instruction {
        if current == Instruction::Kill {
            return std::future::pending().await;
        }
        loop {
            let now = uptime();
            if self.instruction(now) > current {
                return self.instruction;
            }
            let wait = self.deadline.map_or(Duration::MAX, |deadline| {
                let next = if current == Instruction::Run {
                    deadline.terminate_at
                } else {
                    deadline.kill_at
                };
                next.saturating_sub(now).min(MAX_WAIT)
            });
            drop(timeout(wait, self.socket.readable()).await);
            // Clear tokio's readiness flag. The next iteration empties the socket.
            drop(
                self.socket
                    .try_io::<()>(Interest::READABLE, || Err(io::ErrorKind::WouldBlock.into())),
            );
        }
    }

    /// Applies all waiting messages. Bypasses tokio, whose readiness flag is stale after a pause.
    fn receive(&mut self) {
        let mut chunk = [0; 512];
        while self.instruction != Instruction::Kill {
            match rustix::io::read(&self.socket, &mut chunk) {
                Err(Errno::AGAIN) => break,
                Err(Errno::INTR) => {}
                Ok(0) | Err(_) => self.instruction = Instruction::Kill,
                Ok(len) => self.buffer.extend(chunk.iter().take(len)),
            }
        }
        while let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
            let message = serde_json::from_slice(self.buffer.drain(..=end).as_slice());
            match (message, &mut self.deadline) {
                (Ok(Control::Terminate), _) => {
                    self.instruction = self.instruction.max(Instruction::Terminate);
                }
                (Ok(Control::Renew(renewed)), Some(deadline)) => deadline.extend(renewed),
                (Ok(Control::Renew(_)), None) | (Err(_), _) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, os::unix::net};

    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn deadline(seconds: u64) -> Deadline {
        Deadline { terminate_at: at(seconds), kill_at: at(seconds + 2) }
    }

    fn connect(deadline: Option<Deadline>) -> (ControlSocket, net::UnixStream) {
        let (shim, agent) = net::UnixStream::pair().unwrap();
        shim.set_nonblocking(true).unwrap();
        (ControlSocket::new(UnixStream::from_std(shim).unwrap(), deadline), agent)
    }

    fn statuses(shim: ControlSocket, mut agent: net::UnixStream) -> Vec<ShimStatus> {
        drop(shim);
        let mut text = String::new();
        agent.read_to_string(&mut text).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[tokio::test]
    async fn status_is_sent_before_the_socket_was_ever_polled() {
        let (shim, agent) = connect(None);
        shim.send(&ShimStatus::Ended(0));
        assert_eq!(statuses(shim, agent), [ShimStatus::Ended(0)]);
    }

    #[tokio::test]
    async fn program_is_terminated_and_then_killed_without_renewals() {
        let (mut shim, agent) = connect(Some(deadline(10)));
        assert_eq!(shim.instruction(at(9)), Instruction::Run);
        assert_eq!(shim.instruction(at(10)), Instruction::Terminate);
        assert_eq!(shim.instruction(at(12)), Instruction::Kill);
        assert_eq!(statuses(shim, agent), [ShimStatus::Expired]);
    }

    #[tokio::test]
    async fn waiting_renewals_are_applied_before_the_deadline_is_checked() {
        let (mut shim, agent) = connect(Some(deadline(10)));
        for seconds in (11..=30).chain([5]) {
            Control::Renew(deadline(seconds)).send(&agent);
        }
        assert_eq!(shim.instruction(at(29)), Instruction::Run);
    }

    #[tokio::test]
    async fn deadline_also_bounds_a_requested_stop() {
        let (mut shim, agent) = connect(Some(deadline(10)));
        Control::Terminate.send(&agent);
        assert_eq!(shim.instruction(at(1)), Instruction::Terminate);
        assert_eq!(shim.instruction(at(12)), Instruction::Kill);
        assert_eq!(statuses(shim, agent), []);
    }
}
