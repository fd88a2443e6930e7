//! End-to-end tests of the `pogo` binary, with real processes and services.

#[cfg(test)]
mod agent;
#[cfg(test)]
#[cfg(feature = "bench")]
mod bench;
#[cfg(test)]
mod demo;
#[cfg(test)]
mod service_monitor_probes;
#[cfg(test)]
#[cfg(feature = "sim")]
mod sim;

/// Serializes tests that start a cluster. Concurrent clusters compete for CPU, and an agent that is
/// starved for a second is declared failed.
#[cfg(test)]
fn one_cluster() -> std::sync::MutexGuard<'static, ()> {
    static MACHINE: std::sync::Mutex<()> = std::sync::Mutex::new(());
    MACHINE.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
