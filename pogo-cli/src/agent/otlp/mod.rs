//! Exports metrics to an OpenTelemetry collector, using OTLP/HTTP with JSON.

mod config;
mod encoding;

use std::{
    error::Error,
    time::{Duration, SystemTime},
};

use hyper::Request;
use pogo::Supervisor;
use pogo_http::client::{Body, HttpClient};
use pogo_runtime::internal;
use tokio::{
    net::TcpStream,
    time::{MissedTickBehavior, interval, timeout},
};

use self::config::Config;
use super::{log::TARGET, metrics::AgentMetrics};
use crate::text;

const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Exports metrics periodically until the supervisor stops. Does nothing if no collector is set.
pub(super) async fn export(supervisor: Supervisor, extra: AgentMetrics) {
    match Config::read(text::variable) {
        Ok(Some(config)) => run(&config, &supervisor, &extra).await,
        Ok(None) => {}
        Err(reason) => tracing::warn!(target: TARGET, reason, "OTLP metrics are not exported"),
    }
}

async fn run(config: &Config, supervisor: &Supervisor, extra: &AgentMetrics) {
    let mut ticks = interval(config.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let began = SystemTime::now();
    let mut is_ok = true;
    loop {
        ticks.tick().await;
        let (Ok(metrics), Ok(me)) = (supervisor.metrics().await, supervisor.me().await) else {
            return;
        };
        let registry = extra.collect().await;
        internal::register_metrics(&metrics, &registry);
        let member = me.id.name.as_str();
        let period = [began, SystemTime::now()];
        let body =
            encoding::request(&registry.gather(), &config.service, member, period).to_string();
        let exported = timeout(EXPORT_TIMEOUT, post(config, body)).await;
        let exported = exported.unwrap_or_else(|_elapsed| Err("the request timed out".into()));
        if let (Err(error), true) = (&exported, is_ok) {
            let collector = &config.address;
            tracing::warn!(target: TARGET, collector, %error, "failed to export OTLP metrics; will retry");
        }
        is_ok = exported.is_ok();
    }
}

async fn post(config: &Config, body: String) -> Result<(), Box<dyn Error + Send + Sync>> {
    let stream = TcpStream::connect(&config.address).await?;
    let mut client = HttpClient::new(stream).await?;
    let mut request = Request::post(&config.path).body(Body::from(body))?;
    request.headers_mut().clone_from(&config.headers);
    let status = client.send(request).await?.status();
    if status.is_success() {
        Ok(())
    } else {
        Err(format!("the collector returned {status}").into())
    }
}
