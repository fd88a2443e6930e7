//! A real PostgreSQL server, with administration and fault injection.

use std::{sync::Arc, time::Duration};

use pogo_membership_postgres::Schema;
use pogo_test_support::postgres::FIND_PROGRAMS;
use tokio::sync::OnceCell;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use crate::{
    etcd::{Authority, Identity},
    proxy::{Proxy, Route},
    server_host::{Engine, Machine, Ports, Subnet, Targets, Traffic, local_process},
    wait::eventually_every,
};

static POSTGRES: Engine = Engine {
    name: "postgres",
    command: &["sh"],
    trailing_args: &[],
    settings: "start.sh",
    refuses_root: true,
    ports: Ports { client: 5432, metrics: 5433, peer: 5434 },
};
const READY_WITHIN: Duration = Duration::from_secs(90);
/// Each attempt starts a server process.
const POLL: Duration = Duration::from_millis(100);
/// The password of the role `guarded`, which is otherwise like `shop`.
pub(super) const PASSWORD: &str = "sesame";
const ACCESS: &str =
    "host all guarded all scram-sha-256\nhost all all all trust\nhost replication all all trust\n";
/// The defaults of the role `shop` would break any request that relied on them.
const ROLES: &str = "CREATE ROLE shop LOGIN; CREATE ROLE guarded LOGIN PASSWORD 'sesame' IN ROLE shop; \
    ALTER ROLE shop SET default_transaction_isolation = serializable; ALTER ROLE shop SET synchronous_commit = off; \
    ALTER ROLE shop SET client_min_messages = error; ALTER ROLE shop SET search_path = ''; \
    ALTER ROLE postgres SET synchronous_commit = local";
/// Starts the server. First replaces its data with the archive `next.tar`, or upgrades it if there is a file `upgrade`.
/// The machine outlasts a clean shutdown, so that it ends in the same way after every test.
const START: &str = r#"
set -e
cd "${0%/*}"
umask 077
if [ -f next.tar ]; then rm -rf data; mkdir data; tar -xf next.tar -C data; rm next.tar; fi
if [ -f upgrade ]; then mv data old; fi
[ -d data ] || initdb -D data -U postgres -A trust -E UTF8 --no-locale --no-sync --wal-segsize=1
if [ -f upgrade ]; then
    cp data/pg_hba.conf old
    bin=$(dirname "$(readlink -f "$(command -v postgres)")")
    "$bin/pg_upgrade" -U postgres -b "$bin" -B "$bin" -d old -D data
    rm -r upgrade old
fi
cp postgresql.conf pg_hba.conf data
for file in server.crt server.key standby.signal; do
    if [ -f $file ]; then cat $file >data/$file; rm $file; fi
done
rm -f data/postmaster.pid stopped
postgres -D data
touch stopped
exec sleep 3600
"#;

/// A server with the database `shop`. Its client address stays stable across restarts.
#[derive(Debug)]
pub(crate) struct PostgresServer {
    machine: Box<dyn Machine>,
    targets: Targets,
    front: Proxy,
    /// Extra lines for `postgresql.conf`.
    settings: String,
}

impl PostgresServer {
    pub(crate) async fn start() -> Arc<Self> {
        Self::new(&Subnet::default(), "").await.start_from(template().await).await
    }

    pub(super) async fn start_with_tls(identity: &Identity) -> Arc<Self> {
        let server = Self::new(&Subnet::default(), "ssl = on").await;
        server.machine.write("server.crt", identity.cert.as_bytes());
        server.machine.write("server.key", identity.key.as_bytes());
        server.start_from(template().await).await
    }

    /// Starts a server on this machine, which also has a Unix socket. `access` precedes the usual rules of `pg_hba.conf`.
    pub(super) async fn start_local(tls: Option<&Authority>, access: &str) -> Self {
        let machine = local_process(&POSTGRES);
        let [directory, rules, ca] = ["", "rules.conf", "ca.crt"].map(|it| machine.path(it));
        machine.write("rules.conf", format!("{access}\nlocal all all trust\n{ACCESS}").as_bytes());
        let mut settings =
            vec![format!("unix_socket_directories = '{directory}'\nhba_file = '{rules}'")];

        if let Some(authority) = tls {
            let identity = authority.issue("postgres");
            machine.write("server.crt", identity.cert.as_bytes());
            machine.write("server.key", identity.key.as_bytes());
            machine.write("ca.crt", authority.pem.as_bytes());
            settings.push(format!("ssl = on\nssl_ca_file = '{ca}'"));
        }

        // The template may come from another version, in a container.
        let server = Self::on(machine, &settings.join("\n")).await;
        server.initialize().await;
        server
    }

