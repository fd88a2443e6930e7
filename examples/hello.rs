//! The smallest child: a closure that runs until it is told to stop.
//!
//! ```console
//! $ cargo run -p pogo-examples --example hello
//! ```

#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use std::{error::Error, time::Duration};

use pogo::{Args, ChildContext, ChildSpec, Supervisor};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let supervisor = Supervisor::builder("hello")
        .backend("memory://hello")
        .name("here")
        .kind_fn("greeter", |name: String, cx: ChildContext| async move {
            println!("{}: hello, {name}, from member {}", cx.id(), cx.member());
            let reason = cx.stopping().await;
            println!("{}: goodbye, {name} ({reason:?})", cx.id());
            Ok(())
        })
        .start()
        .await?;

    // Arguments are stored as JSON, so any member can start the child.
    let world = "greeter/world".parse()?;
    let spec =
        ChildSpec::of_kind("greeter/world".parse()?, "greeter".parse()?, Args::new("world")?);
    supervisor.start_child(spec).await?;

    // `start_child` returns once the spec is stored. The child starts shortly afterwards.
    let child = supervisor.wait_running(&world, Duration::from_secs(5)).await?;
    println!("{} is {:?} on {:?}", child.id, child.status, child.member);

    supervisor.terminate_child(&world).await?;
    supervisor.wait_gone(&world, Duration::from_secs(5)).await?;
    supervisor.shutdown().await;
    Ok(())
}
