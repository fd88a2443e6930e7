//! etcd as the server of a scenario that runs on each store.

use std::sync::Arc;

use async_trait::async_trait;

use super::{EtcdServer, Settings, USER, quota};
use crate::{
    each_store::{Setup, StoreServer},
    proxy::Route,
    supervisors::SCOPE,
};

const SMALL_QUOTA: u64 = 16 << 20;

pub(crate) async fn start(setup: Setup<'_>) -> Arc<dyn StoreServer> {
    let mut settings = Settings::default();
    match setup {
        Setup::Plain => {}
        Setup::Fillable => settings.quota_bytes = Some(SMALL_QUOTA),
        Setup::Secured(authority) => settings.tls = Some(authority.server(true)),
    }

    let server = EtcdServer::start_with(settings).await;
    if matches!(setup, Setup::Secured(_)) {
        server.enable_login().await;
    }
    server
}

#[async_trait]
impl StoreServer for EtcdServer {
    fn endpoints(&self) -> [String; 1] {
        [Self::endpoint(self)]
    }

    async fn route(&self) -> Route {
        Self::route(self).await
    }

    async fn kill(&self) {
        Self::kill(self).await;
    }

    async fn start_again(&self) {
        Self::start_again(self).await;
    }

    async fn pause(&self) {
        Self::pause(self).await;
    }

    async fn unpause(&self) {
        Self::unpause(self).await;
    }

    async fn wipe(&self) {
        Self::wipe(self).await;
    }

    async fn back_up(&self) {
        Self::back_up(self).await;
    }

    async fn restore(&self) {
        Self::restore(self).await;
    }

    async fn compact(&self) {
        Self::compact(self).await;
    }

    async fn fill(&self) {
        Self::fill(self).await;
    }

    async fn free_space(&self) {
        quota::free_space(&[self]).await;
    }

    async fn set_password(&self, password: &str) -> &'static str {
        self.change_password(password).await;
        USER
    }

    async fn count_records(&self, cluster: &str) -> usize {
        let records = self.keys(&format!("/pogo/{cluster}/v1/{SCOPE}/s/")).await;
        let mirrors = self.keys(&format!("/pogo/{cluster}/v1/{SCOPE}/d/")).await;
        records.len() + mirrors.len()
    }

    async fn claims(&self, cluster: &str) -> Vec<String> {
        let prefix = format!("/pogo/{cluster}/v1/{SCOPE}/c/");
        let keys = self.keys(&prefix).await;
        keys.iter().map(|key| key.replacen(&prefix, "", 1)).collect()
    }
}
