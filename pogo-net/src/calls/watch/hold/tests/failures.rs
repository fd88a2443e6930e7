use super::*;

#[tokio::test(start_paused = true)]
async fn killed_frozen_or_isolated_member_is_expelled_after_its_failover() {
    let failures: [fn(&mut Cluster); 3] = [
        |cluster| cluster.kill(0),
        |cluster| cluster.inject(|faults| _ = faults.frozen.insert(0)),
        |cluster| cluster.inject(|faults| isolate(faults, 0)),
    ];

    for members in [[2, 2].as_slice(), &[2, 2, 2], &[2, 0]] {
        for fail in failures {
            let mut cluster = cluster(members).await;
            fail(&mut cluster);

            assert_expels(&mut cluster, 1, 0, F).await;
            assert!(cluster.stopped.iter().all(|member| *member == 0));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_member_is_expelled_by_its_successor_after_its_own_failover() {
    for (member, seconds) in [(0, 2), (1, 5), (3, 3)] {
        let mut cluster = cluster(&[2, 5, 0, 3]).await;
        cluster.kill(member);
        assert_expels(&mut cluster, (member + 1) % 4, member, Duration::from_secs(seconds)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn reset_stream_does_not_shorten_the_wait() {
    let mut cluster = cluster(&[2, 2, 2]).await;
    cluster.inject(|faults| {
        faults.rejecting.insert(0);
        faults.cut.insert((0, STORE));
    });

    assert_expels(&mut cluster, 1, 0, F).await;
}

#[tokio::test(start_paused = true)]
async fn delayed_request_of_a_frozen_guardian_fails_after_a_renewal() {
    let mut cluster = cluster(&[2, 0, 0]).await;
    cluster.inject(|faults| {
        faults.cut.insert((1, STORE));
        faults.frozen.insert(0);
    });
    cluster.run_for(F * 2).await;

    cluster.inject(|faults| faults.frozen = [1].into());
    cluster.run_for(F).await;
    cluster.inject(|faults| faults.cut.clear());
    cluster.run_for(F).await;
    assert_eq!(cluster.expulsions(), []);
    assert_eq!(cluster.state().defeated, 1);

    cluster.kill(0);
    assert_expels(&mut cluster, 2, 0, F).await;
}

#[tokio::test(start_paused = true)]
async fn member_that_has_renewed_through_the_store_is_still_expelled() {
    let mut cluster = cluster(&[2, 0]).await;
    cluster.inject(|faults| _ = faults.cut.insert((1, 0)));
    cluster.run_for(F / 2).await;
    assert!(cluster.context(0).store.deadline().get() > cluster.context(0).now() + F / 2);

    cluster.kill(0);
    assert_expels(&mut cluster, 1, 0, F).await;
}
