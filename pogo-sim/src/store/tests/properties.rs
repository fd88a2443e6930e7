//! Property tests that run random operations and faults against the store model.

use pogo_core::membership::DownReason;

use super::*;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const CLAIMS: [&str; 2] = ["x", "y"];

/// The state of one randomized test run.
struct History {
    fixture: Fixture,
    draws: Draws,
    drawn: u64,
    /// The current session of each process, indexed like `NAMES`.
    sessions: [Option<SessionId>; 4],
    /// The highest fencing token granted for each lock.
    highest: BTreeMap<&'static str, u64>,
    /// Records that were acknowledged since data was last lost.
    acknowledged: BTreeMap<String, u64>,
    open: BTreeMap<RequestId, (SessionId, Asked)>,
    hlc: u64,
    /// The number of acknowledged writes and granted locks that were checked.
    judged: u64,
}

#[derive(Debug, Clone)]
enum Asked {
    Put(String, u64),
    Claim(&'static str),
    Other,
}

impl History {
    fn new(seed: u64) -> Self {
        let draws = Draws::new(seed);
        let strength =
            if seed.is_multiple_of(2) { Strength::Linearizable } else { Strength::BestEffort };
        let config = StoreConfig {
            strength,
            lease_ttl: TTL,
            latency: Duration::from_millis(draws.below("l", "", 0, 60)),
            delay: Duration::from_millis(draws.below("d", "", 0, 60)),
            lost_replies: 50,
            seed,
            ..StoreConfig::default()
        };
        Self {
            fixture: Fixture::with(config),
            draws,
            drawn: 0,
            sessions: [None; 4],
            highest: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            open: BTreeMap::new(),
            hlc: 0,
            judged: 0,
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.drawn += 1;
        self.draws.below("history", "", self.drawn, bound)
    }

    fn place(&mut self) -> usize {
        usize::try_from(self.below(4)).unwrap()
    }

    fn step(&mut self) {
        let place = self.place();
        let member = name(NAMES[place]);
        let now = self.fixture.now;
        let boot = u128::try_from(place).unwrap() + 1;
        match (self.below(27), self.sessions[place]) {
            (0..=4, None) => {
                let choice = NameChoice::Exactly(member);
                self.sessions[place] = Some(self.fixture.ask_to_join(choice, boot));
            }
            (0..=2, Some(session)) => self.put(session),
            (3..=6, Some(session)) => {
                let claim = CLAIMS[usize::try_from(self.below(2)).unwrap()];
                let request = MembershipRequest::Acquire(vec![Key::new(claim)]);
                self.ask(session, request, Asked::Claim(claim));
            }
            (7..=8, Some(session)) => {
                let claim = CLAIMS[usize::try_from(self.below(2)).unwrap()];
                let request = MembershipRequest::Release(vec![Key::new(claim)]);
                self.ask(session, request, Asked::Other);
            }
            (9..=10, Some(session)) => self.ask(session, owned("k", "v"), Asked::Other),
            (22, Some(session)) => {
                let paused = self.below(2) == 0;
                self.fixture.store.set_paused(now, session, paused);
            }
            (what, _) => self.disturb(what, &member),
        }
        let pause = self.below(600);
        self.fixture.run(pause);
        self.judge();
    }

    /// Injects or ends the store fault selected by `what`.
    fn disturb(&mut self, what: u64, member: &MemberName) {
        let now = self.fixture.now;
        match what {
            11 => {
                let cut = self.below(2) == 0;
                self.fixture.store.set_cut_off(now, member, cut);
            }
            12 => {
                let out = self.below(3) == 0;
                self.fixture.store.set_outage(now, out);
            }
            13 => self.fixture.store.lose_events(now, member),
            14 => self.fixture.store.compact(),
            15 => self.fixture.store.evict(now, member),
            16 => {
                let by = self.below(2) * 700;
                self.fixture.store.set_stale(now, member, Duration::from_millis(by));
            }
            17 if self.below(6) == 0 => self.lose(StoreModel::wipe),
            18 if self.below(3) == 0 => self.fixture.store.back_up(),
            19 if self.below(6) == 0 => self.lose(|store, now| _ = store.restore(now)),
            24 if self.below(6) == 0 => self.lose(|store, now| _ = store.restore_above(now)),
            25 => self.fixture.store.hang(member),
            26 => {
                let full = self.below(5) == 0;
                self.fixture.store.set_full(now, full);
            }
            20 if self.below(3) == 0 => {
                let lost = self.below(6);
                if self.fixture.store.server.strength == Strength::BestEffort {
                    self.acknowledged.clear();
                }
                self.fixture.store.fail_over(now, lost);
            }
            21 if self.below(3) == 0 => self.fixture.store.heal(now),
            23 => {
                let denied = self.below(2) == 0;
                self.fixture.store.set_denied(now, member, denied);
            }
            _ => {}
        }
    }

    fn lose(&mut self, how: fn(&mut StoreModel, Timestamp)) {
        self.acknowledged.clear();
        let now = self.fixture.now;
        how(&mut self.fixture.store, now);
    }

    fn put(&mut self, session: SessionId) {
        self.hlc += 1;
        let hlc = self.hlc;
        let key = format!("s{}", self.below(3));
        let request = MembershipRequest::Put(vec![put(&key, hlc, Expect::Newer)]);
        self.ask(session, request, Asked::Put(key, hlc));
    }

    fn ask(&mut self, session: SessionId, request: MembershipRequest, asked: Asked) {
        let generation = self.fixture.store.server.generation;
        let id = self.fixture.send(session, request);
        assert_eq!(generation, self.fixture.store.server.generation);
        self.open.insert(id, (session, asked));
    }

    fn judge(&mut self) {
        for (session, told) in std::mem::take(&mut self.fixture.told) {
            for told in told {
                self.receive(session, told);
            }
        }
        for (key, hlc) in &self.acknowledged {
            let there = self.fixture.store.record(&Key::new(key.as_str()));
            let there = there.map(|record| record.stamp.version.hlc);
            assert!(there >= Some(*hlc), "{key} is at {there:?}, but {hlc} was acknowledged");
        }
        // A client's lease deadline must not be later than the server's, unless data was lost.
        for place in 0..4 {
            let Some(session) = self.sessions[place] else { continue };
            let renewed = self.fixture.store.renewed(self.fixture.now, session);
            let lease = self.fixture.store.server.lease(session);
            let client = self.fixture.store.clients.get(&session);
            let knows = client
                .is_some_and(|client| client.generation == self.fixture.store.server.generation);
            if let (Some(renewed), Some(lease), true) = (renewed, lease, knows) {
                assert!(
                    renewed + TTL <= lease.until,
                    "the client's deadline must not exceed the server's"
                );
            }
        }
    }

    fn receive(&mut self, session: SessionId, told: Told) {
        match told {
            Told::Refused(_) | Told::Event(Event::Evicted) => {
                for place in &mut self.sessions {
                    place.take_if(|it| *it == session);
                }
            }
            Told::Answer(id, answer) => {
                let (of, asked) =
                    self.open.remove(&id).expect("each request gets exactly one response");
                assert_eq!(of, session);
                match (asked, answer) {
                    (Asked::Put(key, hlc), Answer::Put(outcomes)) => {
                        let applied = outcomes == [PutOutcome::Applied];
                        // A write applied before data loss may be acknowledged just after it.
                        let there = self.fixture.store.record(&Key::new(key.as_str()));
                        if applied && there.is_some_and(|it| it.stamp.version.hlc >= hlc) {
                            self.acknowledged.insert(key, hlc);
                            self.judged += 1;
                        }
                    }
                    (Asked::Claim(claim), Answer::Acquired(outcomes)) => {
                        if let [ClaimOutcome::Held { token }] = outcomes[..] {
                            let highest = self.highest.entry(claim).or_default();
                            let held = self.fixture.store.claims();
                            let still = held.contains_key(&Key::new(claim));
                            // A delayed response may describe a lock that has since been released.
                            assert!(token.get() >= *highest || !still, "{token} after {highest}");
                            *highest = token.get().max(*highest);
                            self.judged += 1;
                        }
                    }
                    _ => {}
                }
            }
            Told::Joined(_) | Told::Event(_) => {}
        }
    }
}

#[test]
fn random_faults_lose_no_acknowledged_write_and_tokens_increase() {
    let mut judged = 0;
    for seed in 0..450 {
        let mut history = History::new(seed);
        for _ in 0..150 {
            history.step();
        }
        // After healing, every pending request must get a response.
        let now = history.fixture.now;
        history.fixture.store.heal(now);
        for place in 0..4 {
            if let Some(session) = history.sessions[place] {
                history.fixture.store.set_paused(now, session, false);
            }
        }
        history.fixture.run(20_000);
        history.judge();
        assert!(history.open.is_empty(), "seed {seed}: {:?}", history.open);
        judged += history.judged;
    }
    assert!(judged > 2_000, "only {judged} grants and acknowledgements were checked");
}

#[test]
fn every_reader_ends_with_the_members_and_records_that_the_server_has() {
    for seed in 0..150 {
        let mut history = History::new(seed);
        let watcher = history.fixture.ask_to_join(NameChoice::Exactly(name("w")), 77);
        let mut folded = Folded::default();
        let mut session = watcher;
        for _ in 0..120 {
            history.step_for(&mut session, &mut folded);
        }
        let now = history.fixture.now;
        history.fixture.store.heal(now);
        for _ in 0..60 {
            history.rest_for(&mut session, &mut folded);
        }
        let server: Vec<MemberName> = history.fixture.store.members().into_iter().collect();
        let seen: Vec<MemberName> = folded.members.iter().map(|id| id.name.clone()).collect();
        assert_eq!(seen, server, "seed {seed}");
        for (key, hlc) in &folded.shared {
            let there = history.fixture.store.record(key).map(|it| it.stamp.version.hlc);
            assert_eq!(there, Some(*hlc), "seed {seed}, {key}");
        }
    }
}

/// The cluster state reconstructed from one session's events.
#[derive(Default)]
struct Folded {
    members: BTreeSet<MemberId>,
    shared: BTreeMap<Key, u64>,
}

impl Folded {
    fn take(&mut self, event: Event) {
        match event {
            Event::Reset { .. } => *self = Self::default(),
            Event::MemberUp(info) => {
                self.members.retain(|id| id.name != info.id.name);
                self.members.insert(info.id);
            }
            Event::MemberDown(id, why) => {
                assert!(self.members.remove(&id), "{id:?} was not a member");
                assert!(matches!(
                    why,
                    DownReason::Failed | DownReason::Replaced | DownReason::Left
                ));
            }
            Event::Shared(records) => {
                self.shared.extend(records.into_iter().map(|(k, r)| (k, r.stamp.version.hlc)));
            }
            Event::Summaries(all) => {
                self.shared.extend(all.into_iter().map(|(k, it)| (k, it.stamp().version.hlc)));
            }
            _ => {}
        }
    }
}

impl History {
    fn step_for(&mut self, session: &mut SessionId, folded: &mut Folded) {
        self.fold(session, folded);
        self.step_quietly();
        self.fold(session, folded);
    }

