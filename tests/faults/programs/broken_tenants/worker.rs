//! A worker whose state has `cursor` instead of `offset`.

use std::sync::Arc;

use pogo::prelude::*;
use serde::{Deserialize, Serialize};

use crate::database::Pool;

pub(crate) type Report = serde_json::Value;

pub(crate) struct Worker {
    pub(crate) pool: Arc<Pool>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Config {
    pub(crate) tenant: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) batch: Option<u64>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    cursor: u64,
}

impl Callable for Worker {
    type Request = ();
    type Reply = Report;
}

impl Child for Worker {
    const KIND: &'static str = "worker";
    type Args = Config;
    type State = Progress;

    async fn run(&self, args: Config, cx: ChildContext<Progress>) -> Exit {
        let mut progress = cx.inherited()?.unwrap_or_default();
        let _subscription = self.pool.subscribe(&args.tenant)?;
        progress.cursor = self.pool.process(progress.cursor, 1).await;
        cx.checkpoint(&progress).await?;
        cx.ready();
        cx.stopping().await;
        Ok(())
    }
}
