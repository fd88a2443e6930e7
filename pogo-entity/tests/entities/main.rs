//! Tests entities in a simulated cluster.

#[cfg(test)]
mod alarms;
#[cfg(test)]
mod commits;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod keys;
#[cfg(test)]
mod life_cycle;
#[cfg(test)]
mod traces;
#[cfg(test)]
mod turns;
