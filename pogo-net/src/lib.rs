//! Connections of Pogo's own, for backends that need some: what goes over them, and this machine's address.
//!
//! Gossip lives from them. Over a store, where members know nothing of each other's addresses, they carry what
//! children are asked from other members ([`calls`]).

pub mod accept;
pub mod calls;
pub mod machine;
pub mod stream;
pub mod wire;
