//! A member process whose strict child blocks its thread forever while it keeps printing. The
//! process aborts if the child outlives its fencing deadline (R16). SIGTERM shuts down the member
//! but not the process.
//!
//! Arguments: backend URL, member name, child ID. Prints `runs with token TOKEN`,
//! `acts at NANOSECONDS` (monotonic clock) and `is shut down`.

#[cfg(unix)]
mod program {
    use std::{error::Error, thread, time::Duration};

    use pogo::{
        Args, ChildContext, ChildId, ChildSpec, Exclusivity, FencingToken, Supervisor, child::Kind,
    };
    use rustix::time::{ClockId, clock_gettime};
    use tokio::signal::unix::{SignalKind, signal};

    /// Interval between the child's `acts at` lines.
    const PAUSE: Duration = Duration::from_millis(2);

    pub(super) async fn run() -> Result<(), Box<dyn Error>> {
        let arguments: Vec<String> = std::env::args().skip(1).collect();
        let [url, name, child] = arguments.as_slice() else {
            return Err("give a backend's URL, a name and a child's id".into());
        };
        let member = Supervisor::builder("test")
            .backend(url)
            .name(name)
            .exclusivity(Exclusivity::Strict)
            .kind_fn("blocker", |(): (), cx: ChildContext| async move { block(&cx) })
            .start()
            .await?;
        member.ready().await?;
        let spec = ChildSpec::of_kind(
            ChildId::new(child.as_str())?,
            Kind::new("blocker")?,
            Args::new(&())?,
        );
        member.start_child(spec).await?;
        signal(SignalKind::terminate())?.recv().await;
        member.shutdown().await;
        println!("is shut down");
        std::future::pending().await
    }

    fn block(cx: &ChildContext) -> ! {
        cx.ready();
        println!("runs with token {}", cx.token().map_or(0, FencingToken::get));
        loop {
            let now = clock_gettime(ClockId::Monotonic);
            println!("acts at {}", now.tv_sec * 1_000_000_000 + now.tv_nsec);
            thread::park_timeout(PAUSE);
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
