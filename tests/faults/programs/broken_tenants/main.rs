//! A release of the example `tenants` that has renamed a field of the workers' state.

#[cfg(target_os = "linux")]
#[path = "../../../../examples/tenants/cart.rs"]
mod cart;
#[cfg(target_os = "linux")]
#[path = "../../../../examples/tenants/database.rs"]
mod database;
#[cfg(target_os = "linux")]
#[path = "../../../../examples/tenants/files.rs"]
mod files;
#[cfg(target_os = "linux")]
#[path = "../../../../examples/tenants/jobs.rs"]
mod jobs;
#[cfg(target_os = "linux")]
mod renamed;
#[cfg(target_os = "linux")]
#[path = "../../../../examples/tenants/service.rs"]
mod service;
#[cfg(target_os = "linux")]
#[path = "../../../../examples/tenants/worker.rs"]
mod worker;

#[cfg(target_os = "linux")]
#[tokio::main]
async fn main() -> pogo::Exit {
    service::run(renamed::Renamed(files::Files { directory: ".".into() })).await
}

#[cfg(not(target_os = "linux"))]
fn main() -> Result<(), &'static str> {
    Err("the fault tests need Linux")
}
