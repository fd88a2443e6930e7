//! Servers in containers.

use std::{
    net::{Ipv4Addr, SocketAddr},
    os::unix::fs::chown,
    path::{Path, PathBuf},
    process,
    sync::{
        Arc, LazyLock, Mutex,
        atomic::{AtomicU32, Ordering},
        mpsc,
    },
    time::Duration,
};

use async_trait::async_trait;
use rustix::process::{getgid, getuid};
use tempfile::TempDir;
use testcontainers::{
    ContainerAsync, ContainerRequest, GenericImage, ImageExt,
    core::{IntoContainerPort, Mount},
    runners::AsyncRunner,
};
use tokio::{process::Command, sync::OnceCell};

use super::{Binds, Endpoints, Engine, Machine, Traffic};
use crate::{
    support::{on_shared_runtime, output, seconds, shared_runtime},
    temp_dirs::temp_dir,
};

/// Docker label that identifies the test run that created a resource.
const RUN_LABEL: &str = "pogo.stores.run";
const STARTED_LABEL: &str = "pogo.stores.started";
/// Age after which a resource is considered a leftover of a killed test run.
const OLD_SECONDS: u64 = 3600;
/// Mount point of the server's configuration and data inside the container.
const DIR: &str = "/pogo";
/// Timeout for removing a container at the end of a test.
const REMOVED_WITHIN: Duration = Duration::from_secs(30);
/// Maximum number of retries for pausing a container.
const TRIES: u32 = 20;
/// The id of the user `nobody`.
const NOBODY: u32 = 65_534;

/// Unique ID of this test run.
static RUN: LazyLock<String> = LazyLock::new(|| format!("{}-{}", seconds(), process::id()));
static NUMBER: AtomicU32 = AtomicU32::new(1);

fn fresh_name() -> String {
    format!("pogo-stores-{}-{}", *RUN, NUMBER.fetch_add(1, Ordering::Relaxed))
}

/// One container, made when its server first starts.
#[derive(Debug)]
pub(super) struct Container {
    engine: &'static Engine,
    name: String,
    image: String,
    dir: TempDir,
    network: Option<Arc<Network>>,
    made: Mutex<Option<Arc<ContainerAsync<GenericImage>>>>,
}

impl Container {
    /// Prepares a container on `network`, or on Docker's default network.
    pub(super) async fn new(engine: &'static Engine, network: Option<Arc<Network>>) -> Self {
        let image = image(engine).await;
        Self { engine, name: fresh_name(), image, dir: temp_dir(), network, made: Mutex::default() }
    }

    fn made(&self) -> Option<Arc<ContainerAsync<GenericImage>>> {
        self.made.lock().expect("no panic under this lock").clone()
    }

    fn request(&self) -> ContainerRequest<GenericImage> {
        let (name, tag) = self.image.rsplit_once(':').unwrap_or((&self.image, "latest"));
        let mut request = GenericImage::new(name, tag)
            .with_container_name(&self.name)
            .with_mount(Mount::bind_mount(self.dir.path().display().to_string(), DIR))
            // Run as the current user so that the test can read and remove the server's files.
            .with_user(format!("{}:{}", getuid().as_raw(), getgid().as_raw()))
            .with_cmd(self.engine.command(self.path(self.engine.settings)))
            .with_label(RUN_LABEL, RUN.as_str())
            .with_label(STARTED_LABEL, seconds().to_string())
            .with_mapped_port(0, self.engine.ports.client.tcp())
            .with_mapped_port(0, self.engine.ports.metrics.tcp())
            .with_host_config_modifier(|host| {
                let ports = host.port_bindings.iter_mut().flat_map(|ports| ports.values_mut());
                for binding in ports.flatten().flatten() {
                    binding.host_ip = Some(Ipv4Addr::LOCALHOST.to_string());
                }
            });
        if self.engine.refuses_root {
            let user = if getuid().is_root() { NOBODY } else { getuid().as_raw() };
            chown(self.dir.path(), Some(user), None).expect("failed to change the owner");
            self.write("passwd", format!("server:x:{user}:{user}::{DIR}:/bin/sh\n").as_bytes());
            let passwd = self.dir.path().join("passwd").display().to_string();
            request = request
                .with_user(user.to_string())
                .with_mount(Mount::bind_mount(passwd, "/etc/passwd"));
        }
        if let Some(network) = &self.network {
            request = request.with_network(&network.name);
        }
        request
    }

    async fn make(&self) -> Arc<ContainerAsync<GenericImage>> {
        let request = self.request();
        let made = on_shared_runtime(request.start()).await;
        let made = Arc::new(made.unwrap_or_else(|error| panic!("no container: {error}")));
        *self.made.lock().expect("no panic under this lock") = Some(Arc::clone(&made));
        if self.network.as_ref().is_some_and(|it| it.traffic == Traffic::Peers) {
            // Clients use a separate network, which stays connected during a partition.
            docker_output(["network", "connect", "bridge", &self.name]).await;
        }
        made
    }
}

#[async_trait]
impl Machine for Container {
    fn binds(&self) -> Binds {
        let ports = self.engine.ports;
        let on_all = |port| format!("0.0.0.0:{port}");
        let name = if self.network.is_some() { &self.name } else { "127.0.0.1" };
        Binds {
            client: on_all(ports.client),
            metrics: on_all(ports.metrics),
            peer: on_all(ports.peer),
            peer_outside: format!("{name}:{}", ports.peer),
        }
    }

    fn path(&self, file: &str) -> String {
        format!("{DIR}/{file}")
    }

    fn dir(&self) -> &Path {
        self.dir.path()
    }

