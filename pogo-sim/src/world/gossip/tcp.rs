//! A model of TCP streams, which are ordered and lossless while established.
//!
//! Data sent into a partition waits. It arrives after healing, unless the sender times out first.
//! In that case, the receiver finds out only when it next sends. A killed process closes its
//! streams at once, but a powered-off machine does not.
//!
//! A rejecting firewall resets streams and refuses connections on behalf of the target. A firewall
//! that has lost a stream's state drops that stream's data permanently.
//!
//! With limited bandwidth, messages wait in a send queue, and the stream closes if that overflows.

use std::{collections::VecDeque, time::Duration};

use pogo_core::time::Timestamp;
use pogo_gossip::{
    engine::{DialError, Input, LinkId, Target},
    message::Message,
    timing::Timing,
};

use super::{
    Endpoint, MachineIndex, Net, Step,
    bandwidth::{SendQueue, Transmission},
};

/// The initial delay before retransmitting an unanswered connection request. It doubles each time.
const SYN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The default TCP retransmission timeout of a stream whose data a firewall drops.
const HALF_OPEN: Duration = Duration::from_mins(15);

/// One end of a stream.
#[derive(Debug)]
pub(super) struct End {
    index: MachineIndex,
    /// The machine's reboot count when the stream was created.
    reboots: u64,
    /// Whether the process still has this end open.
    is_open: bool,
    /// The data in flight to this end, in order.
    inbox: VecDeque<(Timestamp, Item)>,
    last: Timestamp,
    outbox: SendQueue,
    /// Whether the data in `inbox` is waiting for retransmission.
    waits: bool,
    /// The number of stalls so far, used to ignore outdated timeouts.
    wait: u64,
    /// Whether a firewall drops what is sent here.
    is_forgotten: bool,
}

/// A connection attempt in progress.
#[derive(Debug)]
pub(super) struct Dial {
    from: MachineIndex,
    start: u64,
    to: Option<MachineIndex>,
    target: Target,
}

/// An item in flight on a stream.
#[derive(Debug)]
enum Item {
    /// The peer accepted the connection.
    Answer,
    Message(Message),
    /// The peer closed the stream.
    End,
}

/// How the streams of a process end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// The streams close after delivering all sent data.
    Orderly,
    /// The operating system closes or resets each stream, chosen at random.
    Killed,
    /// The peers are not notified.
    Silent,
}

/// Returns the connect timeout for a timing preset.
fn connect_timeout(timing: &Timing) -> Duration {
    if timing.detection <= Timing::LOCAL.detection {
        Duration::from_millis(250)
    } else if timing.detection <= Timing::LAN.detection {
        Duration::from_secs(1)
    } else {
        Duration::from_secs(3)
    }
}

/// Returns the opposite end of a stream. The connecting end has an even ID and its peer the next.
const fn other(link: LinkId) -> LinkId {
    LinkId(link.0 ^ 1)
}

impl<E: Endpoint> Net<E> {
    pub(super) fn dial(&mut self, from: MachineIndex, start: u64, target: Target) {
        self.dialled += 1;
        let link = LinkId(self.dialled * 2);
        let to = self.target(from, target);
        self.dials.insert(link, Dial { from, start, to, target });
        let clog = to.map_or(Duration::ZERO, |to| self.link_faults.delay(from, to));
        let latency = self.sampler.one_way(from) + clog;
        self.add(latency, Step::Connect { link, tries: 0 });
        let timeout = connect_timeout(&self.timing);
        self.add(timeout, Step::DialTimeout(link));
    }

    pub(super) fn connect(&mut self, link: LinkId, tries: u32) {
        let Some(Dial { from, to, .. }) = self.dials.get(&link) else { return };
        let (from, Some(to)) = (*from, *to) else { return };
        let is_refused = self.link_faults.refuses(from, to);
        let is_answered = is_refused || !self.link_faults.refuses(to, from);
        if !self.reaches(from, to) || self.link_faults.is_cut(to, from) || !is_answered {
            self.add(SYN_RETRY_DELAY * 2_u32.pow(tries), Step::Connect { link, tries: tries + 1 });
            return;
        }
        let latency = self.sampler.one_way(to) + self.link_faults.delay(to, from);
        let is_down = self.machines.get(to).is_none_or(|machine| machine.running.is_none());
        if is_refused || is_down {
            // The real transport confirms a refusal with a UDP probe before it reports `Refused`.
            let error = if is_down || self.link_faults.refuses_all(from, to) {
                DialError::Refused
            } else {
                DialError::Unreachable("refused on the way".to_owned())
            };
            self.add(latency, Step::Refused(link, error));
            return;
        }
        for (link, index) in [(link, from), (other(link), to)] {
            let reboots = self.reboots(index);
            self.ends.insert(link, End::new(index, reboots));
        }
        self.push(link, latency, Item::Answer);
        self.handle(to, Input::LinkUp { link: other(link), dialled: None });
    }

