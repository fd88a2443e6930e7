//! A clock that replaces the system clock.

use std::{fmt, sync::Arc};

use pogo_core::time::Clock;

/// The clock of a simulated member.
#[derive(Clone)]
pub(crate) struct MemberClock(pub(crate) Arc<dyn Clock>);

impl fmt::Debug for MemberClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberClock").finish_non_exhaustive()
    }
}