    fn rest_for(&mut self, session: &mut SessionId, folded: &mut Folded) {
        self.fixture.run(500);
        self.fold(session, folded);
        self.judge();
    }

    /// Runs a random step like `step`, without consuming the watcher's events.
    fn step_quietly(&mut self) {
        let place = self.place();
        let now = self.fixture.now;
        match self.below(10) {
            0 | 1 if self.sessions[place].is_none() => {
                let boot = u128::try_from(place).unwrap() + 1;
                let choice = NameChoice::Exactly(name(NAMES[place]));
                self.sessions[place] = Some(self.fixture.ask_to_join(choice, boot));
            }
            2..=4 => {
                if let Some(session) = self.sessions[place] {
                    self.put(session);
                }
            }
            5 => self.fixture.store.lose_events(now, &name("w")),
            6 => self.fixture.store.compact(),
            7 => {
                let cut = self.below(2) == 0;
                self.fixture.store.set_cut_off(now, &name("w"), cut);
            }
            8 if self.below(4) == 0 => self.lose(StoreModel::wipe),
            9 => self.fixture.store.evict(now, &name(NAMES[place])),
            _ => {}
        }
        let pause = self.below(400);
        self.fixture.run(pause);
    }

    fn fold(&mut self, session: &mut SessionId, folded: &mut Folded) {
        for told in self.fixture.told.remove(session).unwrap_or_default() {
            match told {
                Told::Event(Event::Evicted) | Told::Refused(_) => {
                    *session = self.fixture.ask_to_join(NameChoice::Exactly(name("w")), 77);
                }
                Told::Event(event) => folded.take(event),
                Told::Joined(_) | Told::Answer(..) => {}
            }
        }
        self.judge();
    }
}
