//! A cluster of agent processes, each in its own network namespace.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs,
    path::Path,
    time::Duration,
};

use tempfile::TempDir;

use crate::{
    agent::{Agent, ask},
    http::ApiClient,
    lan::Lan,
    run_intervals::{Run, Spans},
    wait::eventually,
};

/// Timeout for any wait, chosen generously for busy machines.
pub(crate) const WITHIN: Duration = Duration::from_secs(60);

const PORT: u16 = 7946;

/// A cluster of agents, one on each machine of a network.
#[derive(Debug)]
pub(crate) struct Cluster {
    agents: Vec<Agent>,
    pub(crate) lan: Lan,
    pub(crate) spans: Spans,
    /// IDs of the children that should be running.
    pub(crate) children: BTreeSet<String>,
    /// Holds the key, span files and logs, so it must be dropped last.
    _folder: TempDir,
}

impl Cluster {
    /// Starts `count` gossip agents and waits until `children` idle children are running.
    pub(crate) fn new(count: usize, children: usize) -> Self {
        Self::over("gossip", "key", count, children)
    }

    /// Like `new`, for any peer-to-peer backend. `parameter` is the URL parameter for the key file.
    pub(crate) fn over(scheme: &str, parameter: &str, count: usize, children: usize) -> Self {
        let dir = tempfile::tempdir().expect("failed to create directory");
        let key = dir.path().join("pogo.key");
        fs::write(&key, "5e".repeat(32)).expect("failed to write key");
        let lan = Lan::new(count);
        let file = |at| dir.path().join(format!("{at}.spans"));
        let spans = Spans::of((0..count).map(file));
        let key = (parameter, key.as_path());
        let agents = (0..count).map(|at| start(&lan, at, scheme, key, &file(at))).collect();
        let children = (0..children).map(|at| format!("idle/{at:03}")).collect();
        let mut cluster = Self { agents, lan, spans, children, _folder: dir };
        cluster.wait_for_members();
        cluster.start_children();
        cluster
    }

    pub(crate) fn all(&self) -> Vec<usize> {
        (0..self.agents.len()).collect()
    }

    /// Waits until every member sees every other.
    pub(crate) fn wait_for_members(&self) {
        let all = self.all();
        eventually("the members see each other", WITHIN, || self.each_sees(&all));
    }

    fn start_children(&mut self) {
        let children = self.children.clone();
        self.at(0, move |agent| agent.start(&children));
        self.settled();
    }

    /// Waits until each child runs exactly once and all members list it correctly. Returns the
    /// runs.
    pub(crate) fn settled(&mut self) -> BTreeMap<String, Run> {
        let all = self.all();
        eventually("each child runs once and every member lists that", WITHIN, || {
            self.spans.read();
            let runs = self.spans.one_of_each(&self.children, &all)?;
            all.iter().try_for_each(|at| self.lists(*at, &runs))?;
            Ok::<_, String>(runs)
        })
    }

    /// Waits until one instance of each child runs on these members.
    pub(crate) fn runs_all_on(&mut self, members: &[usize]) {
        eventually("each child runs once on these members", WITHIN, || {
            self.spans.read();
            self.spans.one_of_each(&self.children, members).map(drop)
        });
    }

    /// Checks that each of `members` sees exactly `members`.
    pub(crate) fn each_sees(&self, members: &[usize]) -> Result<(), String> {
        let wanted: BTreeSet<_> = members.iter().map(|at| name(*at)).collect();
        for at in members {
            let seen = self.at(*at, |agent| agent.members());
            let seen = seen.map_err(|error| format!("{}: {error}", name(*at)))?;
            if seen != wanted {
                return Err(format!("{} sees {seen:?}", name(*at)));
            }
        }
        Ok(())
    }

    /// Checks that member `at` lists exactly `runs`, all as running.
    fn lists(&self, at: usize, runs: &BTreeMap<String, Run>) -> Result<(), String> {
        let placements = self.at(at, |agent| agent.placements());
        let placements = placements.map_err(|error| format!("{}: {error}", name(at)))?;
        let wanted = runs.iter().map(|(child, (member, _))| (child.clone(), name(*member)));
        if placements == wanted.collect() {
            Ok(())
        } else {
            Err(format!("{} lists {placements:?}", name(at)))
        }
    }

    /// Queries the agent on machine `at`.
    fn at<T: Send + 'static>(
        &self,
        at: usize,
        query: impl FnOnce(ApiClient) -> T + Send + 'static,
    ) -> T {
        ask(self.lan.machine(at), query)
    }
}

fn name(at: usize) -> String {
    format!("m{at}")
}

/// Starts an agent on machine `at`, with the first three machines as seeds.
fn start(
    lan: &Lan,
    at: usize,
    scheme: &str,
    (parameter, key): (&str, &Path),
    spans: &Path,
) -> Agent {
    let seeds: Vec<_> = (0..3).map(|at| format!("{}:{PORT}", Lan::address(at))).collect();
    let backend = format!(
        "{scheme}://{}:{PORT}?seeds={}&{parameter}={}&preset=local",
        Lan::address(at),
        seeds.join(","),
        key.display()
    );
    let spans = [OsStr::new("--spans"), spans.as_os_str()];
    Agent::start(lan.machine(at), &name(at), &backend, spans, &key.with_file_name(name(at)))
}
