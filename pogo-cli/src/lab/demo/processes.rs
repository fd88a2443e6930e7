//! A demo cluster whose members are separate processes, killed with SIGKILL.

use std::time::Duration;

use pogo::ChildSpec;

use super::{DemoError, cluster::DemoCluster, event::ProcessInfo};
use crate::lab::local_cluster::Fleet;

impl DemoCluster for Fleet {
    async fn start_all(&mut self, names: &[String]) -> Result<(), DemoError> {
        Ok(Self::start_all(self, names).await?)
    }

    async fn start(&mut self, name: &str) -> Result<Duration, DemoError> {
        Ok(Self::start(self, name).await?)
    }

    async fn uncordon(&self, name: &str) -> Result<(), DemoError> {
        let client = self.member(name).ok_or(DemoError::NoMember)?.client;
        Ok(client.uncordon(name).await?)
    }

    fn process(&self, name: &str) -> Option<ProcessInfo> {
        let member = self.member(name)?;
        Some(ProcessInfo { pid: member.pid, http: member.client.address() })
    }

    async fn start_children(&mut self, specs: Vec<ChildSpec>) -> Result<(), DemoError> {
        let members = self.members();
        let member = members.first().ok_or(DemoError::NoMember)?;
        Ok(member.client.start_children(&specs).await?)
    }

    async fn kill(&mut self, name: &str) -> Result<Duration, DemoError> {
        let killed = Self::kill(self, name).await?;
        let now = self.ledger().now();
        Ok(killed.map_or(now, |killed| self.ledger().at(killed.at)))
    }

    fn fallen(&self) -> Option<String> {
        Self::fallen(self).map(str::to_owned)
    }

    async fn shutdown(&mut self) {
        self.stop().await;
    }
}
