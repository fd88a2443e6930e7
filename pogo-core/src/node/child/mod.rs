//! One child.

mod entry;

pub(super) use self::entry::{Alarm, Child, Detail, RemoteReport};
