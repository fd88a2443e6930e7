//! The cross-crate tests of Pogo, one module for each subject.
//!
//! Each module is marked `cfg(test)`, which is always on here: it tells clippy that helpers beside the `#[test]`
//! functions are test code too.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a test names what it looks for; whatever else there is fails it or is passed over"
)]

#[cfg(test)]
mod alarms;
#[cfg(test)]
mod bad_input;
#[cfg(test)]
mod calls;
#[cfg(test)]
mod cluster;
#[cfg(test)]
mod declared;
#[cfg(test)]
mod dependency_direction;
#[cfg(test)]
mod documentation;
#[cfg(test)]
mod elixir_defects;
#[cfg(test)]
mod elixir_parity;
#[cfg(test)]
mod failing_children;
#[cfg(test)]
mod imports;
#[cfg(test)]
mod node_layers;
#[cfg(test)]
mod on_demand;
#[cfg(test)]
mod runtime_layers;
#[cfg(test)]
mod scale;
#[cfg(test)]
mod stored_data;
#[cfg(test)]
mod strict;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod update_voters;
