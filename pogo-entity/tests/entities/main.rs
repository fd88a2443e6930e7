//! Tests entities in a simulated cluster.

#[cfg(test)]
mod alarms;
#[cfg(test)]
mod attribute;
#[cfg(test)]
mod bank;
#[cfg(test)]
mod commits;
#[cfg(test)]
mod consistency;
#[cfg(test)]
mod crashes;
#[cfg(test)]
mod effect_order;
#[cfg(test)]
mod effects;
#[cfg(test)]
mod erasure;
#[cfg(test)]
mod evolution;
#[cfg(test)]
mod fairness;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod homes;
#[cfg(test)]
mod keys;
#[cfg(test)]
mod life_cycle;
#[cfg(test)]
mod logging;
#[cfg(test)]
mod losses;
#[cfg(test)]
mod messages;
#[cfg(test)]
mod metrics;
#[cfg(test)]
mod mode_changes;
#[cfg(test)]
mod overload;
#[cfg(test)]
mod parked_messages;
#[cfg(test)]
mod parking;
#[cfg(test)]
mod pending;
#[cfg(test)]
mod recovery;
#[cfg(test)]
mod recovery_matrix;
#[cfg(test)]
mod refusals;
#[cfg(test)]
mod replacement;
#[cfg(test)]
mod rollbacks;
#[cfg(test)]
mod scans;
#[cfg(test)]
mod sharded;
#[cfg(test)]
mod snapshots;
#[cfg(test)]
mod test_context;
#[cfg(test)]
mod tickets;
#[cfg(test)]
mod timeouts;
#[cfg(test)]
mod traces;
#[cfg(test)]
mod turns;
#[cfg(test)]
mod watches;

/// The names that the attribute's code expects from the `pogo` crate.
#[cfg(test)]
mod pogo {
    pub(crate) use pogo_entity as entity;
    pub(crate) use pogo_macros::entity;
}
