//! What a call costs: within a process, and to a child of another process on this machine.
//!
//! ```text
//! cargo bench -p pogo --bench calls
//! ```
//!
//! `benches/genserver.exs` measures the same of `GenServer.call`. What no call over TCP can be faster than is said
//! as well: as many bytes, sent to a task of the other process that sends them back.

#![expect(clippy::print_stdout, reason = "it says what it measured")]

use std::{
    io::{BufRead, BufReader},
    process::{Child as Process, Command, Stdio},
    time::{Duration, Instant},
};

use pogo::{Callable, Child, ChildContext, ChildId, ChildSpec, Exit, Supervisor, gossip::key::Key};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

/// Calls of each kind.
const CALLS: u32 = 100_000;
/// Who calls at once where that is measured.
const CALLERS: u32 = 64;
/// How long members may take to find each other and their children.
const SOON: Duration = Duration::from_secs(20);

/// What the frames of a question and its answer have together, halved.
const ECHOED: usize = 40;

/// Says what it was told.
struct Echo;

impl Child for Echo {
    const KIND: &'static str = "echo";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext) -> Exit {
        cx.ready();
        loop {
            tokio::select! {
                (said, reply) = cx.called::<Self>() => reply.send(said),
                _ = cx.stopping() => return Ok(()),
            }
        }
    }
}

impl Callable for Echo {
    type Request = u64;
    type Reply = u64;
}

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The other process; it ends with this one.
struct Other(Process);

impl Drop for Other {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn main() -> Outcome {
    let args: Vec<String> = std::env::args().collect();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    if let Some(at) = args.iter().position(|it| it == "--other") {
        let url = args.get(at + 1).ok_or("no URL")?;
        return runtime.block_on(serve(url));
    }
    for key in [None, Some(Key::generate()?)] {
        runtime.block_on(measure(key))?;
    }
    Ok(())
}

/// The member that is asked.
async fn serve(url: &str) -> Outcome {
    let member = Supervisor::builder("calls").backend(url).name("other").kind(Echo).start().await?;
    println!("{}", member.me().await?.address.ok_or("no address")?);
    let bare = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", bare.local_addr()?);
    loop {
        let (mut tcp, _) = bare.accept().await?;
        tcp.set_nodelay(true)?;
        let mut said = [0; ECHOED];
        // Until the one who measures has what they want.
        while tcp.read_exact(&mut said).await.is_ok() {
            tcp.write_all(&said).await?;
        }
    }
}

/// What a round trip over TCP takes at least.
async fn bare(address: String) -> Outcome {
    let took = tokio::spawn(async move {
        let mut tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;
        let (mut said, mut took) = ([0; ECHOED], Vec::new());
        for _ in 0..CALLS {
            let began = Instant::now();
            tcp.write_all(&said).await?;
            tcp.read_exact(&mut said).await?;
            took.push(began.elapsed());
        }
        Outcome::Ok(took)
    });
    let [median, mean, p99] = summary(took.await??);
    println!(
        "bare bytes to another process and back: median {median:?}, mean {mean:?}, p99 {p99:?}"
    );
    Ok(())
}

/// Median, mean and 99th percentile.
fn summary(mut took: Vec<Duration>) -> [Duration; 3] {
    took.sort_unstable();
    let share = |part: usize| took.get(took.len() * part / 1000).copied().unwrap_or_default();
    [share(500), took.iter().sum::<Duration>() / CALLS, share(990)]
}

async fn measure(key: Option<Key>) -> Outcome {
    let folder = std::env::temp_dir().join(format!("pogo-calls-{}", std::process::id()));
    let secret = key.as_ref().map(|key| std::fs::write(&folder, key.to_text()));
    secret.transpose()?;
    let settings = match &key {
        Some(_) => format!("preset=local&key={}", folder.display()),
        None => "preset=local".to_owned(),
    };
    let mut other = Command::new(std::env::current_exe()?);
    other.args(["--other", &format!("gossip://127.0.0.1:0?{settings}")]).stdout(Stdio::piped());
    let mut other = Other(other.spawn()?);
    let mut seed = String::new();
    let mut said = BufReader::new(other.0.stdout.take().ok_or("no output")?);
    said.read_line(&mut seed)?;
    let mut echo = String::new();
    said.read_line(&mut echo)?;

    let url = format!("gossip://127.0.0.1:0?{settings}&seeds={}", seed.trim());
    let member = Supervisor::builder("calls").backend(url).name("one").kind(Echo).start().await?;
    member.ready().await?;
    let (mut here, mut there) = (None, None);
    for n in 0..64 {
        let spec = ChildSpec::new::<Echo>(n, &())?;
        let id = spec.id.clone();
        member.start_child(spec).await?;
        let on = member.wait_running(&id, SOON).await?.member.ok_or("nowhere")?;
        *(if on.as_str() == "one" { &mut here } else { &mut there }) = Some(id);
    }
    let (here, there) = (here.ok_or("none here")?, there.ok_or("none there")?);
    let how = if key.is_some() { "encrypted" } else { "in plain text" };
    if key.is_none() {
        bare(echo.trim().to_owned()).await?;
        report("within a process", &member, &here).await?;
    }
    report(&format!("to another process, {how}"), &member, &there).await?;
    drop(std::fs::remove_file(&folder));
    member.shutdown().await;
    Ok(())
}

async fn report(what: &str, member: &Supervisor, id: &ChildId) -> Outcome {
    let mut took = Vec::new();
    let one = {
        let (member, id) = (member.clone(), id.clone());
        tokio::spawn(async move {
            for number in 0..u64::from(CALLS) {
                let began = Instant::now();
                let said = member.call::<Echo>(&id, &number).await?;
                took.push(began.elapsed());
                assert_eq!(said, number);
            }
            Outcome::Ok(took)
        })
    };
    let [median, mean, p99] = summary(one.await??);

    let began = Instant::now();
    let mut callers = JoinSet::new();
    for _ in 0..CALLERS {
        let (member, id) = (member.clone(), id.clone());
        callers.spawn(async move {
            for number in 0..u64::from(CALLS / CALLERS * 4) {
                member.call::<Echo>(&id, &number).await?;
            }
            Outcome::Ok(())
        });
    }
    while let Some(ended) = callers.join_next().await {
        ended??;
    }
    let a_second = f64::from(CALLS / CALLERS * 4 * CALLERS) / began.elapsed().as_secs_f64();
    println!(
        "{what}: median {median:?}, mean {mean:?}, p99 {p99:?}; {CALLERS} callers {a_second:.0} a second"
    );
    Ok(())
}
