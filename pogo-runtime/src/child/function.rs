//! Runs an application's function that need not know about Pogo.

use std::{any::TypeId, pin::pin};

use futures_util::{FutureExt, future::Fuse};

use super::{
    context::ChildContext,
    definition::{ChildError, Exit},
    run::Execution,
};

/// What the function of a job may return: nothing, `!`, or a `Result<(), E>` whose error converts to [`ChildError`].
#[diagnostic::on_unimplemented(
    message = "a job cannot return `{Self}`",
    label = "the function must return nothing, or a `Result<(), E>`",
    note = "`E` must convert into `Box<dyn Error + Send + Sync>`: use a string, or a type that implements `Error`, `Send` and `Sync`",
    note = "instead of `Result<(), Box<dyn Error>>`, return `pogo::Exit`"
)]
pub trait IntoExit {
    /// Converts the value.
    ///
    /// # Errors
    /// Returns the function's error.
    fn into_exit(self) -> Exit;
}

#[diagnostic::do_not_recommend]
impl IntoExit for () {
    fn into_exit(self) -> Exit {
        Ok(())
    }
}

#[diagnostic::do_not_recommend]
impl<E: Into<ChildError>> IntoExit for Result<(), E> {
    fn into_exit(self) -> Exit {
        self.map_err(Into::into)
    }
}

/// Names the return type of a function. Stable Rust has no other way to name `!`, the type of an endless loop.
trait Returns {
    type Output;
}

impl<T> Returns for fn() -> T {
    type Output = T;
}

#[diagnostic::do_not_recommend]
#[expect(private_interfaces, reason = "the type is `!`")]
impl IntoExit for <fn() -> ! as Returns>::Output {
    fn into_exit(self) -> Exit {
        self
    }
}

/// Runs `function`, and drops it at a stop request if it could not use its grace period.
pub(crate) async fn cancel_at_stop<S: 'static>(
    cx: ChildContext<S>,
    function: impl Future<Output: IntoExit>,
) -> Exit {
    // Cancelling a function with state could lose what it has inherited.
    let is_stateless = TypeId::of::<S>() == TypeId::of::<()>();

    let unnoticed_stop = async {
        let observes_stop = cx
            .run
            .until(|control| {
                let is_observed = control.has_awaited_stop || control.guards.is_some();
                control.stop.is_some().then_some(is_observed)
            })
            .await;
        !observes_stop && !cx.run.mailbox.has_reader()
    };

    let mut function = pin!(function.fuse());
    tokio::select! {
        biased;
        output = &mut function => return output.into_exit(),
        true = unnoticed_stop, if is_stateless => {}
    }

    // As after an abort, what the destructors spawn belongs to the application. A cancelled sqlx query leaves such a task until
    // the server responds, and that task must not cause the job's runtime to be closed.
    let _entered = (cx.run.execution == Execution::Job).then(|| cx.run.runtime.enter());
    function.set(Fuse::terminated());
    Ok(())
}
