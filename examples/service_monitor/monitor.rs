//! A child that probes one service.

use std::{net::IpAddr, time::Duration};

use futures_util::future::BoxFuture;
use pogo::prelude::*;
use tokio::time::interval;

/// What all monitors on a member share. `probe` returns whether a service is up, and a test can replace it.
pub(crate) struct ServiceMonitor {
    pub(crate) probe: Box<dyn Fn(IpAddr) -> BoxFuture<'static, bool> + Send + Sync>,
}

impl Child for ServiceMonitor {
    const KIND: &'static str = "service_monitor";
    type Args = IpAddr;
    /// Number of probes so far, handed over when the monitor moves.
    type State = u64;

    #[expect(clippy::renamed_function_params, reason = "the name describes the argument")]
    async fn run(&self, ip: IpAddr, cx: ChildContext<u64>) -> Exit {
        let mut probes = cx.inherited()?.unwrap_or(0);
        let mut tick = interval(Duration::from_secs(1));
        let mut is_up = async || {
            tick.tick().await;
            (self.probe)(ip).await
        };

        let status = if is_up().await { "up" } else { "down" };
        println!("  {ip} is {status}, says {}", cx.member());
        cx.ready();

        loop {
            tokio::select! {
                biased;
                _ = cx.stopping() => return Ok(cx.hand_over(&probes)?),
                // A failed probe does not fail the monitor.
                _ = is_up() => probes += 1,
            }
        }
    }
}
