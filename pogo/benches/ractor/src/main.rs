//! Measures ractor's local and remote calls for comparison with Pogo's.
//!
//! ```text
//! cd pogo/benches/ractor && cargo run --release
//! ```

use std::{
    net::TcpListener,
    process::{Child, Command},
    time::{Duration, Instant},
};

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, call, pg};
use ractor_cluster::{NodeServer, RactorClusterMessage, client_connect};
use tokio::{task::JoinSet, time::interval};

/// Number of calls per latency measurement.
const CALLS: u32 = 100_000;
/// Number of concurrent callers in the throughput measurement.
const CALLERS: u32 = 64;
/// Process group through which the remote actor is discovered.
const GROUP: &str = "echo";

#[derive(RactorClusterMessage)]
enum Request {
    #[rpc]
    Say(u64, RpcReplyPort<u64>),
}

/// An actor that replies with the request it received.
struct Echo;

impl Actor for Echo {
    type Msg = Request;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _me: ActorRef<Request>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        _me: ActorRef<Request>,
        request: Request,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        let Request::Say(said, reply) = request;
        Ok(reply.send(said)?)
    }
}

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The remote node's process, which is killed on drop.
struct Other(Child);

impl Drop for Other {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

async fn node(port: u16, name: &str) -> Outcome<ActorRef<ractor_cluster::NodeServerMessage>> {
    let server = NodeServer::new(
        port,
        "calls".to_owned(),
        name.to_owned(),
        "localhost".to_owned(),
        None,
        None,
    );
    Ok(Actor::spawn(None, server, ()).await?.0)
}

#[tokio::main]
async fn main() -> Outcome {
    let mut args = std::env::args().skip(1);
    if let Some(port) = args.next() {
        let _node = node(port.parse()?, "other").await?;
        let (echo, ended) = Actor::spawn(None, Echo, ()).await?;
        pg::join(GROUP.to_owned(), vec![echo.get_cell()]);
        return Ok(ended.await?);
    }
    let (here, _ended) = Actor::spawn(None, Echo, ()).await?;
    report("within a process", &here).await?;

    let [ours, theirs] = [free_port()?, free_port()?];
    let _other = Other(Command::new(std::env::current_exe()?).arg(theirs.to_string()).spawn()?);
    let node = node(ours, "one").await?;
    let mut look = interval(Duration::from_millis(50));
    while client_connect(&node, ("127.0.0.1", theirs)).await.is_err() {
        look.tick().await;
    }
    let there = loop {
        if let Some(found) = pg::get_members(&GROUP.to_owned()).into_iter().next() {
            break ActorRef::<Request>::from(found);
        }
        look.tick().await;
    };
    report("to another process, in plain text", &there).await
}

fn free_port() -> Outcome<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

async fn report(what: &str, echo: &ActorRef<Request>) -> Outcome {
    let mut took = Vec::new();
    let one = echo.clone();
    let one = tokio::spawn(async move {
        for number in 0..u64::from(CALLS) {
            let began = Instant::now();
            let said = call!(one, Request::Say, number)?;
            took.push(began.elapsed());
            assert_eq!(said, number);
        }
        Outcome::Ok(took)
    });
    let mut took = one.await??;
    took.sort_unstable();
    let share = |part: usize| took.get(took.len() * part / 1000).copied().unwrap_or_default();

    let began = Instant::now();
    let mut callers = JoinSet::new();
    for _ in 0..CALLERS {
        let echo = echo.clone();
        callers.spawn(async move {
            for number in 0..u64::from(CALLS / CALLERS * 4) {
                call!(echo, Request::Say, number)?;
            }
            Outcome::Ok(())
        });
    }
    while let Some(ended) = callers.join_next().await {
        ended??;
    }
    let a_second = f64::from(CALLS / CALLERS * 4 * CALLERS) / began.elapsed().as_secs_f64();
    println!(
        "{what}: median {:?}, p99 {:?}; {CALLERS} callers {a_second:.0} a second",
        share(500),
        share(990)
    );
    Ok(())
}
