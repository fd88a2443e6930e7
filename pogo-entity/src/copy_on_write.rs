//! A value whose clones share their memory until one of them changes.

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
};

/// A mutable access copies the value if it has a clone. An idle entity thus needs one copy for its draft and its stored contents.
#[derive(Debug, Clone)]
pub(crate) struct CopyOnWrite<T>(Arc<T>);

impl<T> CopyOnWrite<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Deref for CopyOnWrite<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Clone> DerefMut for CopyOnWrite<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}
