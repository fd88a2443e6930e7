//! Measures a job that is busy with sockets, with its own runtime and with `Builder::share_runtime`.
//!
//! Each worker opens a connection to an echo server on loopback, and waits for the response to each small message.

#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::{
    future::pending,
    io,
    net::{SocketAddr, TcpListener},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::Duration,
};

use pogo::{ChildContext, Exit, Shutdown, Supervisor};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::Barrier,
    time::timeout,
};

const WORKERS: [usize; 3] = [1, 8, 64];
const TRIALS: usize = 9;
const TRIAL: Duration = Duration::from_secs(1);

type Outcome<T> = Result<T, pogo::ChildError>;

#[tokio::main]
async fn main() -> Exit {
    let server = start_echo_server()?;
    for workers in WORKERS {
        // The trials alternate, so that a change of the machine's load affects both.
        let mut own = Vec::new();
        let mut shared = Vec::new();
        for _ in 0..TRIALS {
            own.push(round_trips(server, workers, false).await?);
            shared.push(round_trips(server, workers, true).await?);
        }

        let [own, shared] = [own, shared].map(median);
        println!(
            "{workers} workers: {own} round trips per second, {shared} with `share_runtime`, ratio {:.2}",
            f64::from(own) / f64::from(shared)
        );
    }
    Ok(())
}

fn median(mut counts: Vec<u32>) -> u32 {
    counts.sort_unstable();
    counts.get(counts.len() / 2).copied().unwrap_or(0)
}

fn start_echo_server() -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || io::copy(&mut &stream, &mut &stream));
        }
    });
    Ok(address)
}

/// Returns the number of round trips in one trial.
async fn round_trips(server: SocketAddr, workers: usize, shares_runtime: bool) -> Outcome<u32> {
    let count = Arc::new(AtomicU32::new(0));
    let started = Arc::new(Barrier::new(workers + 1));
    let shared = (Arc::clone(&count), Arc::clone(&started));
    let work = move |_: usize, _: ChildContext| {
        let (count, started) = shared.clone();
        echo(server, count, started)
    };

    let builder = Supervisor::builder("bench")
        .backend("gossip://127.0.0.1:0?name=auto&quorum=1&accept_loss=yes")
        .tasks("echo", 0..workers, work)
        .configure("echo", |spec| spec.shutdown(Shutdown::Immediate));
    let builder = if shares_runtime { builder.share_runtime("echo") } else { builder };
    let member = builder.start().await?;

    started.wait().await;
    drop(timeout(TRIAL, pending::<()>()).await);
    let round_trips = count.load(Ordering::Relaxed);

    member.shutdown().await;
    Ok(round_trips)
}

async fn echo(server: SocketAddr, count: Arc<AtomicU32>, started: Arc<Barrier>) -> Exit {
    let mut stream = TcpStream::connect(server).await?;
    stream.set_nodelay(true)?;
    started.wait().await;

    let mut message = [0; 64];
    loop {
        stream.write_all(&message).await?;
        stream.read_exact(&mut message).await?;
        count.fetch_add(1, Ordering::Relaxed);
    }
}
