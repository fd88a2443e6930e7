//! An axum service that runs one worker for each tenant, and never two, on any backend.
//!
//! ```text
//! echo '{"revision": 1, "tenants": ["acme", "globex"]}' > tenants.json
//! cargo run -p pogo-examples --example tenants -- 'gossip://127.0.0.1:7946?quorum=1'
//! curl 127.0.0.1:3000/tenants/acme
//! ```
//!
//! A number after the URL adds a field to the workers' arguments, as a later release would. `LISTEN` sets the HTTP
//! address. The dashboard and the probes are below `/pogo`, and `POGO_HTTP_TOKEN` protects the dashboard.

mod database;
mod service;
mod worker;

#[tokio::main]
async fn main() -> Result<(), service::Failure> {
    service::run().await
}
