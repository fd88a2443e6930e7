//! A release of the example `tenants` that has renamed a field of the workers' state.

#[cfg(target_os = "linux")]
#[path = "../../../../examples/tenants/database.rs"]
mod database;
#[cfg(target_os = "linux")]
#[path = "../../../../examples/tenants/service.rs"]
mod service;
#[cfg(target_os = "linux")]
mod worker;

#[cfg(target_os = "linux")]
#[tokio::main]
async fn main() -> Result<(), service::Failure> {
    service::run().await
}

#[cfg(not(target_os = "linux"))]
fn main() -> Result<(), &'static str> {
    Err("the fault tests need Linux")
}