    /// Starts a primary with `settings`, and a standby that streams from it.
    pub(super) async fn start_with_standby(settings: &str) -> [Arc<Self>; 2] {
        let subnet = Subnet::private(&POSTGRES, Traffic::All).await;
        let primary = Self::new(&subnet, settings).await.start_from(template().await).await;
        let peer = primary.machine.binds().peer_outside;
        let host = peer.split(':').next().expect("a host");
        let source =
            format!("primary_conninfo = 'host={host} port={} user=postgres'", primary.port());
        let standby = Self::new(&subnet, &source).await;
        standby.machine.write("standby.signal", b"");
        let standby = standby.start_from(&primary.back_up().await).await;
        primary.shows("SELECT state FROM pg_stat_replication", "streaming").await;
        [primary, standby]
    }

    async fn new(subnet: &Subnet, settings: &str) -> Self {
        Self::on(subnet.add_machine(&POSTGRES).await, settings).await
    }

    async fn on(machine: Box<dyn Machine>, settings: &str) -> Self {
        let targets = Targets::default();
        Self {
            machine,
            front: Proxy::before(&targets.client).await,
            targets,
            settings: settings.to_owned(),
        }
    }

    /// Starts a server without data, and creates the roles and the database.
    async fn initialize(&self) {
        self.start_again().await;
        let admin = self.connect("postgres").await.expect("the server is ready");
        for statements in [ROLES, "CREATE DATABASE shop OWNER shop"] {
            admin.batch_execute(statements).await.expect("the setup failed");
        }
    }

    async fn start_from(self, archive: &[u8]) -> Arc<Self> {
        self.machine.write("next.tar", archive);
        self.start_again().await;
        Arc::new(self)
    }

    pub(crate) fn endpoint(&self) -> String {
        self.front.address().to_string()
    }

    /// Returns the URL of a new store on this server, with further parameters.
    pub(crate) fn url(&self, query: &str) -> String {
        super::url(&self.endpoint(), query)
    }

    /// Creates a private route to the server for one member.
    pub(super) async fn route(&self) -> Route {
        Route::to([&self.targets.client]).await
    }

    pub(super) fn directory(&self) -> String {
        self.machine.path("")
    }

    pub(super) fn port(&self) -> String {
        self.machine.binds().client.rsplit(':').next().expect("a port").to_owned()
    }

    /// Starts the server with its existing data, and waits until it responds.
    pub(crate) async fn start_again(&self) {
        let address = self.machine.binds().client;
        let (host, port) = address.split_once(':').expect("a port");
        let settings = format!(
            "listen_addresses = '{host}'\nport = {port}\nunix_socket_directories = ''\nmax_connections = 400\n\
             shared_buffers = 32MB\ndynamic_shared_memory_type = sysv\nwal_keep_size = 16MB\nmax_wal_size = 128MB\n{}\n",
            self.settings
        );
        self.machine.write("postgresql.conf", settings.as_bytes());
        self.machine.write("pg_hba.conf", ACCESS.as_bytes());
        self.machine.write(POSTGRES.settings, [FIND_PROGRAMS, START].concat().as_bytes());
        self.targets.set_closed(self.machine.start(&[]).await);
        eventually_every(POLL, "PostgreSQL is ready", READY_WITHIN, || async {
            match self.connect("postgres").await {
                Ok(_) => Ok(()),
                Err(error) => Err(format!("{error}; {}", self.machine.log().await)),
            }
        })
        .await;
        self.targets.open();
    }

    /// Kills all processes of the server.
    pub(crate) async fn kill(&self) {
        self.machine.kill().await;
        self.targets.clear();
        self.front.break_connections();
    }

    /// Stops the server with a fast shutdown, which sends all commits to the standby.
    pub(super) async fn shut_down(&self) {
        // The shutdown can end this connection before the reply.
        drop(
            self.try_sql("COPY (SELECT) TO PROGRAM 'kill -INT $(head -n 1 postmaster.pid)'").await,
        );

        let marker = self.machine.dir().join("stopped");
        eventually_every(POLL, "PostgreSQL has stopped", READY_WITHIN, || async {
            marker.exists().then_some(()).ok_or(())
        })
        .await;
        self.kill().await;
    }

    /// Moves the data to a new directory with `pg_upgrade`.
    pub(super) async fn upgrade(&self) {
        self.shut_down().await;
        self.machine.write("upgrade", b"");
        self.start_again().await;
    }

