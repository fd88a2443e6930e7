//! The conformance cases, grouped by topic.

pub(crate) mod calls;
pub(crate) mod claims;
pub(crate) mod collection;
pub(crate) mod dumps;
pub(crate) mod expulsion;
pub(crate) mod faults;
pub(crate) mod feed;
pub(crate) mod holds;
pub(crate) mod membership;
pub(crate) mod names;
pub(crate) mod ordering;
pub(crate) mod owned;
pub(crate) mod quorum;
pub(crate) mod reads;
pub(crate) mod replies;
pub(crate) mod rows;
pub(crate) mod sessions;
pub(crate) mod shared;
pub(crate) mod tokens;
