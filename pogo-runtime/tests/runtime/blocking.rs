//! A member whose runtime is blocked is visible to the other members and in its log.

use std::sync::{Arc, Mutex, mpsc};

use pogo_runtime::ChildContext;
use tokio::runtime::Builder;

use crate::{
    cluster::{Cluster, Supervisor, WITHIN, child, eventually, id, ready},
    logging::wait_for_line,
};

/// Returns the blocked members and the unhealthy children.
async fn problems(member: &Supervisor) -> Vec<String> {
    let blocked = member.metrics().await.unwrap().blocked_names;
    let mut problems: Vec<_> = blocked.iter().map(ToString::to_string).collect();
    for name in ["bystander", "culprit"] {
        let child = member.lookup(&id(name)).await.unwrap();
        problems.extend(child.and_then(|it| it.unhealthy).map(|_| name.to_owned()));
    }
    problems
}

async fn sees(member: &Supervisor, expected: &[&str]) {
    eventually("saw the problems", || async {
        let problems = problems(member).await;
        if problems == expected { Ok(()) } else { Err(problems) }
    })
    .await;
}

#[test]
fn blocked_member_and_its_culprit_are_reported_until_the_child_yields() {
    let runtime = || Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let of_a = runtime();
    let of_b = runtime();
    let (release, released) = mpsc::channel::<()>();
    let released = Arc::new(Mutex::new(released));
    let cluster = Cluster::new();
    let member = |name, weight| {
        let released = Arc::clone(&released);
        let run = move |blocks: bool, cx: ChildContext| {
            let released = Arc::clone(&released);
            async move {
                if blocks {
                    released.lock().unwrap().recv().unwrap_err();
                }
                cx.stopping().await;
                Ok(())
            }
        };
        ready(cluster.member(name).weight(weight).kind_fn("task", run))
    };
    let a = of_a.block_on(member("a", 0));
    let _b = of_b.block_on(member("b", 1));
    of_a.block_on(async move {
        a.start_child(child("task", "bystander", &false)).await.unwrap();
        a.wait_running(&id("bystander"), WITHIN).await.unwrap();
        a.start_child(child("task", "culprit", &true)).await.unwrap();
        sees(&a, &["b", "culprit"]).await;
        assert!(a.metrics().await.unwrap().to_string().contains("\npogo_members_blocked 1\n"));
        wait_for_line("these children do not yield: culprit").await;
        drop(release);
        sees(&a, &[]).await;
    });
}
