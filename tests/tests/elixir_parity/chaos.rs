//! The full-size chaos test (T8): the cluster must converge after heavy member and child churn.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use pogo::{
    ChildId, ChildSpec, Supervisor,
    cluster::{Batch, Started, Terminated},
};

use crate::cluster::{
    Cluster, KillableMember, On, WITHIN, eventually, members_of, running, steady, steady_with,
};

/// The live members and the children that should be running.
struct Chaos {
    cluster: Cluster,
    members: BTreeMap<usize, KillableMember>,
    wanted: BTreeSet<ChildId>,
}

impl Chaos {
    async fn join(&mut self, numbers: std::ops::Range<usize>) {
        let cluster = &self.cluster;
        let join = |n| async move { (n, cluster.killable(&format!("m{n}")).await) };
        let joined = join_all(numbers.map(join)).await;
        self.members.extend(joined);
    }

    /// Starts children, spreading the requests over all members.
    async fn start(&mut self, numbers: std::ops::Range<usize>) {
        let specs: Vec<ChildSpec> =
            numbers.map(|n| steady_with(&format!("c{n:03}"), u32::try_from(n).unwrap())).collect();
        let clients = self.members.values().cycle();
        let started = join_all(specs.iter().zip(clients).map(|(spec, member)| async {
            member.start_children([spec.clone()], Batch::EachAlone).await.remove(0)
        }));
        for outcome in started.await {
            assert_eq!(outcome.expect("start failed"), Started::Accepted);
        }
        self.wanted.extend(specs.into_iter().map(|spec| spec.id));
    }

    /// Terminates `count` children, spreading the requests over all members.
    async fn terminate(&mut self, count: usize) {
        // Pick from both ends, so that both old and new children are terminated.
        let old = self.wanted.iter().step_by(2);
        let new = self.wanted.iter().skip(1).step_by(2);
        let ids: Vec<_> = old.chain(new.rev()).take(count).cloned().collect();
        let clients = self.members.values().cycle();
        let ended =
            join_all(ids.iter().zip(clients).map(|(id, member)| member.terminate_child(id)));
        for outcome in ended.await {
            assert_eq!(outcome.expect("terminate failed"), Terminated::Accepted);
        }
        for id in ids {
            assert!(self.wanted.remove(&id));
        }
    }

    /// Removes members from the set and returns them for the caller to stop.
    fn take(&mut self, numbers: std::ops::Range<usize>) -> Vec<KillableMember> {
        numbers.map(|n| self.members.remove(&n).expect("member not found")).collect()
    }
}

async fn stop(members: Vec<KillableMember>) {
    join_all(members.into_iter().enumerate().map(|(n, member)| async move {
        member.kill_or_shut_down(n % 2 == 1).await;
    }))
    .await;
}

pub(super) async fn t08_chaos_ends_with_every_wanted_child_running_once_and_nothing_left_over(
    on: On,
) {
    let cluster = Cluster::on(on, "t08");
    let mut chaos = Chaos { cluster, members: BTreeMap::new(), wanted: BTreeSet::new() };
    chaos.join(0..10).await;
    chaos.start(0..60).await;
    // The following changes overlap with the departure of five members.
    let stopping = tokio::spawn(stop(chaos.take(0..5)));
    chaos.terminate(45).await;
    chaos.start(60..120).await;
    chaos.join(10..20).await;
    chaos.terminate(30).await;
    chaos.start(120..150).await;
    stopping.await.expect("shutdown failed");

    assert_eq!((chaos.wanted.len(), chaos.members.len()), (75, 15));
    let members: Vec<&Supervisor> = chaos.members.values().map(|member| &**member).collect();
    let wanted: Vec<_> = chaos.wanted.iter().cloned().collect();
    chaos.cluster.settled(&members, &wanted).await;
    let names: BTreeSet<_> = chaos.members.keys().map(|n| format!("m{n}")).collect();
    for member in &members {
        eventually("exactly fifteen members are listed", async || {
            let seen = members_of(member).await;
            let seen: BTreeSet<_> = seen.iter().map(|it| it.id.name.as_str().to_owned()).collect();
            if seen == names { Ok(()) } else { Err(seen) }
        })
        .await;
    }
    for (id, _) in chaos.cluster.ledger.live() {
        let run = chaos.cluster.ledger.only(&id).expect("one run");
        assert_eq!(
            id.as_str(),
            format!("steady/c{:03}", run.args),
            "the child should run with its own arguments"
        );
    }

    // Check that no stale start or stop is pending. Once a new child is running, all earlier work
    // has been processed.
    chaos.cluster.settled(&members, &wanted).await;
    let runs = chaos.cluster.ledger.all().len();
    let last = steady("last");
    members[0].start_child(last.clone()).await.expect("start_child failed");
    for member in &members {
        running(member, &last.id).await;
    }
    assert_eq!(chaos.cluster.ledger.all().len(), runs + 1, "only the requested child should start");
    members[1].terminate_child(&last.id).await.expect("terminate_child failed");
    for member in &members {
        member.wait_gone(&last.id, WITHIN).await.expect("wait_gone failed");
    }
    chaos.cluster.settled(&members, &wanted).await;
}
