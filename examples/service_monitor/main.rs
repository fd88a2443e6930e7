//! Every member requests the same service monitors, and each monitor runs exactly once.
//!
//! Three supervisors in this process represent three hosts and communicate only through the backend.
//! Pass one backend URL for all of them, or one each:
//!
//! ```console
//! $ cargo run -p pogo-examples --example service_monitor -- memory://example
//! $ cargo run -p pogo-examples --features etcd --example service_monitor -- etcd://127.0.0.1:2379/example
//! $ cargo run -p pogo-examples --example service_monitor -- 'gossip://127.0.0.1:7001?seeds=127.0.0.1:7001&accept_loss=yes' \
//!       'gossip://127.0.0.1:7002?seeds=127.0.0.1:7001&accept_loss=yes' 'gossip://127.0.0.1:7003?seeds=127.0.0.1:7001&accept_loss=yes'
//! ```

#![expect(clippy::print_stdout, reason = "an example shows what happens")]

mod monitor;

use std::{
    error::Error,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures_util::future::{join_all, try_join_all};
use pogo::prelude::*;
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};

use self::monitor::ServiceMonitor;

const TIMEOUT: Duration = Duration::from_secs(10);
const MEMBERS: [&str; 3] = ["ash", "birch", "cedar"];
const SERVICES: [&str; 6] =
    ["127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4", "127.0.0.5", "127.0.0.6"];

/// Returns whether a TCP connection succeeds within a second.
async fn is_up(ip: IpAddr, port: u16) -> bool {
    let connect = TcpStream::connect(SocketAddr::new(ip, port));
    matches!(timeout(Duration::from_secs(1), connect).await, Ok(Ok(_)))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let service = TcpListener::bind("127.0.0.1:0").await?;
    let port = service.local_addr()?.port();

    let urls: Vec<String> = std::env::args().skip(1).collect();
    if urls.is_empty() {
        return Err("give a backend URL, such as memory://example".into());
    }

    let mut members = Vec::new();
    for (name, url) in MEMBERS.iter().zip(urls.iter().cycle()) {
        pogo::prepare(url).await?;
        let member = Supervisor::builder("monitors")
            .backend(url)
            .name(*name)
            .kind(ServiceMonitor { probe: Box::new(move |ip| Box::pin(is_up(ip, port))) })
            .start()
            .await?;
        members.push(member);
    }

    for member in &members {
        member.ready().await?;
    }

    let ids = start_on_all_members(&members).await?;
    list(&members, &ids).await?;
    terminate_from_elsewhere(&members, &ids).await?;

    join_all(members.iter().map(Supervisor::shutdown)).await;
    Ok(())
}

/// Requests each monitor on all members concurrently, as the hosts of a deployment would.
async fn start_on_all_members(members: &[Supervisor]) -> Result<Vec<ChildId>, Box<dyn Error>> {
    println!("every member requests every monitor:");
    let mut ids = Vec::new();
    for ip in SERVICES {
        let spec = ChildSpec::new::<ServiceMonitor>(ip, &ip.parse()?)?;
        // Starting is idempotent, so concurrent requests create only one instance.
        try_join_all(members.iter().map(|member| member.start_child(spec.clone()))).await?;
        ids.push(spec.id);
    }

    for member in members {
        for id in &ids {
            member.wait_running(id, TIMEOUT).await?;
        }
    }
    Ok(ids)
}

async fn list(members: &[Supervisor], ids: &[ChildId]) -> Result<(), Box<dyn Error>> {
    println!("listed on every member:");
    let mut local = 0;
    for (name, member) in MEMBERS.iter().zip(members) {
        let here = member.which_children(Listing::Local).await?;
        let everywhere = member.which_children(Listing::Global).await?;
        println!("  {name} runs {} of {}", here.len(), everywhere.len());
        check(everywhere.len() == ids.len(), "a member does not list all of them")?;
        local += here.len();
    }

    check(local == ids.len(), "a monitor runs nowhere, or twice")?;
    Ok(())
}

async fn terminate_from_elsewhere(
    members: &[Supervisor],
    ids: &[ChildId],
) -> Result<(), Box<dyn Error>> {
    println!("terminated from a member that does not run it:");
    let [id, ..] = ids else { return Err("there are no monitors".into()) };

    for (name, member) in MEMBERS.iter().zip(members) {
        let child = member.lookup(id).await?.ok_or("the monitor is not listed")?;
        let holder = child.member.ok_or("the monitor is not running")?;
        if holder.as_str() != *name {
            println!("  {id} runs on {holder}; {name} terminates it");
            member.terminate_child(id).await?;
            break;
        }
    }

    for member in members {
        member.wait_gone(id, TIMEOUT).await?;
        check(member.count_children().await? == ids.len() - 1, "another monitor was removed too")?;
    }
    println!("  gone on all of them");
    Ok(())
}

fn check(holds: bool, otherwise: &str) -> Result<(), Box<dyn Error>> {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}
