use pogo_core::membership::{MemberStatus, holds::Holds};

use super::*;

#[tokio::test(start_paused = true)]
async fn idle_members_write_nothing_and_need_failover_to_dial() {
    let mut cluster = cluster(&[2, 2, 2]).await;
    let traffic = |cluster: &Cluster| {
        let state = cluster.state();
        (state.writes, state.dials)
    };
    let before = traffic(&cluster);
    assert_undisturbed(&mut cluster).await;
    assert_eq!(traffic(&cluster), before);

    let ages = cluster.context(0).status().unwrap().ages;
    let mean = ages.sum() / u32::try_from(ages.count()).unwrap();
    assert!((F / 9..F / 7).contains(&mean), "{mean:?}");

    assert_eq!(traffic(&super::cluster(&[0, 0]).await), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn stall_of_the_store_stops_nothing() {
    for members in [[2].as_slice(), &[2, 2], &[2, 2, 2]] {
        let mut cluster = cluster(members).await;
        cluster.inject(|faults| faults.is_store_stalled = true);
        cluster.run_for(Duration::from_secs(6)).await;

        cluster.inject(|faults| faults.is_store_stalled = false);
        assert_undisturbed(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn killed_or_frozen_guardian_stops_nothing() {
    for members in [[2, 0].as_slice(), &[2, 0, 2]] {
        let mut killed = cluster(members).await;
        killed.kill(1);
        assert_undisturbed(&mut killed).await;

        let mut frozen = cluster(members).await;
        frozen.inject(|faults| _ = faults.frozen.insert(1));
        frozen.run_for(Duration::from_secs(4)).await;
        frozen.inject(|faults| faults.frozen.clear());
        assert_undisturbed(&mut frozen).await;

        frozen.kill(0);
        assert_expels(&mut frozen, members.len() - 1, 0, F).await;
    }
}

#[tokio::test(start_paused = true)]
async fn short_stall_or_isolation_of_the_member_stops_nothing() {
    let interruptions: [fn(&mut Faults); 2] =
        [|faults| _ = faults.frozen.insert(0), |faults| isolate(faults, 0)];

    for interrupt in interruptions {
        // The stalls begin at different points of the interval between pings.
        let mut cluster = cluster(&[2, 2, 2]).await;
        for phase in 0..6 {
            cluster.run_for(F + Duration::from_millis(40) * phase).await;
            cluster.inject(interrupt);
            cluster.run_for(Duration::from_millis(600)).await;
            cluster.inject(|faults| (faults.frozen, faults.cut) = Default::default());
        }
        assert_undisturbed(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn member_that_reaches_the_store_survives_any_cut_from_its_guardian() {
    for link in [(0, 1), (1, 0)] {
        let mut cluster = cluster(&[2, 2, 2]).await;
        cluster.inject(|faults| _ = faults.cut.insert(link));
        assert_undisturbed(&mut cluster).await;

        cluster.kill(0);
        assert_expels(&mut cluster, 2, 0, F).await;
    }

    let mut cluster = cluster(&[2, 2, 2]).await;
    cluster.inject(|faults| _ = faults.rejecting.insert(0));
    assert_undisturbed(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn rolling_restart_stops_nothing() {
    for size in [2, 3] {
        let mut cluster = cluster(&vec![2; size]).await;
        for member in 0..size {
            cluster.set_status(member, MemberStatus::Draining);
            cluster.run_for(F / 2).await;
            cluster.leave(member);
            cluster.run_for(F / 2).await;
            cluster.join(size + member, 2);
        }
        assert_undisturbed(&mut cluster).await;

        cluster.kill(size);
        assert_expels(&mut cluster, size + 1, size, F).await;
    }
}

#[tokio::test(start_paused = true)]
async fn long_round_trips_with_retransmissions_stop_nothing() {
    let latency = Duration::from_millis(100);
    let mut cluster = Cluster::start(&[5, 5, 5], |faults| faults.latency = latency).await;

    for _ in 0..10 {
        cluster.run_for(Duration::from_millis(1_900)).await;
        cluster.inject(|faults| isolate(faults, 0));
        cluster.run_for(Duration::from_millis(1_200)).await;
        cluster.inject(|faults| faults.cut.clear());
    }

    assert_undisturbed(&mut cluster).await;
    assert_eq!(cluster.state().dials, 3);
}