    /// Restarts the server with empty tables. Running members would not create them again.
    pub(super) async fn wipe(&self) {
        self.restart_from(template().await).await;
        self.sql(&format!("SET ROLE shop; {}", Schema::default().sql_for(&[]))).await;
    }

    /// Takes a physical backup, which replaces any earlier one.
    pub(super) async fn back_up(&self) -> Vec<u8> {
        self.run("pg_basebackup --pgdata=- --format=tar --wal-method=fetch --checkpoint=fast >backup.tar").await;
        self.machine.read("backup.tar")
    }

    /// Restarts the server from its physical backup.
    pub(super) async fn restore(&self) {
        self.restart_from(&self.machine.read("backup.tar")).await;
    }

    async fn restart_from(&self, archive: &[u8]) {
        self.kill().await;
        self.machine.write("next.tar", archive);
        self.start_again().await;
    }

    /// Takes a logical backup.
    pub(crate) async fn dump(&self) -> Vec<u8> {
        self.run("pg_dump shop >dump.sql").await;
        self.machine.read("dump.sql")
    }

    /// Replaces Pogo's schema with a logical backup, while the server runs.
    pub(crate) async fn load_dump(&self, dump: &[u8]) {
        self.machine.write("load.sql", dump);
        self.run("psql -X -1 -v ON_ERROR_STOP=1 -c 'DROP SCHEMA IF EXISTS pogo CASCADE' -f load.sql shop")
            .await;
    }

    /// Deletes all of the log except for the newest entry of each scope.
    pub(crate) async fn trim_log(&self) {
        self.sql("DELETE FROM pogo.log WHERE revision < pogo.newest_v1(scope)").await;
    }

    /// Runs a shell command on the server's machine, as the superuser.
    pub(super) async fn run(&self, command: &str) {
        let script = format!(
            "{FIND_PROGRAMS}; cd {} && PGHOST=127.0.0.1 PGPORT={} PGUSER=postgres {command}",
            self.machine.path(""),
            self.port()
        );
        let result = self.machine.run(&["sh".to_owned(), "-c".to_owned(), script]).await;
        result.unwrap_or_else(|error| panic!("{error}"));
    }

    pub(super) async fn connect(&self, database: &str) -> Result<Client, tokio_postgres::Error> {
        let address = self.targets.operators.address().expect("the server should be running");
        let url = format!("postgres://postgres@{address}/{database}");
        let (client, connection) = Box::pin(tokio_postgres::connect(&url, NoTls)).await?;
        tokio::spawn(connection);
        Ok(client)
    }

    /// Connects as the superuser.
    pub(super) async fn admin(&self) -> Client {
        self.connect("shop").await.expect("the server should accept connections")
    }

    /// Runs statements as the superuser, and returns their rows as `psql -At` would.
    pub(crate) async fn sql(&self, statements: &str) -> String {
        self.try_sql(statements).await.unwrap_or_else(|error| panic!("{statements}: {error}"))
    }

    pub(super) async fn try_sql(&self, statements: &str) -> Result<String, String> {
        let messages = self.admin().await.simple_query(statements).await;
        let mut rows = Vec::new();
        for message in messages.map_err(|error| format!("{error:?}"))? {
            if let SimpleQueryMessage::Row(row) = message {
                let values: Vec<_> =
                    (0..row.len()).map(|at| row.get(at).unwrap_or_default()).collect();
                rows.push(values.join("|"));
            }
        }
        Ok(rows.join("\n"))
    }

    /// Waits until `query` returns `expected`.
    pub(super) async fn shows(&self, query: &str, expected: &str) {
        eventually_every(POLL, query, READY_WITHIN / 3, || async {
            let rows = self.try_sql(query).await?;
            if rows == expected { Ok(()) } else { Err(rows) }
        })
        .await;
    }

    /// Changes a setting of the running server.
    pub(super) async fn set(&self, setting: &str, value: &str) {
        self.sql(&format!("ALTER SYSTEM SET {setting} = '{value}'")).await;
        self.sql("SELECT pg_reload_conf()").await;
        self.shows(&format!("SHOW {setting}"), value).await;
    }
}

/// Returns the archive of a new server. Unpacking it is much faster than `initdb`.
async fn template() -> &'static [u8] {
    static TEMPLATE: OnceCell<Vec<u8>> = OnceCell::const_new();
    let create = || async {
        let server = PostgresServer::new(&Subnet::default(), "").await;
        server.initialize().await;
        server.back_up().await
    };
    Box::pin(TEMPLATE.get_or_init(create)).await
}
