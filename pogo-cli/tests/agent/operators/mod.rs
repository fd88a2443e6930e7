//! Runs seeded sequences of overlapping operator commands, and checks them against a model.
//!
//! * Exit code 0 implies the promised result, and a command that nothing disturbs succeeds.
//! * No finished job runs again.
//! * No rolling operation stops the last ready replica of a group.
//!
//! To overlap two commands reproducibly, a deploy is held at a replica that does not become ready. The second command
//! then runs beside it, or after it has been killed.

mod world;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    process::Child,
};

use futures_util::{StreamExt, stream};
use pogo_core::random::Rng;
use pogo_test_support::by_tier;
use serde_json::{Value, json};
use tempfile::TempDir;

use self::world::{Versions, World, eventually, group_of, is_bad};
use super::process::pogo;

const ROUNDS: usize = 14;

/// The version that each replica must have. `None` means that it must not exist.
type Goal = BTreeMap<String, Option<u32>>;

#[derive(Debug, Clone, Copy)]
struct Deploy {
    version: u32,
    /// The number of `web` replicas. Without any, the files have only `api` and are applied with `--prune`.
    web: usize,
    release: u32,
    /// The batch size, or 0 for `--wait` alone.
    rolling: usize,
}

#[derive(Debug, Clone, Copy)]
enum Action {
    Apply(Deploy),
    Rollback,
    Restart(&'static str),
    Pause(&'static str),
    Resume(&'static str),
    Cordon(usize),
    Uncordon(usize),
    Drain(usize),
    Save,
    Restore,
}

impl Deploy {
    fn files(self) -> Value {
        let service = |id, replicas| json!({"id": id, "kind": "service", "args": self.version, "replicas": replicas});
        let job = json!({"id": "migrate", "kind": "migration", "args": self.release, "restart": "temporary"});
        if self.web == 0 {
            service("api", 2)
        } else {
            json!([job, service("api", 2), service("web", self.web)])
        }
    }

    fn goal(self) -> Goal {
        let web = (0..4)
            .map(|index| (format!("web-{index}"), (index < self.web).then_some(self.version)));
        (0..2).map(|index| (format!("api-{index}"), Some(self.version))).chain(web).collect()
    }
}

/// A command in progress.
struct Running {
    action: Action,
    process: Child,
    log: String,
    /// The position in the timeline, and the stored versions, when it began.
    since: usize,
    before: Versions,
}

impl Running {
    fn has_ended(&mut self) -> bool {
        self.process.try_wait().unwrap().is_some()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

struct Operator {
    seed: u64,
    random: Rng,
    world: World,
    dir: TempDir,
    history: Vec<String>,
    latest: Deploy,
    /// What a rollback restores, if the model knows that.
    undo: Option<Goal>,
    saved: Option<Versions>,
    /// The members that can be cordoned and drained.
    others: [usize; 2],
    /// Whether no bad version can hold up this round's commands. Otherwise they may fail, and get little time.
    is_sound: bool,
    /// The replicas that were paused at any time in this round.
    paused: BTreeSet<String>,
}

impl Operator {
    #[track_caller]
    fn check(&self, condition: bool, what: &str) {
        assert!(condition, "seed {}: {what}\n{}", self.seed, self.history.join("\n"));
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len())]
    }

    fn deploy(&mut self, may_be_bad: bool) -> Deploy {
        let mut version = self.latest.version + self.pick(&[1, 2]);
        version += u32::from(is_bad(version) && !may_be_bad);
        let release = self.latest.release + self.pick(&[0, 0, 1]);
        Deploy {
            version,
            release,
            web: self.pick(&[0, 2, 3, 3, 4]),
            rolling: self.pick(&[0, 1, 2, 2, 9]),
        }
    }

    fn action(&mut self, is_second: bool) -> Action {
        let name = self.pick(&["api", "web", "api-1", "web-0"]);
        let other = self.random.below(2);
        match self.random.below(14) {
            0..=2 => Action::Apply(self.deploy(!is_second)),
            3 if !is_second => Action::Restart(group_of(name)),
            3..=5 => Action::Rollback,
            6 => Action::Pause(name),
            7 | 8 => Action::Resume(group_of(name)),
            9 => self.pick(&[Action::Cordon(other), Action::Uncordon(other)]),
            10 => Action::Drain(other),
            _ if self.saved.is_none() => Action::Save,
            _ => self.pick(&[Action::Save, Action::Restore, Action::Restore]),
        }
    }

    fn command_line(&self, action: Action) -> String {
        let wait =
            format!("--healthy-for 0s --wait {}", if self.is_sound { "50s" } else { "300ms" });
        match action {
            Action::Apply(deploy) => {
                let file = format!("v{}.json", deploy.version);
                fs::write(self.dir.path().join(&file), deploy.files().to_string()).unwrap();
                let rolling = (deploy.rolling > 0).then(|| format!("--rolling {}", deploy.rolling));
                let prune = if deploy.web == 0 { "--prune" } else { "" };
                format!("apply {file} {prune} {} {wait}", rolling.unwrap_or_default())
            }
            Action::Rollback => format!("rollback {wait}"),
            Action::Restart(name) => format!("restart {name} --rolling 2 {wait}"),
            Action::Pause(name) => format!("pause {name} --wait"),
            Action::Resume(name) => format!("resume {name}"),
            Action::Cordon(other) => format!("cordon m{}", self.others[other]),
            Action::Uncordon(other) => format!("uncordon m{}", self.others[other]),
            Action::Drain(other) => format!("drain m{} --wait", self.others[other]),
            Action::Save => "snapshot save backup --allow-inexact".to_owned(),
            Action::Restore => "snapshot restore backup --revive --allow-inexact".to_owned(),
        }
    }

    async fn begin(&mut self, action: Action) -> Running {
        let line = self.command_line(action);
        let before = self.world.versions().await;
        if let Action::Apply(deploy) = action {
            let changed = deploy.goal().into_iter().filter(|(_, version)| version.is_some());
            if deploy.version != self.latest.version {
                self.undo =
                    Some(changed.map(|(id, _)| (id.clone(), before.get(&id).copied())).collect());
            }
            if deploy.rolling == 0 {
                self.world.probe.facts().protected.clear();
            }
            self.latest = deploy;
        }
        let log = format!("{}.log", self.history.len());
        let output = File::create(self.dir.path().join(&log)).unwrap();
        let mut command = pogo(&line.split_whitespace().collect::<Vec<_>>());
        command.env("POGO_HTTP", self.world.address()).current_dir(&self.dir);
        self.history.push(format!("$ pogo {line}    # {action:?} on {before:?}"));
        let since = self.world.probe.facts().timeline.len() - 1;
        let process = command.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap();
        Running { action, process, log, since, before }
    }

    fn output(&self, running: &Running) -> String {
        fs::read_to_string(self.dir.path().join(&running.log)).unwrap()
    }

    /// Waits for a command and checks its promise. Returns whether it succeeded.
    async fn end(&mut self, mut running: Running) -> bool {
        let has_ended = eventually(async || running.has_ended()).await;
        self.history.push(format!("{:?} printed:\n{}", running.action, self.output(&running)));
        self.check(has_ended, "the command hangs");
        let code = running.process.wait().unwrap().code();
        self.check(matches!(code, Some(0 | 1)), "unexpected exit code");
        self.paused.extend(self.world.paused().await);
        if code == Some(0) {
            let is_kept = self.has_kept_promise(&running).await;
            self.check(is_kept, "exit code 0 without the promised result");
        }
        code == Some(0)
    }

    async fn has_kept_promise(&mut self, running: &Running) -> bool {
        let stored = self.world.versions().await;
        match running.action {
            Action::Apply(deploy) => self.has_deployed(deploy, running, &stored),
            Action::Rollback => {
                self.undo.as_ref().is_none_or(|it| self.was_reached(it, running, &stored))
            }
            Action::Restart(name) => {
                let group = stored.iter().filter(|(id, _)| group_of(id) == name);
                let goal = group.map(|(id, it)| (id.clone(), Some(*it))).collect();
                self.was_reached(&goal, running, &stored)
            }
            Action::Pause(name) => {
                !self.world.probe.facts().instances.iter().any(|it| it.starts_with(name))
            }
            Action::Resume(name) => {
                eventually(async || {
                    !self.world.paused().await.iter().any(|it| it.starts_with(name))
                })
                .await
            }
            Action::Cordon(other) | Action::Uncordon(other) => {
                let member = &self.world.members[self.others[other]];
                let wanted = matches!(running.action, Action::Cordon(_));
                eventually(async || member.me().await.unwrap().cordoned == wanted).await
            }
            Action::Drain(other) => {
                let name = format!("m{}", self.others[other]);
                let members = self.world.members[0].members().await.unwrap();
                self.others[other] = self.world.members.len();
                self.world.add_member().await;
                // The drain may have ended a migration that had just started.
                self.latest.release += 1;
                members.iter().all(|it| it.id.name.as_str() != name)
            }
            Action::Save => {
                self.saved = Some(running.before.clone());
                let file = fs::read(self.dir.path().join("backup")).unwrap();
                pogo::snapshot::ClusterSnapshot::from_bytes(&file).is_ok()
            }
            Action::Restore => {
                let saved = self.saved.clone().unwrap_or_default();
                // A rollback leaves a revived replica alone.
                self.undo.take_if(|_| saved.keys().any(|id| !running.before.contains_key(id)));
                saved.keys().all(|id| stored.contains_key(id))
            }
        }
    }

    fn has_deployed(&mut self, deploy: Deploy, running: &Running, stored: &Versions) -> bool {
        let mut goal = deploy.goal();
        // A replica that is revived during the deploy may remain.
        goal.retain(|id, version| version.is_some() || running.before.contains_key(id));
        if let Some(undo) = self.undo.as_mut().filter(|_| self.latest.version == deploy.version) {
            let stopped = goal.iter().filter(|(id, it)| it.is_none() && !self.paused.contains(*id));
            undo.extend(stopped.map(|(id, _)| (id.clone(), running.before.get(id).copied())));
        }
        self.was_reached(&goal, running, stored)
    }

    /// Returns whether the replicas served the versions of `goal` at one moment of the command, and the others are gone.
    fn was_reached(&self, goal: &Goal, running: &Running, stored: &Versions) -> bool {
        let serves = |serving: &Versions| {
            let mut wanted =
                goal.iter().filter(|(id, it)| it.is_some() && !self.paused.contains(*id));
            wanted.all(|(id, version)| serving.get(id) == version.as_ref())
        };
        goal.iter().all(|(id, version)| version.is_some() || !stored.contains_key(id))
            && self.world.probe.facts().timeline[running.since..].iter().any(serves)
    }

    /// Returns whether `action` leads to good versions. It must then succeed, however many replicas are failing.
    fn is_good(&self, action: Action) -> bool {
        if let Action::Apply(deploy) = action {
            return !is_bad(deploy.version);
        }
        matches!(action, Action::Rollback)
            && self.undo.as_ref().is_some_and(|undo| !undo.values().flatten().any(|it| is_bad(*it)))
    }

    /// Runs one command, which must succeed if nothing is wrong. A bad rolling deploy must change nothing.
    async fn alone(&mut self, action: Action) {
        let is_good = self.is_good(action);
        self.is_sound = is_good || (self.is_sound && !matches!(action, Action::Rollback));
        let running = self.begin(action).await;
        let before = running.before.clone();
        if self.end(running).await || !self.is_sound {
            return;
        }
        if let Action::Apply(deploy) = action
            && !is_good
        {
            let is_undone = deploy.rolling == 0 || self.world.versions().await == before;
            return self.check(is_undone, "the failed deploy was not rolled back");
        }
        let needs_group =
            matches!(action, Action::Restart(_) | Action::Pause(_) | Action::Resume(_));
        self.check(needs_group, "the command failed");
    }

    /// Holds a rolling deploy at one replica, and runs another command beside it or after killing it.
    async fn overlapping(&mut self) {
        let deploy = Deploy { rolling: self.pick(&[1, 2]), ..self.deploy(true) };
        let held = if is_bad(deploy.version) { "" } else { self.pick(&["", "api-1", "web-1"]) };
        let probe = self.world.probe.clone();
        probe.gate.send_replace(Some((deploy.version, held)));
        let mut first = self.begin(Action::Apply(deploy)).await;
        eventually(async || probe.facts().is_holding || first.has_ended()).await;
        let action = (!first.has_ended()).then(|| self.action(true));
        let mut first = Some(first);
        if let Some(mut action) = action {
            if self.random.below(3) == 0 {
                self.kill(&mut first);
                action = self.pick(&[action, Action::Rollback, Action::Apply(deploy)]);
            } else if matches!(action, Action::Drain(_)) {
                probe.gate.send_replace(None);
            }
            let mut second = self.begin(action).await;
            let is_good = self.is_good(action);
            eventually(async || {
                second.has_ended() || self.output(&second).contains("waiting to stop")
            })
            .await;
            if !second.has_ended() {
                // Deploys take no lock, so two that both continue could stop different replicas at the same moment.
                self.kill(&mut first);
            }
            let succeeded = self.end(second).await;
            self.check(succeeded || !is_good, "the later command did not win");
        }
        probe.gate.send_replace(None);
        if let Some(first) = first {
            self.end(first).await;
        }
    }

    /// Kills the deploy that is held, and lets its replicas become ready.
    fn kill(&mut self, deploy: &mut Option<Running>) {
        *deploy = None;
        self.history.push("# the deploy is killed".to_owned());
        self.world.probe.gate.send_replace(None);
    }

    async fn round(&mut self) {
        let versions = self.world.versions().await;
        let paused = self.world.paused().await;
        self.is_sound = !versions.values().any(|it| is_bad(*it));
        {
            let mut facts = self.world.probe.facts();
            facts.protected = versions.keys().filter(|id| !paused.contains(*id)).cloned().collect();
            facts.timeline = vec![facts.serving.clone()];
            facts.is_holding = false;
        }
        self.paused = paused;
        if versions.is_empty() {
            let deploy = self.deploy(false);
            self.alone(Action::Apply(deploy)).await;
        } else if self.is_sound && self.random.below(5) < 2 {
            self.overlapping().await;
        } else {
            let action = self.action(false);
            self.alone(action).await;
        }
        let is_settled = self.world.settle().await;
        self.check(is_settled, "the replicas do not match their specs");
        let violations = self.world.probe.facts().violations.join(", ");
        self.check(violations.is_empty(), &violations);
    }
}

async fn run(seed: u64) {
    let mut operator = Operator {
        seed,
        random: Rng::new(seed),
        world: World::start().await,
        dir: tempfile::tempdir().unwrap(),
        history: Vec::new(),
        latest: Deploy { version: 0, web: 3, release: 0, rolling: 0 },
        undo: None,
        saved: None,
        others: [1, 2],
        is_sound: true,
        paused: BTreeSet::new(),
    };
    for _ in 0..ROUNDS {
        operator.round().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_commands_keep_their_promises() {
    stream::iter(0..by_tier(6, 120)).for_each_concurrent(6, |seed| Box::pin(run(seed))).await;
}
