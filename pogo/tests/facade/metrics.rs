//! Tests the metrics available to an application that embeds Pogo.

use pogo::{Args, ChildSpec, Restart, monitor::metrics_text, prelude::*};

use crate::{Idle, WITHIN, member};

#[tokio::test(flavor = "multi_thread")]
async fn embedded_supervisor_exports_the_same_metrics_as_the_agent() {
    let builder = member("memory://facade-metrics?name=a");
    let fail = |(): (), _cx: ChildContext| async { Err("no route".into()) };
    let supervisor = builder.kind_fn("fail", fail).start().await.unwrap();
    let idle = ChildSpec::new::<Idle>("x", &String::new()).unwrap();
    let failing: ChildId = "failing".parse().unwrap();
    let spec =
        ChildSpec::of_kind(failing.clone(), "fail".parse().unwrap(), Args::new(&()).unwrap());
    supervisor.start_child(idle.clone()).await.unwrap();
    supervisor.wait_running(&idle.id, WITHIN).await.unwrap();
    supervisor.start_child(spec.restart(Restart::Temporary)).await.unwrap();
    supervisor.wait_gone(&failing, WITHIN).await.unwrap();

    let metrics = supervisor.metrics().await.unwrap();
    assert_eq!((metrics.runs_started, metrics.runs_failed, metrics.runs_ended), (2, 1, 0));
    assert_eq!((metrics.local_children, metrics.children["running"]), (1, 1));
    assert_eq!((metrics.members["active"], metrics.backend_healthy), (1, true));
    let text = metrics_text(&supervisor).await.unwrap();
    for line in [
        "# TYPE pogo_children gauge",
        "pogo_children{status=\"running\"} 1",
        "pogo_children{status=\"stuck\"} 0",
        "pogo_members{status=\"active\"} 1",
        "pogo_runs_failed_total 1",
        "pogo_jobs_failed_total 1",
        "pogo_backend_healthy 1",
    ] {
        assert!(text.lines().any(|it| it == line), "{line} is not in {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_member_counts_as_missing_until_it_rejoins() {
    use pogo::memory::MemoryBackend;

    let backend = MemoryBackend::isolated();
    let faults = backend.faults(&"pogo".parse().unwrap(), &"test".parse().unwrap());
    let start = |name: &str| {
        let membership = std::sync::Arc::new(backend.clone());
        Supervisor::builder("test").name(name).membership(membership).start()
    };
    let a = start("a").await.unwrap();
    let b = start("b").await.unwrap();
    let sees = async |members: u64, missing: u64| {
        let mut events = a.events();
        loop {
            let now = a.metrics().await.unwrap();
            if (now.members["active"], now.members_missing) == (members, missing) {
                return now;
            }
            tokio::time::timeout(WITHIN, events.next()).await.unwrap().unwrap();
        }
    };
    b.ready().await.unwrap();
    sees(2, 0).await;
    let name = b.me().await.unwrap().id.name;
    faults.set_member_outage(&name, true);
    assert_eq!(sees(1, 1).await.members_failed, 1);
    faults.set_member_outage(&name, false);
    sees(2, 0).await;
    b.shutdown().await;
    sees(1, 0).await;
}
