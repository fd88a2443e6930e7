//! Administrative operations through `etcdctl`.

use std::{
    collections::BTreeSet,
    fs::File,
    sync::atomic::{AtomicBool, Ordering},
};

use serde_json::Value;

use super::EtcdServer;

/// A user with read and write access to Pogo's key prefix only.
pub(crate) const USER: &str = "pogo";
/// A user without permissions.
pub(crate) const UNPRIVILEGED_USER: &str = "stranger";
/// The password of both test users.
pub(crate) const PASSWORD: &str = "correct-horse";
const ROOT_PASSWORD: &str = "battery-staple";

/// Whether authentication is enabled, so that `etcdctl` needs credentials.
#[derive(Debug, Default)]
pub(super) struct Login(AtomicBool);

impl EtcdServer {
    /// Runs `etcdctl` on the server's machine.
    pub(crate) async fn etcdctl(&self, args: &[&str]) -> Result<String, String> {
        self.machine.run(&self.etcdctl_command(args)).await
    }

    /// Changes the password of [`USER`]. `etcdctl` reads it only from standard input.
    pub(crate) async fn change_password(&self, password: &str) {
        let args = ["user", "passwd", USER, "--interactive=false"];
        self.admin_with_input(&args, format!("{password}\n").as_bytes()).await;
    }

    /// Writes a value that cannot be a command line argument.
    pub(crate) async fn put_bytes(&self, key: &str, value: &[u8]) {
        self.admin_with_input(&["put", key], value).await;
    }

    /// Runs requests such as `put "KEY" "VALUE"`, one on each line, in one transaction.
    pub(crate) async fn load(&self, requests: &str) {
        self.admin_with_input(&["txn"], format!("\n{requests}\n\n").as_bytes()).await;
    }

    async fn admin_with_input(&self, args: &[&str], input: &[u8]) {
        let command = self.etcdctl_command(args);
        self.machine.write("input", input);
        let input = File::open(self.machine.dir().join("input")).expect("the file was written");
        let mut command = self.machine.command(&command);
        let output = command.stdin(input).output().await.expect("etcdctl runs");
        assert!(output.status.success(), "{output:?}");
    }

    fn etcdctl_command(&self, args: &[&str]) -> Vec<String> {
        let port = self.machine.binds().client;
        let port = port.rsplit_once(':').map_or("", |(_, port)| port);
        let mut all = vec!["etcdctl".to_owned()];
        all.push(format!("--endpoints={}://127.0.0.1:{port}", self.scheme()));
        if self.settings.tls.is_some() {
            let flags = [("cacert", "ca.crt"), ("cert", "operator.crt"), ("key", "operator.key")];
            all.extend(flags.map(|(flag, file)| format!("--{flag}={}", self.machine.path(file))));
        }
        if self.login.0.load(Ordering::Relaxed) {
            all.push(format!("--user=root:{ROOT_PASSWORD}"));
        }
        all.extend(args.iter().map(|&word| word.to_owned()));
        all
    }

    pub(super) async fn admin(&self, args: &[&str]) -> String {
        self.etcdctl(args).await.unwrap_or_else(|error| panic!("{error}"))
    }

    pub(super) async fn json(&self, args: &[&str]) -> Value {
        let text = self.admin(&[args, &["--write-out=json"]].concat()).await;
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    /// Returns the index of the last entry in the Raft log.
    pub(crate) async fn raft_index(&self) -> u64 {
        let status = self.json(&["endpoint", "status"]).await;
        status[0]["Status"]["raftIndex"].as_u64().expect("missing raftIndex")
    }

    /// Returns whether this version can confirm a read after it has lost the leadership.
    pub(crate) async fn may_read_stale(&self) -> bool {
        let status = self.json(&["endpoint", "status"]).await;
        let version = status[0]["Status"]["version"].as_str().expect("missing version");

        [("3.4.", 42), ("3.5.", 28), ("3.6.", 9)].into_iter().any(|(minor, fixed)| {
            version
                .strip_prefix(minor)
                .is_some_and(|patch| patch.parse().is_ok_and(|patch: u32| patch < fixed))
        })
    }

    pub(crate) async fn put(&self, key: &str, value: &str) {
        self.admin(&["put", key, value]).await;
    }

    pub(crate) async fn get(&self, key: &str) -> String {
        self.admin(&["get", "--print-value-only", key]).await
    }

    pub(crate) async fn delete(&self, key: &str) {
        self.admin(&["del", key]).await;
    }

    /// Returns the keys that start with `prefix`.
    pub(crate) async fn keys(&self, prefix: &str) -> Vec<String> {
        let keys = self.admin(&["get", "--prefix", "--keys-only", prefix]).await;
        keys.lines().filter(|key| !key.is_empty()).map(str::to_owned).collect()
    }

    /// Returns the IDs of all leases.
    pub(crate) async fn leases(&self) -> BTreeSet<String> {
        let list = self.admin(&["lease", "list"]).await;
        // The first line holds the lease count.
        list.lines().skip(1).map(str::to_owned).collect()
    }

    /// Returns the total size of keys and values under `prefix` for keys that satisfy `counts`.
    pub(crate) async fn stored_bytes(&self, prefix: &str, counts: impl Fn(&str) -> bool) -> u64 {
        let answer = self.json(&["get", "--prefix", prefix]).await;
        let entries = answer["kvs"].as_array().map_or(&[][..], Vec::as_slice);
        let length = |entry: &Value, part: &str| decoded(entry[part].as_str().unwrap_or_default());
        let sizes = entries.iter().map(|entry| (length(entry, "key"), length(entry, "value")));
        let sizes = sizes.filter(|(key, _)| counts(&String::from_utf8_lossy(key)));
        sizes.map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }

    /// Creates the users `root`, [`USER`] and [`UNPRIVILEGED_USER`], and enables authentication.
    pub(crate) async fn enable_login(&self) {
        for args in [
            ["user", "add", &format!("root:{ROOT_PASSWORD}")].as_slice(),
            &["user", "grant-role", "root", "root"],
            &["role", "add", USER],
            &["role", "grant-permission", USER, "--prefix=true", "readwrite", "/pogo/"],
            &["user", "add", &format!("{USER}:{PASSWORD}")],
            &["user", "grant-role", USER, USER],
            &["user", "add", &format!("{UNPRIVILEGED_USER}:{PASSWORD}")],
            &["auth", "enable"],
        ] {
            self.admin(args).await;
        }
        self.login.0.store(true, Ordering::Relaxed);
    }

    /// Grants or revokes the permissions of [`USER`].
    pub(crate) async fn set_rights(&self, granted: bool) {
        let verb = if granted { "grant-role" } else { "revoke-role" };
        self.admin(&["user", verb, USER, USER]).await;
    }
}

/// Decodes base64.
fn decoded(text: &str) -> Vec<u8> {
    let digit = |c: u8| match c {
        b'A'..=b'Z' => Some(c - b'A'),
        b'a'..=b'z' => Some(c - b'a' + 26),
        b'0'..=b'9' => Some(c - b'0' + 52),
        b'+' => Some(62),
        b'/' => Some(63),
        _ => None,
    };
    let digits: Vec<u32> = text.bytes().filter_map(digit).map(u32::from).collect();
    let whole = |group: &[u32]| {
        let bits = (0..4).fold(0, |bits, at| bits << 6 | group.get(at).copied().unwrap_or(0));
        let [_, bytes @ ..] = bits.to_be_bytes();
        bytes.into_iter().take(group.len() - 1).collect::<Vec<_>>()
    };
    digits.chunks(4).flat_map(whole).collect()
}
