//! PostgreSQL as the server of a scenario that runs on each store.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::Mutex;
use tokio_postgres::Client;

use super::PostgresServer;
use crate::{
    each_store::{Setup, StoreServer},
    proxy::Route,
    supervisors::SCOPE,
};

/// Fails the writes of records as a full disk does.
const FILL: &str = "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END'; \
    CREATE TRIGGER is_full BEFORE INSERT OR UPDATE ON pogo.records EXECUTE FUNCTION fail()";

struct Fixture {
    server: Arc<PostgresServer>,
    /// The connection whose lock pauses the server. A signal would stop only one of the server's processes.
    blocker: Mutex<Option<Client>>,
}

pub(crate) async fn start(setup: Setup<'_>) -> Arc<dyn StoreServer> {
    let server = match setup {
        Setup::Plain | Setup::Fillable => PostgresServer::start().await,
        Setup::Secured(authority) => {
            PostgresServer::start_with_tls(&authority.issue("postgres")).await
        }
    };

    Arc::new(Fixture { server, blocker: Mutex::default() })
}

/// Returns the SQL condition for the rows of [`SCOPE`] in `cluster`.
fn in_scope(cluster: &str) -> String {
    format!("scope = (SELECT id FROM pogo.scopes WHERE cluster = '{cluster}' AND name = '{SCOPE}')")
}

#[async_trait]
impl StoreServer for Fixture {
    fn endpoints(&self) -> [String; 1] {
        [self.server.endpoint()]
    }

    async fn route(&self) -> Route {
        self.server.route().await
    }

    async fn kill(&self) {
        self.server.kill().await;
    }

    async fn start_again(&self) {
        self.server.start_again().await;
    }

    async fn pause(&self) {
        let blocker = self.server.admin().await;
        blocker.batch_execute("BEGIN; LOCK pogo.leases").await.expect("the lock failed");
        *self.blocker.lock().await = Some(blocker);
    }

    async fn unpause(&self) {
        let blocker = self.blocker.lock().await.take().expect("the server should be paused");
        blocker.batch_execute("ROLLBACK").await.expect("the rollback failed");
    }

    async fn wipe(&self) {
        self.server.wipe().await;
    }

    async fn back_up(&self) {
        self.server.back_up().await;
    }

    async fn restore(&self) {
        self.server.restore().await;
    }

    async fn compact(&self) {
        self.server.trim_log().await;
    }

    async fn fill(&self) {
        self.server.sql(FILL).await;
    }

    async fn free_space(&self) {
        self.server.sql("DROP FUNCTION fail CASCADE").await;
    }

    async fn set_password(&self, password: &str) -> &'static str {
        self.server.sql(&format!("ALTER ROLE guarded PASSWORD '{password}'")).await;
        "guarded"
    }

    async fn count_records(&self, cluster: &str) -> usize {
        let query = format!("SELECT count(*) FROM pogo.records WHERE {}", in_scope(cluster));
        self.server.sql(&query).await.parse().expect("valid number")
    }

    async fn claims(&self, cluster: &str) -> Vec<String> {
        let query = format!(
            "SELECT convert_from(key, 'UTF8') FROM pogo.claims WHERE {}",
            in_scope(cluster)
        );
        self.server.sql(&query).await.lines().map(str::to_owned).collect()
    }
}
