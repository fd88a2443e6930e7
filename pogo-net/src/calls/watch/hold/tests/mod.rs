//! Member 0 is the one under test, and member 1 is its first guardian.

mod cluster;
mod failures;
mod false_alarms;
mod obstacles;

use std::time::Duration;

use tokio::time::Instant;

use self::cluster::{Cluster, Faults, STORE};

const F: Duration = Duration::from_secs(2);

async fn cluster(failovers: &[u64]) -> Cluster {
    Cluster::start(failovers, |_| {}).await
}

fn isolate(faults: &mut Faults, member: usize) {
    for other in [0, 1, 2, STORE] {
        faults.cut.extend([(member, other), (other, member)]);
    }
}

/// Asserts that `guardian` expels `member` between seven eighths of `failover` and a few round trips after it.
async fn assert_expels(cluster: &mut Cluster, guardian: usize, member: usize, failover: Duration) {
    let began = Instant::now();
    let earlier = cluster.expulsions();
    cluster.run_for(failover * 2).await;
    assert_eq!(cluster.expulsions(), [earlier, vec![(guardian, member)]].concat());

    let elapsed = cluster.state().expelled.last().unwrap().2 - began;
    let expected = failover * 7 / 8..failover + Duration::from_millis(20);
    assert!(expected.contains(&elapsed), "{elapsed:?}");
}

async fn assert_undisturbed(cluster: &mut Cluster) {
    cluster.run_for(F * 3).await;
    assert!(cluster.stopped.is_empty(), "{:?} stopped", cluster.stopped);
    assert_eq!(cluster.expulsions(), []);
}
