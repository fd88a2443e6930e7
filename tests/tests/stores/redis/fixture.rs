//! Redis as the server of a scenario that runs on each store.

use std::sync::Arc;

use async_trait::async_trait;

use super::{RedisServer, Settings, USER};
use crate::{
    each_store::{Setup, StoreServer},
    proxy::Route,
    supervisors::SCOPE,
};

pub(crate) async fn start(setup: Setup<'_>) -> Arc<dyn StoreServer> {
    let mut settings = Settings::default();
    if let Setup::Secured(authority) = setup {
        settings.tls = Some((authority.issue("redis"), authority.pem.clone()));
        settings.lines.push(format!("user {USER} on ~* +@all"));
    }

    RedisServer::start_with(settings).await
}

#[async_trait]
impl StoreServer for RedisServer {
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
        self.set_paused(true).await;
    }

    async fn unpause(&self) {
        self.set_paused(false).await;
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
        for log in self.keys("*:log").await {
            self.admin(&["xtrim", &log, "maxlen", "1"]).await;
        }
    }

    async fn fill(&self) {
        self.admin(&["config", "set", "maxmemory", "1"]).await;
    }

    async fn free_space(&self) {
        self.admin(&["config", "set", "maxmemory", "0"]).await;
    }

    async fn set_password(&self, password: &str) -> &'static str {
        self.admin(&["acl", "setuser", USER, "resetpass", &format!(">{password}")]).await;
        USER
    }

    async fn count_records(&self, cluster: &str) -> usize {
        let hash = format!("{{pogo:{cluster}}}:v1:{SCOPE}:shared");
        self.admin(&["hlen", &hash]).await.parse().expect("valid number")
    }

    async fn claims(&self, cluster: &str) -> Vec<String> {
        let hash = format!("{{pogo:{cluster}}}:v1:{SCOPE}:claims");
        self.admin(&["hkeys", &hash]).await.lines().map(str::to_owned).collect()
    }
}
