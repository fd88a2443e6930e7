//! Members send random requests, and compare every response and event with what has happened at the server.

mod client;
mod view;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{StreamExt, future::join_all};
use pogo_core::{
    id::MemberId,
    membership::{Event, Join, Membership, MembershipError, Session},
    record::Stamp,
};

use self::{
    client::Client,
    view::{Published, View},
};
use crate::{
    faults::{self, DURATION, MEMBERS},
    store::{Backend, Server, TTL},
    virtual_time::{SECOND, for_each_seed, pass, run, trace},
};

/// What a process believes.
#[derive(Default)]
struct Process {
    client: Option<Client>,
    view: View,
    published: Published,
    holds_claim: bool,
    /// The writes that it has received or made since the last reported rollback.
    known: BTreeSet<Stamp>,
}

struct Run {
    backend: Arc<Backend>,
    server: Server,
    processes: [RefCell<Process>; MEMBERS.len()],
    /// The writes that must never be applied.
    refused: RefCell<BTreeSet<Stamp>>,
    is_quiet: Cell<bool>,
}

impl Run {
    /// Runs one process after another under the same name.
    async fn run_member(&self, index: usize) {
        let process = &self.processes[index];
        loop {
            let join = self.backend.new_process(MEMBERS[index]);
            let lifetime = self.server.up_to(DURATION * 3);
            let crash = async {
                pass(lifetime).await;
                if self.is_quiet.get() {
                    std::future::pending::<()>().await;
                }
            };

            tokio::select! {
                biased;
                () = crash => drop(process.take()),
                () = self.stay_joined(process, join) => {}
            }
        }
    }

    async fn stay_joined(&self, process: &RefCell<Process>, join: Join) {
        loop {
            match self.backend.join(join.clone()).await {
                Ok(session) => self.run_session(process, session).await,
                // Late renewals of a crashed process can make its name look taken.
                Err(MembershipError::NameTaken { .. }) => {}
                Err(error) => {
                    assert!(error.is_retryable(), "{}: a join failed: {error}", self.time());
                }
            }

            let known = process.take().known;
            process.borrow_mut().known = known;
            pass(self.server.up_to(SECOND / 2)).await;
        }
    }

    async fn run_session(&self, process: &RefCell<Process>, mut session: Session) {
        let client = Client::of(&session);
        process.borrow_mut().client = Some(client.clone());

        let follow = async {
            loop {
                let event =
                    session.events.next().await.expect("the feed has ended without `Evicted`");
                if event == Event::Evicted {
                    return;
                }
                self.observe(&mut process.borrow_mut(), event);
            }
        };

        tokio::select! {
            biased;
            () = follow => {}
            () = client.use_records(self, process) => {}
            () = client.use_presence(self, process) => {}
        }
    }

    fn observe(&self, process: &mut Process, event: Event) {
        if let Some(client) = &process.client
            && !matches!(event, Event::Owned(..))
        {
            trace(format_args!("{}: {event:?}", client.me));
        }

        let history = &self.server.state().history;
        if event == (Event::Reset { rolled_back: true }) {
            assert!(!history.losses.is_empty(), "{}: a false rollback was reported", self.time());
            process.known.clear();
        } else if let Event::Shared(records) = &event {
            process.known.extend(records.iter().map(|(_, record)| record.stamp));
        }

        process.view.apply(event);
        if let Some(digest) = process.view.digest() {
            assert!(
                history.digests.contains(&digest),
                "{}: a feed shows a state that the store never had",
                self.time()
            );
        }
    }

    async fn check_leases(&self) {
        loop {
            pass(SECOND / 10).await;

            let mut holders = Vec::new();
            for mut process in self.processes.iter().map(RefCell::borrow_mut) {
                let Some(Client { me, presence, .. }) = process.client.clone() else { continue };
                let deadline = presence.lease_deadline().unwrap();
                let granted = self.server.state().history.renewals[&me] + TTL;
                assert!(
                    deadline <= granted,
                    "{}: the deadline of {me} exceeds its lease",
                    self.time()
                );

                // Like the node, a process acquires its claim again after its deadline has passed (R16).
                process.holds_claim &= deadline > self.server.now();
                if process.holds_claim {
                    holders.push(me);
                }
            }

            assert!(holders.len() <= 1, "{}: {holders:?} hold the same claim", self.time());
        }
    }

    fn check_convergence(&self) {
        let state = self.server.state();
        assert!(
            self.refused.borrow().is_disjoint(&state.history.writes),
            "a refused or fenced write was applied"
        );

        let id = |process: &Process| {
            process.client.as_ref().expect("a process has not rejoined").me.clone()
        };
        let processes: BTreeMap<MemberId, _> = self
            .processes
            .iter()
            .map(RefCell::borrow)
            .map(|process| (id(&process), process))
            .collect();

        for (me, process) in &processes {
            let view = &process.view;
            assert!(process.known.is_subset(&state.data.writes), "{me} has not reported a loss");
            assert!(!view.is_degraded, "{me} is still degraded");
            assert_eq!(view.digest(), Some(state.data.digest()), "the records of {me}");
            assert!(
                view.members.keys().eq(processes.keys()),
                "{me} sees {:?}",
                view.members.keys()
            );

            for (peer, process) in processes.iter().filter(|(peer, _)| *peer != me) {
                assert_eq!(view.members[peer], process.published, "{peer} as {me} sees it");
            }
        }
    }

    fn time(&self) -> String {
        format!("at {:?}", self.server.now())
    }
}

/// Returns a fingerprint of the run. Three of four seeds lose data.
async fn simulate(seed: u64) -> u64 {
    let backend = Backend::new(seed);
    let run = Run {
        server: backend.server(),
        backend,
        processes: Default::default(),
        refused: RefCell::default(),
        is_quiet: Cell::new(false),
    };

    let scenario = async {
        let rewrite = async {
            if seed % 4 >= 2 {
                faults::rewrite_log(&run.server).await;
            }
        };
        tokio::join!(biased; faults::inject(&run.server, seed % 2 == 1), rewrite);

        run.is_quiet.set(true);
        pass(TTL * 5).await;
        run.check_convergence();
    };

    tokio::select! {
        biased;
        () = scenario => {}
        () = run.check_leases() => {}
        _ = join_all((0..MEMBERS.len()).map(|index| run.run_member(index))) => {}
    }
    run.server.random_u64()
}

#[test]
fn sessions_keep_the_contract() {
    for_each_seed(100, |seed| {
        run(simulate(seed));
    });
}

#[test]
fn seed_reproduces_its_run() {
    for seed in 0..4 {
        assert_eq!(run(simulate(seed)), run(simulate(seed)));
    }
}
