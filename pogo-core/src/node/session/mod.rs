//! The node's side of the backend session: incoming events and outgoing requests.

mod feed;
mod flush;
mod publish;
mod responses;

pub(in crate::node) use self::publish::Publisher;
