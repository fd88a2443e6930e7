//! An axum service that runs one worker for each tenant in PostgreSQL, and never two, on any backend. It also has a
//! singleton, a schedule for each tenant, a nightly job and a sharded entity.
//!
//! ```text
//! DB=postgres://shop@127.0.0.1/shop
//! case $DB in *\?*) URL="$DB&" ;; *) URL="$DB?" ;; esac
//! cargo run -p pogo-examples --features http,sqlx,postgres --example tenants -- "${URL}new=yes" "$DB"
//! psql "$DB" -c "INSERT INTO tenants VALUES ('acme'); INSERT INTO events VALUES ('acme', 1, 250)"
//! curl 127.0.0.1:3000/tenants/acme
//! ```
//!
//! The first URL is Pogo's backend, and the second is the service's database. Without the second, it reads a file:
//!
//! ```text
//! echo '{"tenants": ["acme", "globex"], "batch": 1}' > tenants.json
//! cargo run -p pogo-examples --features http,sqlx --example tenants -- 'gossip://127.0.0.1:7946?quorum=1&data=target/tenants'
//! ```
//!
//! Put a password into `PGPASSWORD`. For TLS to the service's database, enable a TLS feature of sqlx. `LISTEN` sets the HTTP
//! address. The dashboard and the probes are below `/pogo`, and `POGO_HTTP_TOKEN` protects the dashboard.

mod cart;
mod database;
mod files;
mod jobs;
mod postgres;
mod service;
#[cfg(test)]
mod tests;
mod worker;

#[tokio::main]
async fn main() -> pogo::Exit {
    match std::env::args().nth(2) {
        Some(url) => service::run(postgres::connect(&url).await?).await,
        None => service::run(files::Files { directory: ".".into() }).await,
    }
}
