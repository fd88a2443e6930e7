//! A transaction pooler in front of a server.

use tokio::net::TcpStream;

use super::{PostgresServer, server::PASSWORD};
use crate::{
    etcd::Identity,
    members::WITHIN,
    proxy::{Route, Target},
    server_host::{Engine, Machine, Ports, local_process},
    wait::eventually,
};

static PGBOUNCER: Engine = Engine {
    name: "pgbouncer",
    command: &["sh", "-c", "PATH=$PATH:/usr/sbin exec pgbouncer \"$0\""],
    trailing_args: &[],
    settings: "pgbouncer.ini",
    refuses_root: true,
    ports: Ports { client: 6432, metrics: 6433, peer: 6434 },
};

/// How a pooler protects its port.
#[derive(Debug)]
pub(super) enum Protection {
    None,
    Password,
    Tls(Identity),
}

/// A pooler that gives consecutive requests to different server processes.
#[derive(Debug)]
pub(super) struct Pooler {
    machine: Box<dyn Machine>,
    target: Target,
}

impl Pooler {
    pub(super) async fn start(server: &PostgresServer, protection: Protection) -> Self {
        let machine = local_process(&PGBOUNCER);
        let [users, cert, key] = ["users", "server.crt", "server.key"].map(|it| machine.path(it));
        let protection = match protection {
            Protection::None => "auth_type = trust".to_owned(),
            Protection::Password => "auth_type = scram-sha-256".to_owned(),
            Protection::Tls(identity) => {
                machine.write("server.crt", identity.cert.as_bytes());
                machine.write("server.key", identity.key.as_bytes());
                format!(
                    "auth_type = trust\nclient_tls_sslmode = require\nclient_tls_cert_file = {cert}\nclient_tls_key_file = {key}"
                )
            }
        };
        let settings = format!(
            "[databases]\nshop = host={}\n[pgbouncer]\nlisten_addr = {}\nunix_socket_dir =\npool_mode = transaction\n\
             server_round_robin = 1\nserver_login_retry = 1\nmax_client_conn = 500\nauth_file = {users}\n{protection}\n",
            server.endpoint().replace(':', " port="),
            machine.binds().client.replace(':', "\nlisten_port = "),
        );
        machine.write("users", format!("\"shop\" \"\"\n\"guarded\" \"{PASSWORD}\"\n").as_bytes());
        machine.write(PGBOUNCER.settings, settings.as_bytes());
        let address = machine.start(&[]).await.client;
        eventually("the pooler listens", WITHIN, || async {
            if TcpStream::connect(address).await.is_ok() {
                Ok(())
            } else {
                Err(machine.log().await)
            }
        })
        .await;
        let target = Target::default();
        target.set(Some(address));
        Self { machine, target }
    }

    pub(super) fn endpoint(&self) -> String {
        self.machine.binds().client
    }

    pub(super) async fn route(&self) -> Route {
        Route::to([&self.target]).await
    }
}
