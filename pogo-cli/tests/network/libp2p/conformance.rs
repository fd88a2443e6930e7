//! Runs the conformance cases that isolate members, with one network namespace per member.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use pogo::{
    backend::{
        id::{ClusterName, MemberName, Scope},
        membership::{Capabilities, Join, Membership, MissingSetting, Session},
    },
    error::MembershipError,
    libp2p::{Form, Libp2pConfig, Libp2pMembership},
};
use pogo_conformance::{Cluster, Harness, HarnessError, Means, Need, Process, run};
use tokio::{runtime::Builder, task::spawn_blocking};

use crate::lan::Lan;

/// Number of machines, which exceeds the member count of every case.
const MACHINES: usize = 6;

#[derive(Debug)]
struct Machines;

/// A cluster whose members bootstrap from those that were created earlier.
struct Processes {
    lan: Arc<Lan>,
    members: Mutex<Vec<(Process, Libp2pMembership)>>,
    cut: Mutex<BTreeSet<usize>>,
}

/// A backend that opens its sockets in its machine's namespace.
#[derive(Debug)]
struct Member {
    lan: Arc<Lan>,
    machine: usize,
    backend: Libp2pMembership,
}

#[warn(clippy::missing_trait_methods)]
#[async_trait]
impl Membership for Member {
    fn name(&self) -> &'static str {
        self.backend.name()
    }

    fn capabilities(&self) -> Capabilities {
        self.backend.capabilities()
    }

    fn waits_for_others(&self) -> bool {
        self.backend.waits_for_others()
    }

    fn accepts_best_effort_claims(&self) -> bool {
        self.backend.accepts_best_effort_claims()
    }

    fn votes(&self) -> bool {
        self.backend.votes()
    }

    fn is_join_progressing(&self) -> bool {
        self.backend.is_join_progressing()
    }

    fn is_join_waiting_for_lease(&self) -> bool {
        self.backend.is_join_waiting_for_lease()
    }

    async fn missing_settings(&self, join: &Join) -> Vec<MissingSetting> {
        self.backend.missing_settings(join).await
    }

    async fn flush(&self) {
        self.backend.flush().await;
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        let lan = Arc::clone(&self.lan);
        let machine = self.machine;
        let backend = self.backend.clone();
        // The backend's thread inherits the namespace of the thread that spawns it.
        let joining = spawn_blocking(move || {
            lan.machine(machine).inside(move || {
                let runtime = Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(backend.join(join))
            })
        });
        joining.await.unwrap()
    }
}

#[async_trait]
impl Harness for Machines {
    async fn cluster(&self, _: &ClusterName, _: &Scope) -> Result<Box<dyn Cluster>, HarnessError> {
        let lan = Arc::new(Lan::new(MACHINES));
        Ok(Box::new(Processes { lan, members: Mutex::default(), cut: Mutex::default() }))
    }

    fn means(&self) -> BTreeSet<Means> {
        [Means::CutOff].into()
    }

    fn slack(&self) -> Duration {
        Duration::from_secs(3)
    }
}

fn config() -> Libp2pConfig {
    Libp2pConfig::new("0.0.0.0:7947").unwrap().open().timing(Libp2pConfig::LOCAL)
}

impl Processes {
    fn set_cut(&self, member: &MemberName, is_cut: bool) {
        let members = self.members.lock().unwrap();
        let at = members.iter().position(|(process, _)| process.member == *member).unwrap();
        let mut cut = self.cut.lock().unwrap();
        if is_cut {
            cut.insert(at)
        } else {
            cut.remove(&at)
        };
        let whole: Vec<usize> = (0..MACHINES).filter(|at| !cut.contains(at)).collect();
        let alone: Vec<[usize; 1]> = cut.iter().map(|at| [*at]).collect();
        let sides: Vec<&[usize]> =
            std::iter::once(&whole[..]).chain(alone.iter().map(|side| &side[..])).collect();
        self.lan.partition(&sides);
    }
}

#[async_trait]
impl Cluster for Processes {
    fn promises(&self) -> Capabilities {
        Libp2pMembership::isolated(config()).unwrap().capabilities()
    }

    async fn backend(&self, process: &Process) -> Result<Arc<dyn Membership>, HarnessError> {
        let mut members = self.members.lock().unwrap();
        let known = members.iter().position(|(known, _)| known == process);
        let machine = known.unwrap_or(members.len());
        if known.is_none() {
            let form = if machine == 0 { Form::Alone } else { Form::Never };
            let others = (0..machine).map(|at| Lan::address(at).to_string());
            let config = config().bootstrap(others)?.form(form);
            members.push((process.clone(), Libp2pMembership::isolated(config)?));
        }
        let backend = members[machine].1.clone();
        Ok(Arc::new(Member { lan: Arc::clone(&self.lan), machine, backend }))
    }

    async fn cut_off(&self, member: &MemberName) -> Result<(), HarnessError> {
        self.set_cut(member, true);
        Ok(())
    }

    async fn reconnect(&self, member: &MemberName) -> Result<(), HarnessError> {
        self.set_cut(member, false);
        Ok(())
    }
}

#[test]
fn isolated_members_are_declared_failed_within_the_detection_bounds() {
    let cuts = |needs: &[Need]| needs.contains(&Need::Means(Means::CutOff));
    let report = run(&Machines, |case| cuts(case.needs));
    println!("{report}");
    assert_eq!(report.failed().collect::<Vec<_>>(), [""; 0]);
    let ran: BTreeMap<&str, bool> = report
        .rows()
        .map(|(case, verdict, _)| (case.name, verdict.to_string() == "passed"))
        .collect();
    assert!(
        ran["short_cut_kills_nobody"] && ran["crash_is_told_as_failed_within_the_promised_time"]
    );
}
