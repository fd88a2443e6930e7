//! A strict child whose database uses fencing tokens to enforce a single writer.
//!
//! Strict mode needs a backend with claims: etcd, or `memory://` for a trial. Without arguments, two
//! members share this process, and the writer moves from one to the other:
//!
//! ```console
//! $ cargo run -p pogo-examples --features sqlite --example strict_singleton
//! ```
//!
//! With arguments, each process runs one member. Pause the writer's process (`kill -STOP`) for
//! longer than its lease, then resume it. The database rejects its next write.
//!
//! ```console
//! $ cargo run -p pogo-examples --features sqlite,etcd --example strict_singleton -- 'etcd://127.0.0.1:2379/example?new=yes' ash ledger.db
//! ```

#![expect(clippy::print_stdout, reason = "an example shows what happens")]

mod ledger;

use std::{
    error::Error,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use pogo::prelude::*;
use tokio::{
    task::spawn_blocking,
    time::{interval, timeout},
};

use self::ledger::{Ledger, Written};

const TIMEOUT: Duration = Duration::from_secs(10);
/// After a power failure, the store may need much longer to start than its members.
const JOIN_TIMEOUT: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_millis(20);

/// Writes an entry every 20 ms.
struct Writer {
    database: PathBuf,
}

impl Child for Writer {
    const KIND: &'static str = "writer";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext<()>) -> Exit {
        let token = cx.token().ok_or("the strict child has no fencing token")?;

        // Pogo cannot abort a separate thread at the lease deadline, so only the token protects the
        // database from its writes.
        let thread = Thread::spawn(self.database.clone(), cx.member().to_string(), token);
        cx.ready();

        let mut tick = interval(PAUSE);
        loop {
            tokio::select! {
                _ = tick.tick() => {
                    let valid = cx.valid_for().unwrap_or_default().as_millis();
                    println!("{} polled with token {token}, valid for {valid} ms", cx.member());
                }
                why = cx.stopping() => {
                    println!("{} stops with token {token}: {why:?}", cx.member());
                    return thread.stop().await;
                }
            }
        }
    }
}

/// A thread that writes until it is stopped or its token is rejected.
struct Thread {
    should_stop: Arc<AtomicBool>,
    handle: JoinHandle<()>,
}

impl Thread {
    fn spawn(database: PathBuf, member: String, token: FencingToken) -> Self {
        let should_stop = Arc::<AtomicBool>::default();
        let stop = Arc::clone(&should_stop);
        let handle = thread::spawn(move || {
            if let Err(error) = write_until(&database, &member, token, &stop) {
                println!("{member} cannot write: {error}");
            }
        });
        Self { should_stop, handle }
    }

    /// Stops the thread and waits for its last write, so that a successor can start safely.
    async fn stop(self) -> Exit {
        self.should_stop.store(true, Ordering::SeqCst);
        let ended = spawn_blocking(|| self.handle.join()).await?;
        ended.map_err(|_panic| "the thread that writes panicked".into())
    }
}

/// Writes entries until `should_stop` is set or the token is rejected.
fn write_until(
    database: &Path,
    member: &str,
    token: FencingToken,
    should_stop: &AtomicBool,
) -> rusqlite::Result<()> {
    let mut ledger = Ledger::open(database)?;
    while !should_stop.load(Ordering::SeqCst) {
        match ledger.write(token, member)? {
            Written::Entry(number) => println!("{member} wrote entry {number} with token {token}"),
            Written::Stale => {
                println!("{member} was refused with token {token}");
                return Ok(());
            }
        }
        thread::sleep(PAUSE);
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.as_slice() {
        [] => both_in_one_process().await,
        [url, name, database] => one_member(url, name, Path::new(database)).await,
        _ => Err("usage: strict_singleton [BACKEND_URL MEMBER_NAME DATABASE_FILE]".into()),
    }
}

fn builder(url: &str, name: &str, database: &Path) -> pogo::Builder {
    Supervisor::builder("singleton")
        .backend(url)
        .name(name)
        .join_timeout(JOIN_TIMEOUT)
        .exclusivity(Exclusivity::Strict)
        .kind(Writer { database: database.to_owned() })
}

async fn start(builder: pogo::Builder) -> Result<Supervisor, Box<dyn Error>> {
    let member = builder.start().await?;
    member.ready().await?;
    Ok(member)
}

/// Runs one member until it is asked to stop.
async fn one_member(url: &str, name: &str, database: &Path) -> Result<(), Box<dyn Error>> {
    // Unlike `start_child`, `children` retries while the store is slow or unavailable.
    let writer = ChildSpec::new::<Writer>("one", &())?;
    let member = start(builder(url, name, database).children([writer])).await?;
    println!("{name} takes part");

    member.run_until_shutdown().await?;
    Ok(())
}

/// Waits until the ledger has an entry written with `token`.
async fn wait_for_entry(database: &Path, token: FencingToken) -> Result<(), Box<dyn Error>> {
    let ledger = Ledger::open(database)?;
    let mut tick = interval(PAUSE);

    let polling = async {
        while !ledger.has_entry_of(token)? {
            tick.tick().await;
        }
        Ok(())
    };
    timeout(TIMEOUT, polling).await?
}

async fn both_in_one_process() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let database = directory.path().join("ledger.db");
    let ash = start(builder("memory://singleton", "ash", &database)).await?;
    let birch = start(builder("memory://singleton", "birch", &database)).await?;

    ash.start_child(ChildSpec::new::<Writer>("one", &())?).await?;
    let id = ChildId::new("writer/one")?;

    let first = birch.wait_running(&id, TIMEOUT).await?;
    let token = first.token.ok_or("the strict child has no fencing token")?;
    let holder = first.member.ok_or("the writer is not running")?;
    wait_for_entry(&database, token).await?;

    println!("{holder} holds token {token}, and leaves");
    let (leaver, stayer) = if holder.as_str() == "ash" { (&ash, &birch) } else { (&birch, &ash) };
    leaver.shutdown().await;

    let second = stayer.wait_running(&id, TIMEOUT).await?;
    let next = second.token.ok_or("the strict child has no fencing token")?;
    println!("{} holds token {next}", second.member.ok_or("the writer is not running")?);
    if next <= token {
        return Err("the fencing token did not increase".into());
    }

    let mut ledger = Ledger::open(&database)?;
    wait_for_entry(&database, next).await?;
    if ledger.write(token, "a ghost")? != Written::Stale {
        return Err("the ledger accepted a stale token".into());
    }
    println!("a write with the old token is refused");

    stayer.shutdown().await;
    if !ledger.is_in_order()? {
        return Err("an entry with an older token follows one with a newer token".into());
    }
    Ok(())
}
