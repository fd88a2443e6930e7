//! Which children abort the process if a blocking closure outlives their lease or quorum. The driver's unit tests cover the times.
//!
//! Each test runs itself again in a process of its own.

use std::{
    env,
    future::pending,
    num::NonZeroU32,
    os::unix::process::ExitStatusExt,
    process::{self, Command},
    sync::Arc,
    thread,
    time::Duration,
};

use pogo_core::{
    node::{Consistency, Status},
    spec::{ChildSpec, Exclusivity, Shutdown},
};
use pogo_membership_memory::{HubConfig, MemoryBackend};
use pogo_runtime::{
    Child, ChildContext, Exit,
    internal::{self, EntitySettings},
};
use tokio::time::timeout;

use crate::{
    altered_backend::AlteredBackend,
    cluster::{Builder, Count, Supervisor, WITHIN, child, eventually, id, ready},
};

/// The variable that is set in the test's own process.
const IS_PROGRAM: &str = "POGO_TEST_PROGRAM";
const SIGABRT: i32 = 6;
/// Longer than the delay between the report of a stuck strict child and an abort.
const ABORT_DELAY: Duration = Duration::from_secs(2);

/// Counts its closures, which never return.
struct Batch {
    is_entity: bool,
    begun: Count,
}

impl Child for Batch {
    const KIND: &'static str = "batch";
    type Args = ();
    type State = ();

    fn entity_settings(&self) -> Option<EntitySettings> {
        self.is_entity.then(|| EntitySettings::new(Consistency::Deployment, |spec: ChildSpec| spec))
    }

    async fn run(&self, (): (), cx: ChildContext) -> Exit {
        cx.ready();
        let begun = self.begun.clone();
        let batch = cx.spawn_blocking(move || {
            begun.add();
            loop {
                thread::park();
            }
        });
        batch.await?
    }
}

struct Case {
    backend: &'static str,
    mode: Exclusivity,
    is_entity: bool,
    configure: fn(Builder) -> Builder,
}

impl Case {
    const STRICT: Self = Self {
        backend: "store",
        mode: Exclusivity::Strict,
        is_entity: false,
        configure: |builder| builder,
    };

    /// Asserts whether the process of the test `name` aborts.
    async fn check(self, name: &str, aborts: bool) {
        if env::var_os(IS_PROGRAM).is_some() {
            let member = tokio::spawn(self.block_in_an_outage()).await;
            timeout(if aborts { WITHIN } else { ABORT_DELAY }, pending::<()>()).await.unwrap_err();
            // The runtime would wait for the closure.
            process::exit(i32::from(member.is_err()));
        }

        let output = Command::new(env::current_exe().unwrap())
            .args([&format!("process_abort::{name}"), "--exact", "--nocapture"])
            .env(IS_PROGRAM, "1")
            .output()
            .unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("the batch runs"), "{output:?}");
        let expected = if aborts { (None, Some(SIGABRT)) } else { (Some(0), None) };
        assert_eq!((output.status.code(), output.status.signal()), expected, "{output:?}");
    }

    /// Returns once the child is stuck.
    async fn block_in_an_outage(self) -> Supervisor {
        let hub = HubConfig { lease_ttl: Duration::from_secs(3), ..HubConfig::default() };
        let backend = AlteredBackend::new(MemoryBackend::with_config(hub));
        let backend = Arc::new(AlteredBackend { name: self.backend, ..backend });
        let faults = backend.backend.faults(&"pogo".parse().unwrap(), &"test".parse().unwrap());

        let begun = Count::default();
        let batch = Batch { is_entity: self.is_entity, begun: begun.clone() };
        let builder = Supervisor::builder("test").membership(backend).name("a").kind(batch);
        let member = ready((self.configure)(builder)).await;
        let spec =
            child("batch", "batch/1", &()).exclusivity(self.mode).shutdown(Shutdown::Immediate);
        member.start_child(spec).await.unwrap();
        begun.reaches(1).await;
        println!("the batch runs");

        faults.set_member_outage(&"a".parse().unwrap(), true);
        eventually("the child is stuck", || async {
            let child = internal::lookup_child(&member, &id("batch/1")).await.unwrap();
            let status = child.map(|child| child.status);
            if status == Some(Status::Stuck) { Ok(()) } else { Err(status) }
        })
        .await;
        member
    }
}

#[tokio::test]
async fn strict_child_aborts() {
    Case::STRICT.check("strict_child_aborts", true).await;
}

#[tokio::test]
async fn quorum_child_aborts() {
    let mode = Exclusivity::Quorum { size: NonZeroU32::MIN };
    Case { mode, ..Case::STRICT }.check("quorum_child_aborts", true).await;
}

#[tokio::test]
async fn application_can_opt_out() {
    let case = Case { configure: Builder::never_abort, ..Case::STRICT };
    case.check("application_can_opt_out", false).await;
}

#[tokio::test]
async fn entity_does_not_abort() {
    Case { is_entity: true, ..Case::STRICT }.check("entity_does_not_abort", false).await;
}

#[tokio::test]
async fn child_in_memory_does_not_abort() {
    Case { backend: "memory", ..Case::STRICT }.check("child_in_memory_does_not_abort", false).await;
}