    /// Fails a connection attempt and notifies the engine that made it.
    pub(super) fn end_dial(&mut self, link: LinkId, error: DialError) {
        let Some(dial) = self.dials.remove(&link) else { return };
        if let Some(end) = self.ends.get_mut(&link) {
            end.is_open = false;
        }
        let machine = self.machines.get(dial.from);
        let running = machine.and_then(|machine| machine.running.as_ref());
        if running.is_some_and(|running| running.start == dial.start) {
            self.handle(dial.from, Input::DialFailed { target: dial.target, error });
        }
    }

    pub(super) fn send(&mut self, link: LinkId, message: Message) {
        let Some(end) = self.ends.get(&link).filter(|end| end.is_open) else { return };
        let from = end.index;
        let message = self.message(from, message);
        let latency = self.sampler.stream_latency(from) + self.extra(link);
        let Some(transmission) = self.transmit(link, &message) else {
            self.add(Duration::ZERO, Step::Overflow(from, link));
            return self.add(latency, Step::Reset(other(link)));
        };
        for after in transmission.partial_frames() {
            self.push(other(link), latency + after, Item::Message(Message::OwnedAck(0)));
        }
        self.push(other(link), latency + transmission.end, Item::Message(message));
    }

    /// Adds a message to the send queue. If that overflows, closes this end and returns `None`.
    fn transmit(&mut self, link: LinkId, message: &Message) -> Option<Transmission> {
        let Some(bandwidth) = self.bandwidth else { return Some(Transmission::default()) };
        let bytes = postcard::to_vec(message).map_or(0, |bytes| bytes.len());
        let end = self.ends.get_mut(&link)?;
        let transmission = end.outbox.push(self.now, bytes, bandwidth);
        end.is_open = transmission.is_some();
        transmission
    }

    /// Closes one end of a stream gracefully.
    pub(super) fn close(&mut self, link: LinkId) {
        let Some(end) = self.ends.get_mut(&link).filter(|end| end.is_open) else { return };
        end.is_open = false;
        let from = end.index;
        let latency = self.sampler.stream_latency(from) + self.extra(link);
        self.push(other(link), latency, Item::End);
    }

    /// Returns the extra latency from this end of the stream to the other.
    fn extra(&self, link: LinkId) -> Duration {
        match (self.ends.get(&link), self.ends.get(&other(link))) {
            (Some(from), Some(to)) => self.link_faults.delay(from.index, to.index),
            _ => Duration::ZERO,
        }
    }

    /// Closes all streams of an exiting process.
    pub(super) fn close_all(&mut self, index: MachineIndex, ending: Ending) {
        self.dials.retain(|_, dial| dial.from != index);
        for (link, _) in self.ends_where(|_, end| end.index == index && end.is_open) {
            let orderly = match ending {
                Ending::Orderly => true,
                Ending::Killed => self.sampler.ends_orderly(index),
                Ending::Silent => false,
            };
            if orderly {
                self.close(link);
                continue;
            }
            if let Some(end) = self.ends.get_mut(&link) {
                end.is_open = false;
            }
            if ending == Ending::Killed {
                let latency = self.sampler.one_way(index);
                self.add(latency, Step::Reset(other(link)));
            }
        }
    }

    /// Delivers the items that are due at this end, in order.
    pub(super) fn arrive(&mut self, link: LinkId) {
        while let Some(end) = self.ends.get(&link) {
            let is_due = end.inbox.front().is_some_and(|(at, _)| *at <= self.now);
            if end.waits || !is_due {
                return;
            }
            let to = end.index;
            let Some(from) = self.ends.get(&other(link)).map(|sender| sender.index) else { return };
            if end.is_forgotten || !self.reaches(from, to) {
                self.wait(link, from);
                return;
            }
            let Some(end) = self.ends.get_mut(&link) else { return };
            let is_open = end.is_open;
            match end.inbox.pop_front().map(|(_, item)| item) {
                Some(Item::End) => self.shut(link),
                _ if !is_open => {
                    end.inbox.clear();
                    let latency = self.sampler.one_way(to);
                    self.add(latency, Step::Reset(other(link)));
                }
                Some(Item::Answer) => {
                    let dialled = self.dials.remove(&link).map(|dial| dial.target);
                    self.handle(to, Input::LinkUp { link, dialled });
                }
                Some(Item::Message(message)) => {
                    self.handle(to, Input::Received { link, message });
                }
                None => return,
            }
        }
    }

    /// Stalls delivery to this end and starts the sender's retransmission timeout.
    fn wait(&mut self, link: LinkId, from: MachineIndex) {
        let stream_timeout = self.sampler.stream_timeout(from);
        let Some(end) = self.ends.get_mut(&link) else { return };
        let stream_timeout = if end.is_forgotten { HALF_OPEN } else { stream_timeout };
        end.waits = true;
        end.wait += 1;
        let wait = end.wait;
        self.add(stream_timeout, Step::Break(link, wait));
    }

