//! A member process with ordinary async jobs, which must survive a freeze and an outage.
//!
//! Arguments: backend URL, member name, URL of the application's database. Prints `relay runs`, `lookup hangs`,
//! `query succeeded`, `query failed` and, for the first run of `relay`, `acts at NANOSECONDS` (monotonic clock).

#[cfg(unix)]
mod program {
    use std::{
        future::pending,
        sync::{
            Arc,
            atomic::{AtomicBool, Ordering},
        },
        thread,
        time::Duration,
    };

    use pogo::{ChildContext, Exit, Supervisor};
    use rustix::time::{ClockId, clock_gettime};
    use sqlx::{PgPool, postgres::PgPoolOptions, raw_sql};
    use tokio::{
        sync::SetOnce,
        task::{spawn_blocking, yield_now},
        time::{MissedTickBehavior, interval},
    };

    const STEP: Duration = Duration::from_millis(5);

    pub(super) async fn run() -> Exit {
        let arguments: Vec<String> = std::env::args().skip(1).collect();
        let [url, name, database] = arguments.as_slice() else {
            return Err("give a backend's URL, a name and a database's URL".into());
        };

        // The pool must not hide a broken connection.
        let options = PgPoolOptions::new().max_connections(1).test_before_acquire(false);
        let pool = options.acquire_timeout(Duration::from_secs(600)).connect_lazy(database)?;
        let is_connected = Arc::new(SetOnce::new());
        let shared = (pool.clone(), Arc::clone(&is_connected));
        let is_first = AtomicBool::new(true);

        let _member = Supervisor::builder("test")
            .backend(url)
            .name(name)
            .singleton("relay", move |_: ChildContext| {
                relay(is_first.swap(false, Ordering::SeqCst))
            })
            .singleton("lookup", |_: ChildContext| look_up())
            .singleton("report", move |_: ChildContext| {
                connect(shared.0.clone(), Arc::clone(&shared.1))
            })
            .start()
            .await?;

        is_connected.wait().await;
        let mut ticks = interval(STEP * 10);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            match raw_sql("SELECT 1").execute(&pool).await {
                Ok(_) => println!("query succeeded"),
                Err(error) => println!("query failed: {error}"),
            }
        }
    }

    /// Is almost always inside a short poll, so that a freeze interrupts one.
    async fn relay(is_first: bool) -> Exit {
        println!("relay runs");
        if is_first {
            tokio::spawn(act());
        }

        loop {
            thread::park_timeout(STEP);
            yield_now().await;
        }
    }

    async fn act() {
        let mut ticks = interval(STEP);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let now = clock_gettime(ClockId::Monotonic);
            println!("acts at {}", now.tv_sec * 1_000_000_000 + now.tv_nsec);
        }
    }

    /// Hangs as tokio's `lookup_host` does if no name server responds.
    async fn look_up() -> Exit {
        let lookup = spawn_blocking(|| {
            println!("lookup hangs");
            loop {
                thread::park();
            }
        });
        lookup.await?
    }

    /// Opens the only connection of the shared pool.
    async fn connect(pool: PgPool, is_connected: Arc<SetOnce<()>>) -> Exit {
        raw_sql("SELECT 1").execute(&pool).await?;
        let _repeated = is_connected.set(());
        pending().await
    }
}

#[cfg(unix)]
#[tokio::main(worker_threads = 2)]
async fn main() -> pogo::Exit {
    program::run().await
}

/// Does nothing: the tests that use this program require Unix.
#[cfg(not(unix))]
fn main() {}
