//! The conformance suite.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use async_trait::async_trait;
use pogo_conformance::{Cluster, Harness, HarnessError, Means, Process, Time};
use pogo_core::{
    id::{ClusterName, MemberName, Scope},
    membership::{Capabilities, Membership},
};
use pogo_test_support::first_seed;

use crate::store::{Backend, Server};

#[derive(Debug)]
struct InMemory;

struct StoreCluster {
    backend: Arc<Backend>,
    server: Server,
}

#[async_trait]
impl Harness for InMemory {
    async fn cluster(
        &self,
        cluster: &ClusterName,
        scope: &Scope,
    ) -> Result<Box<dyn Cluster>, HarnessError> {
        let backend = Backend::new(first_seed());
        Ok(Box::new(StoreCluster { server: backend.server_of(cluster, scope), backend }))
    }

    fn means(&self) -> BTreeSet<Means> {
        BTreeSet::from([
            Means::CutOff,
            Means::Outage,
            Means::Restart,
            Means::Wipe,
            Means::Restore,
            Means::LoseFeed,
            Means::Measure,
            Means::DelayReplies,
            Means::DropReplies,
            Means::Fill,
            Means::Calls,
        ])
    }

    fn time(&self) -> Time {
        Time::Paused
    }
}

#[async_trait]
impl Cluster for StoreCluster {
    fn promises(&self) -> Capabilities {
        self.backend.capabilities()
    }

    async fn backend(&self, _: &Process) -> Result<Arc<dyn Membership>, HarnessError> {
        Ok(Arc::<Backend>::clone(&self.backend))
    }

    async fn cut_off(&self, member: &MemberName) -> Result<(), HarnessError> {
        self.server.state().route(member.as_str()).lost_requests = 100;
        Ok(())
    }

    async fn reconnect(&self, member: &MemberName) -> Result<(), HarnessError> {
        self.server.state().route(member.as_str()).lost_requests = 0;
        Ok(())
    }

    async fn delay_replies(
        &self,
        member: &MemberName,
        delay: Duration,
    ) -> Result<(), HarnessError> {
        self.server.state().route(member.as_str()).reply_delay = delay;
        Ok(())
    }

    async fn drop_replies(
        &self,
        member: &MemberName,
        is_dropping: bool,
    ) -> Result<(), HarnessError> {
        self.server.state().route(member.as_str()).lost_replies = if is_dropping { 100 } else { 0 };
        Ok(())
    }

    async fn set_outage(&self, outage: bool) -> Result<(), HarnessError> {
        self.server.state().is_down = outage;
        Ok(())
    }

    async fn set_full(&self, is_full: bool) -> Result<(), HarnessError> {
        self.server.state().is_full = is_full;
        Ok(())
    }

    async fn restart(&self) -> Result<(), HarnessError> {
        self.server.state().restart();
        Ok(())
    }

    async fn wipe(&self) -> Result<(), HarnessError> {
        self.server.wipe();
        Ok(())
    }

    async fn back_up(&self) -> Result<(), HarnessError> {
        self.server.state().back_up();
        Ok(())
    }

    async fn restore(&self) -> Result<(), HarnessError> {
        self.server.roll_back();
        Ok(())
    }

    async fn lose_feed(&self, member: &MemberName) -> Result<(), HarnessError> {
        self.server.state().lose_feed(member.as_str());
        Ok(())
    }

    async fn stored_bytes(&self) -> Result<u64, HarnessError> {
        Ok(self.server.state().data.segment_bytes().try_into()?)
    }
}

pogo_conformance::conformance_tests! {
    InMemory,
    skips: [backend_without_claims_says_so, wrong_credentials_are_denied, works_encrypted_and_plain],
}
