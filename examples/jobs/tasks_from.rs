//! One worker for each line of the file `feeds.txt`. Its argument is the backend URL.
#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use pogo::prelude::*;

async fn load_feeds() -> std::io::Result<Vec<String>> {
    let rows = tokio::fs::read_to_string("feeds.txt").await?; // or a database query
    Ok(rows.lines().map(String::from).collect())
}

async fn consume(feed: String, cx: ChildContext) {
    println!("consuming {feed}");
    cx.stopping().await;
    println!("released {feed}");
}

#[tokio::main]
async fn main() -> Exit {
    tracing_subscriber::fmt().init();
    let url = std::env::args().nth(1).ok_or("give a backend URL, such as memory://shop")?;
    pogo::prepare(&url).await?;
    let every = std::time::Duration::from_secs(2);
    let builder = Supervisor::builder("shop").tasks_from("feed", every, load_feeds, consume);
    builder.backend(url).start().await?.run_until_shutdown().await?;
    Ok(())
}
