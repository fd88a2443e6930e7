//! A Docker Compose project that belongs to one test and is removed on drop.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{self, Command, Stdio},
    sync::{Mutex, PoisonError},
    thread,
    time::{SystemTime, UNIX_EPOCH},
};

use tempfile::TempDir;

use crate::http::ApiClient;

/// Docker label that holds a resource's creation time in Unix seconds.
const LABEL: &str = "pogo.test.started";
/// Age after which a resource is considered a leftover of a killed test.
const OLD_SECONDS: u64 = 3600;

/// Containers and a network under a unique project name.
#[derive(Debug)]
pub(super) struct Project {
    name: String,
    /// Name of the Compose file in the `docker` directory.
    file: &'static str,
    settings: BTreeMap<String, String>,
    dir: TempDir,
}

impl Project {
    /// Prepares the image, key and token for a Compose file without starting its services.
    pub(super) fn new(file: &'static str, services: &[&str]) -> Self {
        // Serialize the preparation so that only the first test builds the image.
        static MADE: Mutex<u32> = Mutex::new(0);
        let mut made = MADE.lock().unwrap_or_else(PoisonError::into_inner);
        *made += 1;
        let started = seconds();
        remove_old(started);
        let dir = tempfile::tempdir().expect("failed to create directory");
        run_checked(Command::new(root().join("docker/prepare.sh")).arg(dir.path()));
        let settings = fs::read_to_string(dir.path().join(".env")).expect("failed to read .env");
        let settings = settings.lines().filter_map(|line| line.split_once('='));
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        fs::write(dir.path().join("labels.yml"), labels(started, services))
            .expect("failed to write file");
        let name = format!("pogo-test-{started}-{}-{made}", process::id());
        Self { name, file, settings, dir }
    }

    /// Returns the image tag.
    pub(super) fn image(&self) -> String {
        self.settings["POGO_IMAGE"].clone()
    }

    /// Runs commands in a pseudo-terminal at the workspace root and returns the output.
    pub(super) fn paste(&self, commands: &str) -> String {
        let files = format!("{}:{}", self.file, self.dir.path().join("labels.yml").display());
        let mut terminal = Command::new("script");
        terminal.args(["--quiet", "--return", "--command", &format!("set -e\n{commands}")]);
        terminal.arg("/dev/null").current_dir(root()).stdin(Stdio::null());
        terminal.env("COMPOSE_PROJECT_NAME", &self.name).env("COMPOSE_FILE", files);
        run_checked(self.set(&mut terminal))
    }

    /// Starts all services.
    pub(super) fn up(&self) {
        run_checked(self.compose().args(["up", "-d"]));
    }

    /// Scales `service` to `replicas` containers.
    pub(super) fn scale(&self, service: &str, replicas: usize) {
        run_checked(self.compose().args(["up", "-d", "--scale", &format!("{service}={replicas}")]));
    }

    /// Stops a service as an operator would.
    pub(super) fn stop(&self, service: &str) {
        run_checked(self.compose().args(["stop", service]));
    }

    /// Stops and removes everything.
    pub(super) fn down(&self) {
        run_checked(self.compose().args(["down", "--volumes"]));
    }

    /// Returns the IDs of the project's remaining containers and networks.
    pub(super) fn leftovers(&self) -> String {
        let label = format!("label=com.docker.compose.project={}", self.name);
        let containers = docker(&["ps", "--all", "--quiet", "--filter", &label]);
        containers + &docker(&["network", "ls", "--quiet", "--filter", &label])
    }

    /// Returns the IDs of a service's running and stopped containers, one per line.
    pub(super) fn container(&self, service: &str) -> String {
        let project = format!("label=com.docker.compose.project={}", self.name);
        let service = format!("label=com.docker.compose.service={service}");
        docker(&["ps", "--all", "--quiet", "--filter", &project, "--filter", &service])
    }

    /// Returns an API client for `service`. The port changes on every restart.
    pub(super) fn interface(&self, service: &str) -> Result<ApiClient, String> {
        self.interface_of(&self.container(service))
    }

    /// Returns an API client for the currently published port of `container`.
    pub(super) fn interface_of(&self, container: &str) -> Result<ApiClient, String> {
        let port = output(Command::new("docker").args(["port", container, "7900/tcp"]))?;
        let address = port.lines().next().unwrap_or_default();
        let address = address.parse().map_err(|error| format!("{container}, {port:?}: {error}"))?;
        Ok(ApiClient { address, token: Some(self.settings["POGO_HTTP_TOKEN"].clone()) })
    }

    fn compose(&self) -> Command {
        let mut command = if output(Command::new("docker-compose").arg("version")).is_ok() {
            Command::new("docker-compose")
        } else {
            let mut command = Command::new("docker");
            command.arg("compose");
            command
        };
        command.args(["--project-name", &self.name]);
        command.arg("--file").arg(root().join("docker").join(self.file));
        command.arg("--file").arg(self.dir.path().join("labels.yml"));
        self.set(&mut command);
        command
    }

    /// Adds the project's environment variables to `command`.
    fn set<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command.envs(&self.settings);
        // Port 0 lets Docker choose a free port.
        command.envs((1..=3).map(|at| (format!("POGO_PORT_{at}"), "0")))
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        if thread::panicking() {
            println!("{}", output(self.compose().args(["logs", "--no-color"])).unwrap_or_default());
        }
        drop(output(self.compose().args([
            "down",
            "--volumes",
            "--remove-orphans",
            "--timeout",
            "0",
        ])));
    }
}

/// Runs `docker` and returns its stdout.
pub(super) fn docker(args: &[&str]) -> String {
    run_checked(Command::new("docker").args(args))
}

/// Returns a Compose override file that labels all resources with their creation time.
fn labels(started: u64, services: &[&str]) -> String {
    let label = format!("labels: {{ {LABEL}: \"{started}\" }}");
    let services = services.iter().map(|service| format!("  {service}: {{ {label} }}\n"));
    let services: String = services.collect();
    format!("services:\n{services}networks:\n  pogo: {{ {label} }}\n")
}

/// Removes stale containers and networks that earlier tests created.
fn remove_old(now: u64) {
    let format = format!("{{{{.ID}}}} {{{{.Label \"{LABEL}\"}}}}");
    let filter = format!("label={LABEL}");
    for (list, remove) in
        [(["ps", "--all"], ["rm", "--force"]), (["network", "ls"], ["network", "rm"])]
    {
        let all = output(
            Command::new("docker").args(list).args(["--filter", &filter, "--format", &format]),
        );
        for line in all.unwrap_or_default().lines() {
            let Some((id, started)) = line.split_once(' ') else { continue };
            if started.parse::<u64>().is_ok_and(|started| started + OLD_SECONDS < now) {
                drop(output(Command::new("docker").args(remove).arg(id)));
            }
        }
    }
}

fn seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_secs()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("workspace root").to_path_buf()
}

/// Runs `command` and returns its trimmed stdout, or an error that includes its stderr.
fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
    } else {
        let args: Vec<_> = command.get_args().collect();
        let stderr = String::from_utf8_lossy(&output.stderr);
        Err(format!("{:?} {args:?}: {stderr}", command.get_program()))
    }
}

fn run_checked(command: &mut Command) -> String {
    output(command).unwrap_or_else(|error| panic!("{error}"))
}
