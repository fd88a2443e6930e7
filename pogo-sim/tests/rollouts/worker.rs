//! A worker that needs a broker, and the ways in which a release or its environment can break it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use pogo_runtime::{Child, ChildContext, Exit};
use pogo_sim::kit::crash_member;
use tokio::time::timeout;

/// The longest time that a worker needs to notice a broken connection.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Release {
    Good,
    Refused,
    Hangs,
    Unhealthy,
    Returns,
    Aborts,
    /// Each run is ready at once, and fails after this many seconds.
    FailsAfter(u64),
}

impl Release {
    /// Returns the fewest workers with which a member of this release must fail its trial in time.
    pub(super) const fn telling_share(self) -> usize {
        match self {
            Self::Good | Self::Refused | Self::Hangs | Self::Aborts => 1,
            Self::Unhealthy | Self::Returns | Self::FailsAfter(_) => 2,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outage {
    NewConnections,
    AllConnections,
    Member(String),
    Tenant(u64),
}

#[derive(Debug, Default)]
pub(super) struct Environment {
    pub(super) releases: BTreeMap<String, Release>,
    pub(super) outage: Option<Outage>,
    /// The number of further attempts that fail for each tenant.
    pub(super) flaky: BTreeMap<u64, u32>,
}

pub(super) struct Worker(pub(super) Arc<Mutex<Environment>>);

impl Worker {
    fn is_cut_off(&self, tenant: u64, member: &str) -> bool {
        match &self.0.lock().unwrap().outage {
            None | Some(Outage::NewConnections) => false,
            Some(Outage::AllConnections) => true,
            Some(Outage::Member(it)) => it == member,
            Some(Outage::Tenant(it)) => *it == tenant,
        }
    }

    fn is_refused(&self, tenant: u64) -> bool {
        let mut environment = self.0.lock().unwrap();
        if let Some(left @ 1..) = environment.flaky.get_mut(&tenant) {
            *left -= 1;
            return true;
        }

        environment.outage == Some(Outage::NewConnections)
    }
}

impl Child for Worker {
    const KIND: &'static str = "worker";
    /// The tenant, and whether the broker's address is right.
    type Args = (u64, bool);
    type State = ();

    async fn run(&self, (tenant, is_valid): (u64, bool), cx: ChildContext<()>) -> Exit {
        let member = cx.member().as_str();
        let release = self.0.lock().unwrap().releases[member];
        if !is_valid || self.is_refused(tenant) || self.is_cut_off(tenant, member) {
            return Err("the broker refused the connection".into());
        }

        match release {
            Release::Good => cx.ready(),
            Release::Refused => return Err("the broker refused the connection".into()),
            Release::Hangs => {}
            Release::Unhealthy => {
                cx.ready();
                cx.set_unhealthy("cannot reach the broker");
            }
            Release::Returns => {
                cx.ready();
                return Ok(());
            }
            Release::Aborts => crash_member(&cx.supervisor()?).await,
            Release::FailsAfter(seconds) => {
                cx.ready();
                timeout(Duration::from_secs(seconds), cx.stopping()).await?;
                return Ok(());
            }
        }

        while timeout(CHECK_INTERVAL, cx.stopping()).await.is_err() {
            if self.is_cut_off(tenant, member) {
                return Err("the connection broke".into());
            }
        }
        Ok(())
    }
}
