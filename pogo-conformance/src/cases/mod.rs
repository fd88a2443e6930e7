//! The conformance cases, grouped by topic.

pub(crate) mod claims;
pub(crate) mod collection;
pub(crate) mod faults;
pub(crate) mod feed;
pub(crate) mod membership;
pub(crate) mod owned;
pub(crate) mod shared;
