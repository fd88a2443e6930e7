//! Tests that planned changes of a Sentinel or Redis Cluster deployment do not disturb children.

use pogo::{ChildId, Exclusivity, Status, Supervisor};

use super::{
    RedisServer, Settings,
    sentinel::{FAILOVER, MASTER, Sentinel},
};
use crate::{
    members::WITHIN,
    supervisors::{Ledger, accepted, member_at, owned_by, shows, spec, started},
    wait::eventually,
};

/// The member `a` with a default and a strict child, both of which move to `b` once it joins.
struct Workload {
    a: Supervisor,
    ids: [ChildId; 2],
    ledger: Ledger,
}

async fn join(url: &str, name: &str, ledger: &Ledger) -> Supervisor {
    started(member_at(url, name, ledger).accept_best_effort_claims()).await
}

impl Workload {
    async fn start(url: &str) -> Self {
        let ledger = Ledger::default();
        let ids = owned_by::<2>("b", &["a", "b"]);
        let a = join(url, "a", &ledger).await;
        accepted(&a, &ids[..1]).await;
        a.start_child(spec(&ids[1]).exclusivity(Exclusivity::Strict))
            .await
            .expect("start_child failed");
        let workload = Self { a, ids, ledger };
        workload.wait_until_running_on("a").await;
        workload
    }

    async fn wait_until_running_on(&self, member: &str) {
        for id in &self.ids {
            eventually("the child runs", FAILOVER, || async {
                let runs = self.ledger.of(id);
                if runs.iter().any(|run| run.member.as_str() == member) {
                    Ok(())
                } else {
                    Err(runs)
                }
            })
            .await;
            shows(&self.a, id, "the run is reported", |child| child.status == Status::Running)
                .await;
        }
    }

    /// Joins `b`, and asserts that the move to it is the only interruption of each child.
    async fn assert_moves_once(&self, url: &str) {
        let _b = join(url, "b", &self.ledger).await;
        self.wait_until_running_on("b").await;
        for id in &self.ids {
            self.ledger.assert_no_overlap_where(|it| it == id);
            assert_eq!(self.ledger.of(id).len(), 2, "{:#?}", self.ledger.of(id));
        }
    }
}

async fn wait_for_output<F: Future<Output = String>>(part: &str, command: impl Fn() -> F) {
    eventually(part, FAILOVER, || async {
        let output = command().await;
        if output.contains(part) { Ok(()) } else { Err(output) }
    })
    .await;
}

/// The sentinel in the member's URL is gone, and another one performs the failover.
#[tokio::test]
async fn member_follows_a_planned_sentinel_failover() {
    let (primary, replica) = RedisServer::start_with_replica().await;
    let (listed, other) = tokio::join!(Sentinel::of(&primary), Sentinel::of(&primary));
    for sentinel in [&listed, &other] {
        // A busy machine must not cause or abort a failover.
        let set = [
            "sentinel",
            "set",
            MASTER,
            "down-after-milliseconds",
            "60000",
            "failover-timeout",
            "60000",
        ];
        wait_for_output("OK", || sentinel.redis_cli(&set)).await;
    }
    wait_for_output("runid", || listed.redis_cli(&["sentinel", "sentinels", MASTER])).await;
    other.knows_replica_of(&primary).await;
    let url = |sentinel: &Sentinel| {
        format!("redis+sentinel://{}?master={MASTER}&new=yes&ttl=10s", sentinel.endpoint())
    };
    let workload = Workload::start(&url(&listed)).await;
    listed.kill().await;
    // The old primary is never demoted, so only a sentinel can make the member leave it.
    primary.admin(&["acl", "setuser", "default", "-slaveof", "-replicaof"]).await;

    wait_for_output("OK", || other.redis_cli(&["sentinel", "failover", MASTER])).await;
    other.wait_for_promotion(&replica).await;
    // If this write reached the old primary, its loss would restart the strict child.
    accepted(&workload.a, &owned_by::<1>("a", &["a", "b"])).await;
    workload.assert_moves_once(&url(&other)).await;
}

fn cluster_node_settings() -> Settings {
    // One of two nodes is no majority, so it serves requests only until it gives up on the other.
    let lines = ["cluster-enabled yes", "cluster-node-timeout 120000"].map(str::to_owned);
    Settings { lines: lines.into(), ..Settings::default() }
}

/// The member is never redirected: the only node in its URL is gone when the migration ends.
#[tokio::test]
async fn plain_url_survives_a_slot_migration_and_the_loss_of_its_node() {
    let (source, target) = RedisServer::start_pair(cluster_node_settings()).await;
    source.admin(&["cluster", "addslotsrange", "1", "16383"]).await;
    target.admin(&["cluster", "addslots", "0"]).await;
    target.meets(&source).await;
    for node in [&source, &target] {
        wait_for_output("slots_ok:16384", || node.admin(&["cluster", "info"])).await;
        node.serves_cluster().await;
    }
    let url = |node: &RedisServer| format!("redis://{}/shop?new=yes&ttl=60s", node.endpoint());
    let workload = Workload::start(&url(&source)).await;

    let slot = source.admin(&["cluster", "keyslot", "{pogo:shop}"]).await;
    let from = source.admin(&["cluster", "myid"]).await;
    let to = target.admin(&["cluster", "myid"]).await;
    let [host, port] = target.host_and_port().await;
    target.admin(&["cluster", "setslot", &slot, "importing", &from]).await;
    source.admin(&["cluster", "setslot", &slot, "migrating", &to]).await;
    let keys = source.keys("*").await;
    for half in keys.chunks(keys.len().div_ceil(2)) {
        let mut migrate = vec!["migrate", &host, &port, "", "0", "10000", "keys"];
        migrate.extend(half.iter().map(String::as_str));
        source.admin(&migrate).await;
        source.admin(&["client", "kill", "type", "normal"]).await;
        eventually("the member waits for the migration", WITHIN, || async {
            let health = format!("{:?}", workload.a.health().await);
            if health.contains("migrating") { Ok(()) } else { Err(health) }
        })
        .await;
    }
    source.kill().await;
    target.admin(&["cluster", "setslot", &slot, "node", &to]).await;
    workload.assert_moves_once(&url(&target)).await;
}
