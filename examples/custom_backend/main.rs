//! A custom backend on a database file, with claims, calls, exact snapshots and its own URL scheme.
//!
//! `store.rs` defines four requests, and `sqlite.rs` implements them. The rest works on any database that has them. Members
//! can be in one process, as here, or in several processes on one machine.
//!
//! The backend reads snapshots in one piece, and does not detect data loss. If the file is deleted or restored, fencing tokens
//! repeat. `pogo-conformance/README.md` describes how to prevent that.
//!
//! ```console
//! $ cargo run -p pogo-examples --features sqlite --example custom_backend
//! ```

#![expect(clippy::print_stdout, reason = "an example shows what happens")]

mod feed;
mod lease;
mod membership;
mod requests;
mod sqlite;
mod store;
mod table;
mod url;

use std::{error::Error, path::Path, time::Duration};

use pogo::{backend::SupervisorOver, prelude::*};

use self::url::WithSqlite;

type Member = SupervisorOver<WithSqlite>;

const TIMEOUT: Duration = Duration::from_secs(30);

struct Counter;

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = ();
    type State = u64;

    async fn run(&self, (): (), cx: ChildContext<u64>) -> Exit {
        let token = cx.token().ok_or("the strict child has no fencing token")?;
        let mut count = cx.inherited()?.unwrap_or(0);
        println!("  {} has token {token}, and runs on {}", cx.id(), cx.member());
        cx.ready();

        while let Some((add, reply)) = cx.next_request::<Self>().await {
            count += add;
            cx.checkpoint(&count).await?;
            reply.send(count);
        }
        Ok(())
    }
}

impl Callable for Counter {
    type Request = u64;
    type Reply = u64;
}

async fn member(name: &str, file: &Path) -> Result<Member, Box<dyn Error>> {
    let url = format!("sqlite://?file={}&name={name}&calls=127.0.0.1:0", file.display());
    let builder = Member::builder("example").backend(url).exclusivity(Exclusivity::Strict);

    let member = builder.kind(Counter).start().await?;
    member.ready().await?;
    Ok(member)
}

async fn increment_all(caller: &Member, ids: &[ChildId]) -> Result<Vec<u64>, Box<dyn Error>> {
    let mut counts = Vec::new();
    for id in ids {
        caller.wait_running(id, TIMEOUT).await?;
        counts.push(caller.child_ref::<Counter>(id.clone()).call(&1).await?);
    }
    Ok(counts)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("pogo.db");
    let left = member("left", &file).await?;
    let right = member("right", &file).await?;

    println!("two members share {}", file.display());
    let mut ids = Vec::new();
    for number in 1..=6 {
        let spec = ChildSpec::new::<Counter>(&number.to_string(), &())?;
        ids.push(spec.id.clone());
        left.start_child(spec).await?;
    }

    println!("left calls every counter: {:?}", increment_all(&left, &ids).await?);
    println!("right calls every counter: {:?}", increment_all(&right, &ids).await?);

    println!("one member leaves, and the other takes over its children");
    left.leave().await;
    println!("right calls every counter: {:?}", increment_all(&right, &ids).await?);

    right.shutdown().await;
    Ok(())
}
