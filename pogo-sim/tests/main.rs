//! Integration tests that simulate whole clusters deterministically.

#[cfg(test)]
mod conformance;
#[cfg(test)]
mod exact;
#[cfg(test)]
mod exhaustive;
#[cfg(test)]
mod faults;
#[cfg(test)]
mod kit;
#[cfg(pogo_mutants)]
#[cfg(test)]
mod mutants;
#[cfg(test)]
mod regressions;
#[cfg(test)]
mod rollouts;
#[cfg(test)]
mod scenarios;
