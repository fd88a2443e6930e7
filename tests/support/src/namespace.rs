//! Network namespaces that act as separate machines.
//!
//! Each namespace is anonymous. The process that keeps it alive exits when its stdin closes, so a
//! test that panics or is killed leaks nothing.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{Read, Write},
    net::Ipv4Addr,
    os::fd::AsFd,
    process::{Child, Command, Output, Stdio},
    sync::{OnceLock, mpsc},
    thread,
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tempfile::TempDir;

type Job = Box<dyn FnOnce() + Send>;

/// Shell script that bind-mounts a directory's files over those in /etc, then runs a program.
const WITH_FILES: &str = r#"
for file in "$1"/*; do mount --bind "$file" "/etc/${file##*/}" || exit; done
shift
exec "$@"
"#;

/// A network namespace with a worker thread inside it.
#[derive(Debug)]
pub struct Namespace {
    holder: Child,
    jobs: mpsc::Sender<Job>,
    /// Overrides for files in /etc, created on first use.
    files: OnceLock<TempDir>,
}

impl Namespace {
    /// Creates a namespace with only a loopback interface.
    #[expect(clippy::new_without_default, reason = "it starts a process and needs privileges")]
    pub fn new() -> Self {
        // An echo from `cat` confirms that the namespace exists. `cat` exits when its stdin closes.
        let mut holder = Command::new("unshare")
            .args(["--net", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("failed to run unshare (util-linux)");
        let sent = holder.stdin.as_mut().expect("piped stdio").write_all(b"!");
        let echoed = holder.stdout.as_mut().expect("piped stdio").read_exact(&mut [0]);
        assert!(
            sent.is_ok() && echoed.is_ok(),
            "failed to create a network namespace: `scripts/test.sh network` lists the requirements"
        );
        let jobs = work_inside(&holder);
        let namespace = Self { holder, jobs, files: OnceLock::new() };
        namespace.ip(["link set lo up"]);
        namespace
    }

    /// Returns the PID by which tools such as `ip` identify this namespace.
    pub fn pid(&self) -> u32 {
        self.holder.id()
    }

    /// Runs `work` on the worker thread, so that its sockets and processes belong to this
    /// namespace.
    pub fn inside<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (answer, answered) = mpsc::sync_channel(1);
        let job = move || drop(answer.send(work()));
        self.jobs.send(Box::new(job)).expect("the namespace thread exited");
        answered.recv().expect("the job in the namespace panicked")
    }

    /// Runs a batch of `ip` commands in the namespace.
    pub fn ip<S: AsRef<str>>(&self, commands: impl IntoIterator<Item = S>) {
        let commands: Vec<_> = commands.into_iter().map(|it| it.as_ref().to_owned()).collect();
        let text = commands.join("\n") + "\n";
        let output = self.inside(move || {
            let mut ip =
                command("ip", ["-batch", "-"]).spawn().expect("failed to run ip (iproute2)");
            let sent = ip.stdin.take().expect("piped stdio").write_all(text.as_bytes());
            sent.and_then(|()| ip.wait_with_output()).expect("failed to wait for ip")
        });
        succeeded(&output, &commands.join("; "));
    }

    /// Overrides a file in /etc, such as `hosts`, for programs started later.
    pub fn file(&self, name: &str, text: &str) {
        let dir =
            self.files.get_or_init(|| tempfile::tempdir().expect("failed to create directory"));
        fs::write(dir.path().join(name), text).expect("failed to write file");
    }

    /// Returns a [`kill_with_parent`] command that sees this machine's /etc overrides.
    pub fn program(&self, program: &str) -> Command {
        let Some(files) = self.files.get() else { return kill_with_parent(program) };
        let mut command = kill_with_parent("unshare");
        command.args(["--mount", "sh", "-c", WITH_FILES, "sh"]).arg(files.path()).arg(program);
        command
    }

    /// Spawns `program` in the namespace. A [`kill_with_parent`] command is killed when `self` is dropped.
    pub fn start(&self, mut program: Command) -> Child {
        self.inside(move || program.spawn().expect("failed to start program"))
    }

    /// Adds an iptables rule, such as `INPUT -p tcp -j REJECT`, until the guard is dropped.
    pub fn firewall(&self, rule: &str) -> FirewallRule {
        let rule = rule.split_whitespace().map(str::to_owned).collect();
        let loss = FirewallRule { jobs: self.jobs.clone(), rule };
        loss.iptables("-A");
        loss
    }

    /// Silently drops packets from `peer`, optionally for one protocol, until the guard is dropped.
    pub fn drop_packets_from(&self, peer: Ipv4Addr, protocol: Option<&str>) -> FirewallRule {
        let protocol = protocol.map_or_default(|it| format!("-p {it}"));
        self.firewall(&format!("INPUT -s {peer} {protocol} -j DROP"))
    }
}

/// Runs `work` on the worker thread behind `jobs` and returns the result.
fn run<T: Send + 'static>(
    jobs: &mpsc::Sender<Job>,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (answer, answered) = mpsc::sync_channel(1);
    let job = move || drop(answer.send(work()));
    jobs.send(Box::new(job)).expect("the namespace thread exited");
    answered.recv().expect("the job in the namespace panicked")
}

/// Returns a command whose process is killed when the spawning thread exits, even if the test is
/// killed.
pub fn kill_with_parent(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).arg(program);
    command
}

/// Spawns a worker thread in `holder`'s namespace. It runs jobs until the sender is dropped.
fn work_inside(holder: &Child) -> mpsc::Sender<Job> {
    let path = format!("/proc/{}/ns/net", holder.id());
    let namespace = File::open(&path).expect("failed to open network namespace");
    let (jobs, received) = mpsc::channel::<Job>();
    thread::spawn(move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
            .expect("failed to enter network namespace");
        drop(namespace);
        for job in received {
            job();
        }
    });
    jobs
}

impl Drop for Namespace {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        drop(self.holder.wait());
    }
}

/// A guard that removes a firewall rule on drop.
#[derive(Debug)]
#[must_use = "the rule ends when this is dropped"]
pub struct FirewallRule {
    jobs: mpsc::Sender<Job>,
    rule: Vec<String>,
}

impl FirewallRule {
    fn iptables(&self, action: &str) {
        let mut args = vec!["--wait".to_owned(), action.to_owned()];
        args.extend(self.rule.iter().cloned());
        let shown = args.join(" ");
        let output = run(&self.jobs, move || {
            command("iptables", args).output().expect("failed to run iptables")
        });
        succeeded(&output, &shown);
    }
}

impl Drop for FirewallRule {
    fn drop(&mut self) {
        if !thread::panicking() {
            self.iptables("-D");
        }
    }
}

fn command(program: &str, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn succeeded(output: &Output, what: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{what}: {stderr}");
}
