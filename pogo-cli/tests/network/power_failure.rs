//! Kills all agents at once during writes. With `data=DIR`, acknowledged changes must survive the
//! restart.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, OpenOptions},
    io::Write,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use pogo_test_support::by_tier;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::{
    agent::Agent,
    cluster::WITHIN,
    http::ApiClient,
    namespace::{Namespace, kill_with_parent},
    wait::eventually,
};

const AGENTS: u16 = 3;

/// A child's expected state, based on the last request for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    Started,
    Terminated,
    /// The request was not acknowledged, so either state is valid.
    Unknown,
}

type Expectations = BTreeMap<String, Expected>;

/// A seeded random number generator (`SplitMix64`).
struct Rng(u64);

impl Rng {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % limit as u64).expect("value out of range")
    }
}

fn interface(at: u16) -> ApiClient {
    ApiClient::local(7900 + at)
}

fn start(machine: &Namespace, dir: &Path, stop: u64) -> Vec<Agent> {
    let port = |at| 7946 + at;
    let seeds: Vec<_> = (0..AGENTS).map(|at| format!("127.0.0.1:{}", port(at))).collect();
    let seeds = seeds.join(",");
    let agent = |at| {
        let name = format!("m{at}");
        let address = format!("127.0.0.1:{}", port(at));
        let data = dir.join(&name);
        let url = format!("gossip://{address}?seeds={seeds}&preset=local&data={}", data.display());
        let http = interface(at).address.to_string();
        let spans = spans(dir, at, stop);
        let spans = spans.to_str().expect("path is not UTF-8");
        Agent::start(machine, &name, &url, ["--http", &http, "--spans", spans], &data)
    };
    (0..AGENTS).map(agent).collect()
}

fn spans(dir: &Path, at: u16, stop: u64) -> PathBuf {
    dir.join(format!("{at}-{stop}.spans"))
}

/// Starts and terminates children through all agents until none answers.
fn write(mut rng: Rng, name: &str, accepted: &AtomicU32) -> Expectations {
    let mut expectations = Expectations::new();
    let mut running: Vec<String> = Vec::new();
    for number in 0.. {
        let agent = interface(u16::try_from(rng.below(AGENTS.into())).expect("value out of range"));
        let ends = running.len() > 3 && rng.below(5) < 3;
        let (id, answer, expected) = if ends {
            let id = running.swap_remove(rng.below(running.len()));
            let answer = agent.ask("DELETE", &format!("/v1/children/{id}"), &Value::Null);
            (id, answer, Expected::Terminated)
        } else {
            let id = format!("{name}-{number}");
            let specs = json!([{ "id": id, "kind": "idle", "args": null }]);
            (id, agent.ask("POST", "/v1/children", &specs), Expected::Started)
        };
        let is_accepted = answer.as_ref().is_ok_and(|it| it.to_string().contains("accepted"));
        expectations.insert(id.clone(), if is_accepted { expected } else { Expected::Unknown });
        if is_accepted {
            accepted.fetch_add(1, Ordering::Relaxed);
            running.extend((expected == Expected::Started).then_some(id));
        } else if interface(0).members().is_err() {
            break;
        }
    }
    expectations
}

/// Runs concurrent writers and kills all agents after a random number of acknowledged changes.
fn kill_while_writing(machine: &Namespace, agents: &[Agent], stop: u64) -> Expectations {
    let pids: Vec<u32> = agents.iter().map(|agent| agent.process.id()).collect();
    machine.inside(move || {
        let accepted = Arc::new(AtomicU32::new(0));
        let writers = (0..4_u64).map(|writer| {
            let rng = Rng(stop * 10 + writer);
            let accepted = Arc::clone(&accepted);
            thread::spawn(move || write(rng, &format!("{stop}-{writer}"), &accepted))
        });
        let writers: Vec<_> = writers.collect();
        let enough = 20 + u32::try_from(Rng(stop).below(60)).expect("value out of range");
        eventually("changes are accepted", WITHIN, || {
            let accepted = accepted.load(Ordering::Relaxed);
            if accepted >= enough { Ok(()) } else { Err(accepted) }
        });
        for pid in pids {
            let pid = Pid::from_raw(i32::try_from(pid).expect("valid pid"));
            kill_process(pid.expect("valid pid"), Signal::KILL).expect("kill failed");
        }
        writers.into_iter().flat_map(|it| it.join().expect("writer thread panicked")).collect()
    })
}

/// Simulates a torn write by appending a partial frame, garbage, both or nothing to `file`.
fn append_torn_write(file: &Path, rng: &mut Rng) {
    let history = fs::read(file).expect("failed to read records");
    let frames = history.windows(4).rposition(|it| it == [0xf5, b'p', b'g', 0x1e]);
    let last = &history[frames.expect("no frame found")..];
    let mut torn = last[..rng.below(last.len())].to_vec();
    if rng.below(2) == 0 {
        torn.extend(
            (0..rng.below(300)).map(|_| u8::try_from(rng.below(256)).expect("value out of range")),
        );
    }
    let mut file = OpenOptions::new().append(true).open(file).expect("failed to open records");
    file.write_all(&torn).expect("write failed");
}

