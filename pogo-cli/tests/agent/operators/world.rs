//! A cluster in the test's process, whose children report what really happens to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use pogo::{
    Child, ChildContext, ChildInfo, Exit, Listing, Status, StopReason, Supervisor, http::Server,
    memory::MemoryBackend,
};
use pogo_test_support::wait::retry;
use tokio::sync::watch;

use crate::agent::process::WITHIN;

/// The version of each replica.
pub(super) type Versions = BTreeMap<String, u32>;

/// Every fourth version is bad. It fails either on all replicas or only on `web-1`.
pub(super) const fn is_bad(version: u32) -> bool {
    version % 4 == 3
}

fn fails(id: &str, version: u32) -> bool {
    is_bad(version) && (version % 8 == 3 || id == "web-1")
}

pub(super) fn group_of(id: &str) -> &str {
    id.split('-').next().unwrap()
}

#[derive(Default)]
pub(super) struct Facts {
    /// The ready replicas. One that moves stays here, because no command is responsible for that.
    pub(super) serving: Versions,
    /// Every value that `serving` has had in this round.
    pub(super) timeline: Vec<Versions>,
    /// The id of each instance that has not stopped.
    pub(super) instances: Vec<String>,
    /// The replicas that were not paused when the round began. Empty if a command may stop them all at once.
    pub(super) protected: BTreeSet<String>,
    pub(super) is_holding: bool,
    pub(super) violations: Vec<String>,
    migrations: BTreeSet<u32>,
}

impl Facts {
    fn set(&mut self, id: &str, version: Option<u32>) {
        self.serving.remove(id);
        self.serving.extend(version.map(|it| (id.to_owned(), it)));
        self.timeline.push(self.serving.clone());
    }
}

/// Keeps the instances of a version from becoming ready, if their id begins with the prefix.
pub(super) type Gate = Option<(u32, &'static str)>;

#[derive(Clone)]
pub(super) struct Probe {
    facts: Arc<Mutex<Facts>>,
    pub(super) gate: watch::Sender<Gate>,
}

impl Probe {
    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock().unwrap()
    }

    async fn serve(&self, version: u32, cx: ChildContext) -> Exit {
        let id = cx.id().as_str();
        let mut gate = self.gate.subscribe();
        let holds = |gate: &Gate| gate.is_some_and(|it| it.0 == version && id.starts_with(it.1));
        self.facts().is_holding |= holds(&gate.borrow());
        tokio::select! {
            _ = gate.wait_for(|gate| !holds(gate)) => {}
            _ = cx.stopping() => return Ok(()),
        }
        if fails(id, version) {
            return Err("bad version".into());
        }
        self.facts().set(id, Some(version));
        self.facts().instances.push(id.to_owned());
        cx.ready();
        let reason = cx.stopping().await;
        if !matches!(reason, StopReason::Moving { .. } | StopReason::Draining) {
            self.facts().set(id, None);
        }
        if matches!(reason, StopReason::Replaced | StopReason::Restarted) {
            self.check_not_last(id, &cx).await;
        }
        let mut facts = self.facts();
        let index = facts.instances.iter().position(|it| it == id).unwrap();
        facts.instances.remove(index);
        Ok(())
    }

    async fn check_not_last(&self, id: &str, cx: &ChildContext<()>) {
        let is_sibling = |other: &str| other != id && group_of(other) == group_of(id);
        if self.facts().serving.keys().any(|it| is_sibling(it)) {
            return;
        }
        let Ok(supervisor) = cx.supervisor() else { return };
        let children = supervisor.which_children(Listing::Global).await.unwrap_or_default();
        let mut facts = self.facts();
        let is_down = |it: &ChildInfo| {
            is_sibling(it.id.as_str())
                && it.status != Status::Paused
                && facts.protected.contains(it.id.as_str())
        };
        if children.iter().any(is_down) {
            facts.violations.push(format!("{id} was the last ready replica"));
        }
    }

    fn migrate(&self, release: u32) {
        let mut facts = self.facts();
        if !facts.migrations.insert(release) {
            facts.violations.push(format!("migration {release} ran again"));
        }
    }
}

impl Child for Probe {
    const KIND: &'static str = "service";
    type Args = u32;
    type State = ();

    async fn run(&self, args: u32, cx: ChildContext) -> Exit {
        self.serve(args, cx).await
    }
}

/// The members `m0`, `m1` and so on. Commands go to `m0`.
pub(super) struct World {
    backend: Arc<MemoryBackend>,
    pub(super) members: Vec<Supervisor>,
    pub(super) probe: Probe,
    server: Option<Server>,
}

impl World {
    pub(super) async fn start() -> Self {
        let probe = Probe { facts: Arc::default(), gate: watch::Sender::new(None) };
        let mut world = Self {
            backend: Arc::new(MemoryBackend::isolated()),
            members: Vec::new(),
            probe,
            server: None,
        };
        for _ in 0..3 {
            world.add_member().await;
        }
        world.server = Some(pogo::http::serve(&world.members[0], "127.0.0.1:0").await.unwrap());
        world
    }

    pub(super) async fn add_member(&mut self) {
        let jobs = self.probe.clone();
        let member = Supervisor::builder("model")
            .membership(Arc::<MemoryBackend>::clone(&self.backend))
            .name(format!("m{}", self.members.len()))
            .view_settle(Duration::from_millis(50))
            .kind(self.probe.clone())
            .kind_fn("migration", move |release, _: ChildContext<()>| {
                jobs.migrate(release);
                std::future::ready(Ok(()))
            });
        let member = member.start().await.unwrap();
        member.ready().await.unwrap();
        self.members.push(member);
    }

    pub(super) fn address(&self) -> String {
        self.server.as_ref().and_then(Server::address).unwrap().to_string()
    }

    /// Returns the versions in the stored specs.
    pub(super) async fn versions(&self) -> Versions {
        let specs = self.members[0].specs().await.unwrap();
        let services = specs.iter().filter(|it| it.kind.as_str() == "service");
        services.map(|it| (it.id.to_string(), it.args.decode().unwrap())).collect()
    }

    pub(super) async fn paused(&self) -> BTreeSet<String> {
        let children = self.members[0].which_children(Listing::Global).await.unwrap();
        children
            .iter()
            .filter(|it| it.status == Status::Paused)
            .map(|it| it.id.to_string())
            .collect()
    }

    /// Waits until exactly the replicas that can run do so, with their stored spec.
    pub(super) async fn settle(&self) -> bool {
        eventually(async || {
            let mut expected = self.versions().await;
            let paused = self.paused().await;
            expected.retain(|id, version| !paused.contains(id) && !fails(id, *version));
            let children = self.members[0].which_children(Listing::Global).await.unwrap();
            let running = children.iter().filter(|it| it.status == Status::Running);
            let is_changing =
                children.iter().any(|it| it.outdated || it.status == Status::Stopping);
            let mut facts = self.probe.facts();
            facts.serving.retain(|id, _| expected.contains_key(id));
            facts.instances.sort();
            !is_changing
                && running.map(|it| it.id.as_str()).eq(expected.keys())
                && facts.instances.iter().eq(expected.keys())
                && facts.serving == expected
        })
        .await
    }
}

/// Returns whether `condition` became true in time.
pub(super) async fn eventually(mut condition: impl AsyncFnMut() -> bool) -> bool {
    let poll = async || condition().await.then_some(()).ok_or(());
    retry(Duration::from_millis(10), 2 * WITHIN, poll).await.is_ok()
}
