//! Tests the clusters defined in docker/docker-compose.yml and docker/scale.yml.

mod project;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use self::project::{Project, docker};
use crate::{documented_commands, wait::eventually};

const SERVICES: [&str; 3] = ["pogo-1", "pogo-2", "pogo-3"];
/// Timeout for a change to become visible, including failure detection.
const WITHIN: Duration = Duration::from_secs(60);

fn three_services() -> Project {
    Project::new("docker-compose.yml", &SERVICES)
}

#[test]
fn image_runs_read_only_without_capabilities() {
    let project = three_services();
    let image = project.image();
    let version = docker(&["run", "--rm", "--read-only", "--cap-drop=ALL", &image, "--version"]);
    assert_eq!(version, format!("pogo {}", env!("CARGO_PKG_VERSION")));
}

/// Waits until these services see each other and no one else.
fn wait_for_members(project: &Project, services: &[&str]) {
    let wanted: BTreeSet<_> = services.iter().map(|it| (*it).to_owned()).collect();
    eventually("the members see each other", WITHIN, || {
        for service in services {
            let seen = project.interface(service)?.members().map_err(|error| error.to_string())?;
            if seen != wanted {
                return Err(format!("{service} sees {seen:?}"));
            }
        }
        Ok::<_, String>(())
    });
}

/// Waits until all children are running and `services` agree on their placement.
fn settled(project: &Project, services: &[&str], children: usize) -> BTreeMap<String, String> {
    eventually("all children run and every member lists that", WITHIN, || {
        let mut all = Vec::new();
        for service in services {
            all.push(project.interface(service)?.placements().map_err(|error| error.to_string())?);
        }
        let first = all[0].clone();
        let here = first.values().all(|member| services.contains(&member.as_str()));
        if first.len() == children && here && all.iter().all(|other| *other == first) {
            Ok(first)
        } else {
            Err(format!("{all:#?}"))
        }
    })
}

#[test]
fn children_fail_over_from_a_killed_or_paused_container_and_move_back() {
    let project = three_services();
    let began = Instant::now();
    project.up();
    wait_for_members(&project, &SERVICES);
    println!("three members in containers after {:?}", began.elapsed());

    let children: Vec<_> = (0..30).map(|at| format!("idle/{at}")).collect();
    project.interface("pogo-1").expect("pogo-1 should be running").start(&children);
    let whole = settled(&project, &SERVICES, 30);
    assert_eq!(
        whole.values().collect::<BTreeSet<_>>().len(),
        3,
        "every member should run children: {whole:?}"
    );

    let began = Instant::now();
    docker(&["kill", "--signal", "KILL", &project.container("pogo-2")]);
    settled(&project, &["pogo-1", "pogo-3"], 30);
    println!("children of a killed container run elsewhere after {:?}", began.elapsed());
    docker(&["start", &project.container("pogo-2")]);
    wait_for_members(&project, &SERVICES);
    assert_eq!(
        settled(&project, &SERVICES, 30),
        whole,
        "children should move back after the restart"
    );

    docker(&["pause", &project.container("pogo-3")]);
    settled(&project, &["pogo-1", "pogo-2"], 30);
    docker(&["unpause", &project.container("pogo-3")]);
    wait_for_members(&project, &SERVICES);
    assert_eq!(settled(&project, &SERVICES, 30), whole, "placement should be restored");

    for service in SERVICES {
        let health =
            ["inspect", "--format", "{{.State.Health.Status}}", &project.container(service)];
        eventually("the container is healthy", WITHIN, || {
            let health = docker(&health);
            if health == "healthy" { Ok(()) } else { Err(health) }
        });
    }

    project.stop("pogo-1");
    let exit = ["inspect", "--format", "{{.State.ExitCode}}", &project.container("pogo-1")];
    assert_eq!(docker(&exit), "0", "the agent should drain and exit cleanly");
    settled(&project, &["pogo-2", "pogo-3"], 30);
    project.down();
    assert_eq!(project.leftovers(), "");
}

#[test]
fn children_survive_a_stop_of_all_containers() {
    let project = Project::new("docker-compose.yml", &SERVICES);
    project.up();
    wait_for_members(&project, &SERVICES);
    let children: Vec<_> = (0..30).map(|at| format!("idle/{at}")).collect();
    project.interface("pogo-1").expect("pogo-1 should be running").start(&children);
    let containers = SERVICES.map(|service| project.container(service));
    let kill = ["kill", "--signal", "KILL"];
    docker(&kill.into_iter().chain(containers.iter().map(String::as_str)).collect::<Vec<_>>());
    project.up();
    wait_for_members(&project, &SERVICES);
    settled(&project, &SERVICES, 30);
}

#[test]
fn documented_commands_run_a_cluster_and_clean_up() {
    let project = three_services();
    let blocks = documented_commands::blocks("docker/README.md", "## In containers");
    let [three, replicas] = &blocks[..] else { panic!("{blocks:?}") };
    let seen = project.paste(three);
    let listed: Vec<_> = seen.lines().filter(|line| line.starts_with("hello ")).collect();
    assert!(listed.len() >= 2, "{seen}");
    // The second block continues in the directory that the first one entered.
    project.paste(&format!("cd docker\n{replicas}"));
    assert_eq!(project.leftovers(), "");
}

#[test]
fn request_without_a_valid_token_is_rejected() {
    let project = three_services();
    project.up();
    let mut interface = eventually("the agent responds", WITHIN, || {
        let interface = project.interface("pogo-1")?;
        let known = interface.members();
        known.map(|_| interface).map_err(|error| error.to_string())
    });
    assert!(interface.address.ip().is_loopback(), "the port should be published on loopback only");
    for token in [None, Some("00".repeat(24))] {
        interface.token = token;
        let refused = interface.members().expect_err("a token should be required");
        assert!(refused.to_string().contains("401"), "{refused}");
    }
}

#[test]
fn five_replicas_with_their_service_as_their_only_seed_form_one_cluster() {
    let project = Project::new("scale.yml", &["pogo"]);
    project.scale("pogo", 5);
    let containers = project.container("pogo");
    assert_eq!(containers.lines().count(), 5);
    eventually("all see all five", WITHIN, || {
        for container in containers.lines() {
            let seen = project.interface_of(container)?.members();
            let seen = seen.map_err(|error| error.to_string())?;
            if seen.len() != 5 {
                return Err(format!("{container} sees {seen:?}"));
            }
        }
        Ok::<_, String>(())
    });
}
