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
    /// Whether the round began without bad versions. Otherwise commands may fail, and get little time.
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
        let (name, other) = (self.pick(&["api", "web", "api-1", "web-0"]), self.random.below(2));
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
            Action::Save => "snapshot save backup".to_owned(),
            Action::Restore => "snapshot restore backup --revive".to_owned(),
        }
    }

    async fn begin(&mut self, action: Action) -> Running {
        let (line, before) = (self.command_line(action), self.world.versions().await);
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
        let has_ended = eventually(async || running.process.try_wait().unwrap().is_some()).await;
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
        let (stored, members) =
            (self.world.versions().await, self.world.members[0].members().await.unwrap());
        let member = |other: usize| {
            members.iter().find(|it| it.id.name.as_str() == format!("m{}", self.others[other]))
        };
        match running.action {
            Action::Apply(deploy) => {
                let mut goal = deploy.goal();
                let is_reached = self.was_reached(&goal, running.since, &stored);
                // A rollback also undoes the stops, unless a later deploy has begun.
                goal.retain(|id, version| {
                    version.is_none()
                        && running.before.contains_key(id)
                        && !self.paused.contains(id)
                });
                if let Some(undo) =
                    self.undo.as_mut().filter(|_| self.latest.version == deploy.version)
                {
                    undo.extend(
                        goal.into_keys().map(|id| (id.clone(), running.before.get(&id).copied())),
                    );
                }
                is_reached
            }
            Action::Rollback => {
                self.undo.as_ref().is_none_or(|it| self.was_reached(it, running.since, &stored))
            }
            Action::Restart(name) => {
                let group = stored.iter().filter(|(id, _)| group_of(id) == name);
                self.was_reached(
                    &group.map(|(id, it)| (id.clone(), Some(*it))).collect(),
                    running.since,
                    &stored,
                )
            }
            Action::Pause(name) => {
                !self.world.probe.facts().instances.iter().any(|it| it.starts_with(name))
            }
            Action::Resume(name) => {
                !self.world.paused().await.iter().any(|it| it.starts_with(name))
            }
            Action::Cordon(other) | Action::Uncordon(other) => {
                let (me, wanted) = (
                    &self.world.members[self.others[other]],
                    matches!(running.action, Action::Cordon(_)),
                );
                eventually(async || me.me().await.unwrap().cordoned == wanted).await
            }
            Action::Drain(other) => {
                let has_left = member(other).is_none();
                self.others[other] = self.world.members.len();
                self.world.add_member().await;
                // The drain may have ended a migration that had just started.
                self.latest.release += 1;
                has_left
            }
            Action::Save => {
                // A deploy that is held may still be creating the other replicas of its batch.
                self.saved = Some(running.before.clone());
                pogo::ClusterSnapshot::from_bytes(
                    &fs::read(self.dir.path().join("backup")).unwrap(),
                )
                .is_ok()
            }
            Action::Restore => {
                let saved = self.saved.clone().unwrap_or_default();
                eventually(async || {
                    let stored = self.world.versions().await;
                    saved.keys().all(|id| stored.contains_key(id))
                })
                .await
            }
        }
    }

    /// Returns whether the replicas served the versions of `goal` at one moment since `since`, and the others are gone.
    fn was_reached(&self, goal: &Goal, since: usize, stored: &Versions) -> bool {
        let serves = |serving: &Versions| {
            let mut wanted =
                goal.iter().filter(|(id, it)| it.is_some() && !self.paused.contains(*id));
            wanted.all(|(id, version)| serving.get(id) == version.as_ref())
        };
        goal.iter().all(|(id, version)| version.is_some() || !stored.contains_key(id))
            && self.world.probe.facts().timeline[since..].iter().any(serves)
    }

    /// Runs one command, which must succeed if nothing is wrong. A bad rolling deploy must change nothing.
    async fn alone(&mut self, action: Action) {
        let undo = self.undo.as_ref().filter(|it| !it.values().flatten().any(|it| is_bad(*it)));
        let is_undo_sound = undo.is_some();
        self.is_sound &= is_undo_sound || !matches!(action, Action::Rollback);
        let running = self.begin(action).await;
        let before = running.before.clone();
        let succeeded = self.end(running).await;
        match action {
            _ if !self.is_sound => {}
            Action::Apply(deploy) if is_bad(deploy.version) => {
                let is_undone =
                    succeeded || deploy.rolling == 0 || self.world.versions().await == before;
                self.check(is_undone, "the failed deploy was not rolled back");
            }
            // The group may not exist.
            Action::Restart(_) | Action::Pause(_) | Action::Resume(_) => {}
            _ => self.check(succeeded, "the command failed"),
        }
    }

    /// Holds a rolling deploy at one replica, and runs another command beside it or after killing it.
    async fn overlapping(&mut self) {
        let deploy = Deploy { rolling: self.pick(&[1, 2]), ..self.deploy(true) };
        let held = if is_bad(deploy.version) { "" } else { self.pick(&["", "api-1", "web-1"]) };
        self.world.probe.gate.send_replace(Some((deploy.version, held)));
        let mut first = self.begin(Action::Apply(deploy)).await;
        eventually(async || {
            self.world.probe.facts().is_holding || first.process.try_wait().unwrap().is_some()
        })
        .await;
        if first.process.try_wait().unwrap().is_some() {
            self.world.probe.gate.send_replace(None);
            self.end(first).await;
            return;
        }
        let mut action = self.action(true);
        if self.random.below(3) == 0 {
            drop(first);
            self.history.push("# the deploy is killed".to_owned());
            self.world.probe.gate.send_replace(None);
            action = self.pick(&[action, Action::Rollback, Action::Apply(deploy)]);
            let second = self.begin(action).await;
            let succeeded = self.end(second).await;
            let must_succeed = matches!(action, Action::Rollback)
                || matches!(action, Action::Apply(it) if !is_bad(it.version));
            return self.check(
                succeeded || !must_succeed,
                "the command failed after an interrupted deploy",
            );
        }
        let mut second = self.begin(action).await;
        if !matches!(action, Action::Drain(_)) {
            eventually(async || {
                second.process.try_wait().unwrap().is_some()
                    || self.output(&second).contains("waiting")
            })
            .await;
        }
        if second.process.try_wait().unwrap().is_none() {
            self.world.probe.gate.send_replace(None);
        }
        let succeeded = self.end(second).await;
        self.check(
            succeeded || !matches!(action, Action::Apply(_) | Action::Rollback),
            "the later command did not win",
        );
        self.world.probe.gate.send_replace(None);
        if matches!(action, Action::Restore) {
            // The deploy may stop the revived replicas.
            first.before.extend(
                self.world
                    .versions()
                    .await
                    .into_iter()
                    .filter(|(id, _)| deploy.goal()[id].is_none()),
            );
        }
        self.end(first).await;
    }

    async fn round(&mut self) {
        let (versions, paused) = (self.world.versions().await, self.world.paused().await);
        self.is_sound = !versions.values().any(|it| is_bad(*it));
        {
            let mut facts = self.world.probe.facts();
            facts.protected = versions.keys().filter(|id| !paused.contains(*id)).cloned().collect();
            (facts.timeline, facts.is_holding) = (vec![facts.serving.clone()], false);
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