/// Checks that every agent lists all members and acknowledged children. Returns the listed IDs.
fn check_recovered(
    machine: &Namespace,
    expectations: &Expectations,
) -> Result<BTreeSet<String>, String> {
    let lists = machine.inside(|| {
        (0..AGENTS)
            .map(|at| (interface(at).members(), interface(at).placements()))
            .collect::<Vec<_>>()
    });
    let mut all = BTreeSet::new();
    for (members, placements) in lists {
        let members = members.map_err(|error| error.to_string())?;
        let placements = placements.map_err(|error| error.to_string())?;
        if members.len() != usize::from(AGENTS) {
            return Err(format!("an agent sees {members:?}"));
        }
        let lost = expectations
            .iter()
            .find(|(id, it)| **it == Expected::Started && !placements.contains_key(*id));
        if let Some((id, _)) = lost {
            return Err(format!("{id} is not back"));
        }
        all.extend(placements.into_keys());
    }
    Ok(all)
}

#[test]
fn killing_all_members_loses_no_accepted_start_or_stop() {
    let dir = tempfile::tempdir().expect("failed to create directory");
    let machine = Namespace::new();
    let mut expectations = Expectations::new();
    let mut rng = Rng(0);
    let mut accepted = 0;
    let mut open = 0;
    let mut times = Vec::new();
    let stops = by_tier(5, 50);
    for stop in 0..=stops {
        let began = Instant::now();
        let agents = start(&machine, dir.path(), stop);
        let listed = eventually("every accepted child is back", WITHIN, || {
            check_recovered(&machine, &expectations)
        });
        times.push(began.elapsed());
        for at in 0..AGENTS {
            let ran =
                fs::read_to_string(spans(dir.path(), at, stop)).expect("failed to read run log");
            for (id, _) in expectations.iter().filter(|(_, it)| **it == Expected::Terminated) {
                assert!(!listed.contains(id), "{id} was terminated and is listed");
                assert!(!ran.contains(&format!("\"{id}\"")), "{id} was terminated and ran again");
            }
        }
        for (id, expected) in &mut expectations {
            let is_there = listed.contains(id);
            *expected = if is_there { Expected::Started } else { Expected::Terminated };
        }
        if stop < stops {
            let written = kill_while_writing(&machine, &agents, stop);
            drop(agents);
            open += written.values().filter(|it| **it == Expected::Unknown).count();
            accepted += written.values().filter(|it| **it != Expected::Unknown).count();
            expectations.extend(written);
            for at in 0..AGENTS {
                append_torn_write(&dir.path().join(format!("m{at}/records")), &mut rng);
            }
        }
    }
    times.sort_unstable();
    let median = times[times.len() / 2];
    let worst = times.last().copied().unwrap_or(Duration::ZERO);
    let running = expectations.values().filter(|it| **it == Expected::Started).count();
    println!(
        "{stops} stops of {AGENTS} agents: {accepted} children with an accepted last change, {open} cut short; \
         none lost, none revived; {running} run at the end; back after {median:?}, {worst:?} at worst"
    );
}

/// Fills a small private tmpfs that holds the agent's data, then frees the space.
#[test]
fn full_disk_acknowledges_no_start_and_records_persist_once_space_is_freed() {
    let dir = tempfile::tempdir().expect("failed to create directory");
    let disk = dir.path().to_str().expect("path is not UTF-8");
    let machine = Namespace::new();
    let mut program = kill_with_parent("unshare");
    let mounted = format!("mount -t tmpfs -o size=300k tmpfs {disk} && exec \"$0\" \"$@\"");
    program.args(["--mount", "sh", "-c", &mounted, env!("CARGO_BIN_EXE_pogo"), "agent"]);
    program.args(["--name", "a", "--http", "127.0.0.1:7900", "--backend"]);
    program.arg(format!("gossip://127.0.0.1:7946?preset=local&data={disk}/data"));
    program.stdin(Stdio::null()).stdout(Stdio::null());
    let mut agent = machine.start(program);
    let inside = Path::new("/proc")
        .join(agent.id().to_string())
        .join("root")
        .join(disk.trim_start_matches('/'));

    let is_up = || machine.inside(|| interface(0).members()).map_err(|error| error.to_string());
    eventually("the agent answers", WITHIN, is_up);
    let junk = inside.join("junk");
    let filled = fs::write(&junk, vec![0; 300 << 10]);
    assert!(filled.is_err(), "the disk should be full");
    let children: Vec<String> = (0..200).map(|at| format!("idle-{at}")).collect();
    let specs: Value =
        children.iter().map(|id| json!({ "id": id, "kind": "idle", "args": null })).collect();
    let outcomes = machine.inside(move || interface(0).ask("POST", "/v1/children", &specs));
    let error = outcomes.expect_err("the starts were acknowledged").to_string();
    assert!(error.contains("no working data directory") && !error.contains("accepted"), "{error}");
    eventually("all children run", WITHIN, || {
        let placements =
            machine.inside(|| interface(0).placements()).map_err(|error| error.to_string())?;
        if placements.len() == children.len() { Ok(()) } else { Err(placements.len().to_string()) }
    });
    let records = inside.join("data/records");
    let is_kept = |id: &String| {
        let kept = fs::read(&records).expect("failed to read records");
        kept.windows(id.len()).any(|it| it == id.as_bytes())
    };
    assert!(!is_kept(&children[199]), "the disk was not full");

    fs::remove_file(&junk).expect("failed to remove filler file");
    eventually("every child is persisted", WITHIN, || {
        children.iter().find(|id| !is_kept(id)).map_or(Ok(()), Err)
    });
    agent.kill().and_then(|()| agent.wait()).expect("kill failed");
}
