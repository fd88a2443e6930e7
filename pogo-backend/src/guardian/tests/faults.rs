//! The faults of the model. Most of them aim at one member and its guardian.

use std::time::Duration;

use super::model::{STORE, World};

const KINDS: usize = 10;

impl World {
    /// Runs a random series of faults, and returns the number of expulsions.
    pub(super) fn run_with_faults(mut self) -> usize {
        // A few kinds per run reach deeper states than all of them together.
        let kinds: Vec<_> = (0..2 + self.rng.below(4)).map(|_| self.rng.below(KINDS)).collect();

        for _ in 0..4 + self.rng.below(8) {
            let pause = self.random_duration(&[50, 300, 1_000, 3_000]);
            self.run_for(pause);

            let kind = kinds[self.rng.below(kinds.len())];
            self.inject(kind);
        }

        self.run_for(self.ttl * 2);
        self.expelled.len()
    }

    fn inject(&mut self, kind: usize) {
        let member = self.rng.below(self.members.len());
        let stream = self.members[member].session.as_ref().and_then(|session| session.stream);
        let guardian = stream.map_or(member, |stream| self.streams[stream].peer.0);
        let either = [member, guardian][self.rng.below(2)];
        let duration = self.random_duration(&[300, 1_000, 2_000, 4_000, 8_000, 20_000]);

        match kind {
            0 => self.cut(member, STORE, duration),
            1 => self.cut(member, guardian, duration),
            2 => self.isolate(member, duration),
            3 => self.members[either].frozen_until = self.now + duration,
            4 => self.members[either].session = None,
            5 => self.roll_back(duration / 4),
            // The guardian's request is delayed, and the member is heard again meanwhile.
            6 => {
                let isolation = self.random_duration(&[2_000, 3_000]);
                self.isolate(member, isolation);
                self.cuts.insert((guardian, STORE), (self.now + isolation + duration, true));
            }
            // The stream breaks, perhaps while the store is out of reach.
            7 => {
                if self.rng.below(2) == 0 {
                    self.cut(member, STORE, duration);
                }
                self.break_stream(member);
            }
            // The store loses the counter that has defeated a guardian.
            8 => {
                self.break_stream(member);
                self.run_for(Duration::from_millis(200));
                self.roll_back(Duration::from_millis(300));
                self.cut(member, STORE, duration);
            }
            // The member's peers are gone for so long that only its lease applies.
            _ => {
                let until = self.now + self.ttl * 2 + duration;
                self.members.iter_mut().for_each(|peer| peer.frozen_until = until);
                self.members[member].frozen_until = self.now;
                self.run_for(until.since(self.now));
            }
        }
    }

    /// Returns between half and one and a half of one of these times.
    fn random_duration(&mut self, millis: &[usize]) -> Duration {
        let mean = millis[self.rng.below(millis.len())];
        Duration::from_millis((mean / 2 + self.rng.below(mean)) as u64)
    }

    /// Drops or delays the messages in one direction, or in both.
    fn cut(&mut self, one: usize, other: usize, duration: Duration) {
        let fault = (self.now + duration, self.rng.below(2) == 0);
        let links = [(one, other), (other, one)];

        for link in [&links[..1], &links[1..], &links[..]][self.rng.below(3)] {
            self.cuts.insert(*link, fault);
        }
    }

    fn isolate(&mut self, member: usize, duration: Duration) {
        for other in (0..self.members.len()).chain([STORE]) {
            self.cut(member, other, duration);
        }
    }

    fn break_stream(&mut self, member: usize) {
        let now = self.clock(member, self.now);
        if let Some(session) = &mut self.members[member].session {
            session.holder.on_closed(now);
        }
    }
}