    /// Schedules retransmission on every stalled stream whose receiver is reachable again.
    pub(super) fn resend_all(&mut self) {
        for (link, to) in self.ends_where(|_, end| end.waits && !end.is_forgotten) {
            let sender = self.ends.get(&other(link)).map(|end| end.index);
            if let Some(from) = sender.filter(|from| self.reaches(*from, to)) {
                let pause = self.sampler.pause(from);
                self.add(pause, Step::Resend(link));
            }
        }
    }

    pub(super) fn resend(&mut self, link: LinkId) {
        let Some(sender) = self.ends.get(&other(link)) else { return };
        let is_lost = self.reboots(sender.index) != sender.reboots;
        let Some(end) = self.ends.get_mut(&link) else { return };
        end.waits = false;
        if is_lost {
            end.inbox.clear();
        }
        self.arrive(link);
    }

    /// Handles a retransmission timeout: closes the sender's end if the stream is still stalled.
    pub(super) fn break_off(&mut self, link: LinkId, wait: u64) {
        let Some(end) = self.ends.get_mut(&link) else { return };
        if end.waits && end.wait == wait {
            end.waits = false;
            end.inbox.clear();
            self.shut(other(link));
        }
    }

    /// Delivers a TCP reset to this end, unless the network drops it.
    pub(super) fn reset(&mut self, link: LinkId) {
        let (Some(end), Some(sender)) = (self.ends.get(&link), self.ends.get(&other(link))) else {
            return;
        };
        if !end.is_forgotten && self.reaches(sender.index, end.index) {
            if let Some(end) = self.ends.get_mut(&link) {
                end.inbox.clear();
            }
            self.shut(link);
        }
    }

    /// Resets both ends of all streams between two machines.
    pub(super) fn reset_between(&mut self, one: MachineIndex, another: MachineIndex) {
        for (link, index) in self.ends_between(one, another) {
            let latency = self.sampler.one_way(index);
            self.add(latency, Step::Reset(link));
        }
    }

    /// Makes the established streams between two machines drop all data silently.
    pub(super) fn forget_between(&mut self, one: MachineIndex, another: MachineIndex) {
        for (link, _) in self.ends_between(one, another) {
            if let Some(end) = self.ends.get_mut(&link) {
                end.is_forgotten = true;
            }
        }
    }

    /// Returns both ends of each stream between two machines, each with its machine.
    fn ends_between(
        &self,
        one: MachineIndex,
        another: MachineIndex,
    ) -> Vec<(LinkId, MachineIndex)> {
        self.ends_where(|link, end| {
            let there = self.ends.get(&other(link)).map(|end| end.index);
            [(one, Some(another)), (another, Some(one))].contains(&(end.index, there))
        })
    }

    /// Returns the stream ends that match a predicate, with their machines, in deterministic order.
    fn ends_where(&self, holds: impl Fn(LinkId, &End) -> bool) -> Vec<(LinkId, MachineIndex)> {
        let ends = self.ends.iter().filter(|(link, end)| holds(**link, end));
        let mut ends: Vec<_> = ends.map(|(link, end)| (*link, end.index)).collect();
        ends.sort_unstable();
        ends
    }

    /// Closes this end immediately and notifies its engine.
    fn shut(&mut self, link: LinkId) {
        let Some(end) = self.ends.get_mut(&link) else { return };
        let index = end.index;
        let was_open = end.is_open;
        end.is_open = false;
        if self.dials.contains_key(&link) {
            self.end_dial(link, DialError::Unreachable("closed while dialling".to_owned()));
        } else if was_open {
            self.handle(index, Input::LinkDown(link));
        }
        let is_over = |link| self.ends.get(&link).is_none_or(|end| !end.is_open);
        if is_over(link) && is_over(other(link)) {
            self.ends.remove(&link);
            self.ends.remove(&other(link));
        }
    }

    fn push(&mut self, link: LinkId, latency: Duration, item: Item) {
        let at = self.now + latency;
        let Some(end) = self.ends.get_mut(&link) else { return };
        let at = at.max(end.last);
        end.last = at;
        end.inbox.push_back((at, item));
        self.add_at(at, Step::Arrive(link));
    }

    fn reboots(&self, index: MachineIndex) -> u64 {
        self.machines.get(index).map_or(0, |machine| machine.reboots)
    }
}

impl End {
    const fn new(index: MachineIndex, reboots: u64) -> Self {
        Self {
            index,
            reboots,
            is_open: true,
            inbox: VecDeque::new(),
            last: Timestamp::ZERO,
            outbox: SendQueue::EMPTY,
            waits: false,
            wait: 0,
            is_forgotten: false,
        }
    }
}
