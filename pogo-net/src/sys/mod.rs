//! The system calls that neither the standard library nor `socket2` has. This is the crate's only `unsafe` code.
//!
//! Outside Linux, every function fails, so a member offers no [proof of death](crate::proof) and accepts none.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod unsupported;

#[cfg(target_os = "linux")]
pub(crate) use self::linux::{
    DescriptorPin, create_private_file, has_name, open_own_memory_file, reset, set_signing_key,
    tcp_info, tcp_state,
};
#[cfg(not(target_os = "linux"))]
pub(crate) use self::unsupported::{
    DescriptorPin, create_private_file, has_name, open_own_memory_file, reset, set_signing_key,
    tcp_state,
};

/// The state of a TCP connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TcpState {
    Established,
    /// The peer has sent a FIN, and this side has not.
    CloseWait,
    /// Any other state, or an unknown one.
    Other,
}