    async fn start(&self, files: &[(String, Vec<u8>)]) -> Endpoints {
        for (file, content) in files {
            self.write(file, content);
        }
        let container = match self.made() {
            None => self.make().await,
            Some(made) => {
                docker_output(["start", &self.name]).await;
                made
            }
        };
        let ports = self.engine.ports;
        on_shared_runtime(async move {
            let [client, metrics] = [ports.client, ports.metrics].map(async |port| {
                let port = container
                    .get_host_port_ipv4(port.tcp())
                    .await
                    .expect("port should be published");
                SocketAddr::from((Ipv4Addr::LOCALHOST, port))
            });
            Endpoints { client: client.await, metrics: metrics.await }
        })
        .await
    }

    async fn kill(&self) {
        docker_output(["kill", "--signal", "KILL", &self.name]).await;
        // `docker kill` returns before the container has exited.
        docker_output(["wait", &self.name]).await;
    }

    async fn process(&self) -> u32 {
        let pid = docker(["inspect", "--format", "{{.State.Pid}}", &self.name]).await;
        pid.expect("server should be running").parse().expect("valid number")
    }

    async fn set_paused(&self, is_paused: bool) {
        let container = self.made().expect("container should be started");
        let done = on_shared_runtime(async move {
            let mut tries = 0;
            loop {
                let done =
                    if is_paused { container.pause().await } else { container.unpause().await };
                match done {
                    // With cgroup v1, runc can fail to freeze a group in which processes are
                    // starting.
                    Err(error)
                        if tries < TRIES && error.to_string().contains("unable to freeze") =>
                    {
                        tries += 1;
                    }
                    done => return done,
                }
            }
        });
        done.await.unwrap_or_else(|error| panic!("{error}"));
    }

    fn command(&self, args: &[String]) -> Command {
        let mut command = Command::new("docker");
        command.args(["exec", "--interactive", "--env", "ETCDCTL_API=3", &self.name]).args(args);
        command
    }

    async fn log(&self) -> String {
        let Some(container) = self.made() else { return String::new() };
        let log = on_shared_runtime(async move { container.stderr_to_vec().await }).await;
        String::from_utf8_lossy(&log.unwrap_or_default()).into_owned()
    }

    async fn set_partitioned(&self, is_partitioned: bool) {
        let network = &self.network.as_ref().expect("container should have a network").name;
        let verb = if is_partitioned { "disconnect" } else { "connect" };
        docker_output(["network", verb, network, &self.name]).await;
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let made = self.made.get_mut().map(Option::take);
        let Ok(Some(container)) = made else { return };
        // Remove the container on the shared runtime, and wait so that it is gone before the test
        // ends.
        let (done, is_done) = mpsc::channel();
        shared_runtime().spawn(async move {
            drop(container);
            let _ = done.send(());
        });
        let _ = is_done.recv_timeout(REMOVED_WITHIN);
    }
}

/// The Docker network of one test. It is removed with its last container.
#[derive(Debug)]
pub(super) struct Network {
    name: String,
    traffic: Traffic,
}

impl Network {
    pub(super) async fn make(traffic: Traffic) -> Self {
        let name = fresh_name();
        let run = format!("{RUN_LABEL}={}", *RUN);
        let started = format!("{STARTED_LABEL}={}", seconds());
        docker_output([
            "network",
            "create",
            &format!("--internal={}", traffic == Traffic::Peers),
            "--label",
            &run,
            "--label",
            &started,
            &name,
        ])
        .await;
        Self { name, traffic }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let removed = process::Command::new("docker").args(["network", "rm", &self.name]).output();
        drop(removed);
    }
}

/// Returns the image named in the environment, or else the cached result of scripts/stores.sh.
async fn image(engine: &Engine) -> String {
    static IMAGES: OnceCell<String> = OnceCell::const_new();
    let variable = format!("{}_IMAGE", engine.name.to_uppercase());
    if let Ok(image) = std::env::var(&variable) {
        static OLD: OnceCell<()> = OnceCell::const_new();
        OLD.get_or_init(remove_old).await;
        return image;
    }
    let images = IMAGES.get_or_init(|| async {
        remove_old().await;
        let docker_output = output(Command::new(root().join("scripts/stores.sh"))).await;
        docker_output.unwrap_or_else(|error| panic!("no images: {error}"))
    });
    let images = images.await;
    let image = images.lines().find_map(|line| line.strip_prefix(&variable)?.strip_prefix('='));
    image.unwrap_or_else(|| panic!("no {variable} in {images:?}")).to_owned()
}

/// Removes stale containers and networks that earlier test runs created.
async fn remove_old() {
    let format = format!("{{{{.ID}}}} {{{{.Label \"{STARTED_LABEL}\"}}}}");
    let filter = format!("label={STARTED_LABEL}");
    for (list, remove) in
        [(["ps", "--all"], ["rm", "--force"]), (["network", "ls"], ["network", "rm"])]
    {
        let all = list.into_iter().chain(["--filter", &filter, "--format", &format]);
        for line in docker(all).await.unwrap_or_default().lines() {
            let Some((id, started)) = line.split_once(' ') else { continue };
            if started.parse::<u64>().is_ok_and(|started| started + OLD_SECONDS < seconds()) {
                drop(docker(remove.into_iter().chain([id])).await);
            }
        }
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("workspace root").to_path_buf()
}

async fn docker<'a>(args: impl IntoIterator<Item = &'a str>) -> Result<String, String> {
    let mut command = Command::new("docker");
    command.args(args);
    output(command).await
}

async fn docker_output<const N: usize>(args: [&str; N]) -> String {
    docker(args).await.unwrap_or_else(|error| panic!("{error}"))
}
