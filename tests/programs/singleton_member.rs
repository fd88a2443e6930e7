//! A member process with one singleton, for the tests that kill it. SIGUSR1 makes the child store its next number.
//!
//! Arguments: backend URL, member name, child ID. Prints its log, `runs from NUMBER`, `acts at NANOSECONDS` (monotonic clock),
//! `stores NUMBER` and `stored NUMBER`. A child with the ID `fatal` aborts the process.

#[cfg(unix)]
mod program {
    use std::{error::Error, time::Duration};

    use pogo::{
        Args, ChildContext, ChildId, ChildSpec, Exclusivity, Exit, Supervisor, child::Kind,
    };
    use rustix::time::{ClockId, clock_gettime};
    use tokio::{
        signal::unix::{SignalKind, signal},
        time::interval,
    };

    /// Interval between the child's `acts at` lines.
    const PAUSE: Duration = Duration::from_millis(5);

    pub(super) async fn run() -> Result<(), Box<dyn Error>> {
        let arguments: Vec<String> = std::env::args().skip(1).collect();
        let [url, name, child] = arguments.as_slice() else {
            return Err("give a backend's URL, a name and a child's id".into());
        };
        tracing_subscriber::fmt()
            .with_env_filter("pogo=info,pogo::calls=debug,pogo::gossip=debug")
            .init();

        let is_fatal = child == "fatal";
        let spec = ChildSpec::of_kind(
            ChildId::new(child.as_str())?,
            Kind::new("worker")?,
            Args::new(&())?,
        );
        let member = Supervisor::builder("test")
            .backend(url)
            .name(name)
            .exclusivity(Exclusivity::Singleton)
            .kind_fn("worker", move |(): (), cx: ChildContext<u64>| work(cx, is_fatal))
            .children([spec])
            .start()
            .await?;

        signal(SignalKind::terminate())?.recv().await;
        member.shutdown().await;
        Ok(())
    }

    async fn work(cx: ChildContext<u64>, is_fatal: bool) -> Exit {
        let mut requests = signal(SignalKind::user_defined1())?;
        let mut number = cx.inherited()?.unwrap_or(0);
        println!("runs from {number}");
        if is_fatal {
            std::process::abort();
        }
        cx.ready();

        let store = async {
            while requests.recv().await.is_some() {
                number += 1;
                println!("stores {number}");
                if cx.checkpoint(&number).await.is_ok() {
                    println!("stored {number}");
                }
            }
        };
        tokio::select! {
            () = act() => {}
            () = store => {}
            _ = cx.stopping() => {}
        }
        Ok(())
    }

    async fn act() {
        let mut ticks = interval(PAUSE);
        loop {
            ticks.tick().await;
            let now = clock_gettime(ClockId::Monotonic);
            println!("acts at {}", now.tv_sec * 1_000_000_000 + now.tv_nsec);
        }
    }
}

#[cfg(unix)]
#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    program::run().await
}

/// Does nothing: the tests that use this program require Unix.
#[cfg(not(unix))]
fn main() {}
