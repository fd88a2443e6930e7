//! The types of the calls to a child that is a function.

use std::{convert::Infallible, marker::PhantomData};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    context::ChildContext,
    definition::{Callable, Child, Exit},
};

/// Names the request type `Q` and the reply type `R` where a [`Callable`] is needed. It has no values, so it cannot be registered.
#[derive(Debug)]
pub struct Protocol<Q, R>(Infallible, PhantomData<fn(Q) -> R>);

#[diagnostic::do_not_recommend]
impl<Q: 'static, R: 'static> Child for Protocol<Q, R> {
    const KIND: &'static str = "function";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), _cx: ChildContext) -> Exit {
        match self.0 {}
    }
}

impl<Q, R> Callable for Protocol<Q, R>
where
    Q: Serialize + DeserializeOwned + Clone + Send + Sync + 'static,
    R: Serialize + DeserializeOwned + Send + 'static,
{
    type Request = Q;
    type Reply = R;
}
