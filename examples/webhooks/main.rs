//! Delivers three webhooks in order, although the first attempt fails.
//!
//! ```text
//! cargo run -p pogo-examples --example webhooks
//! ```

mod endpoint;

use std::{
    error::Error,
    io::{self, Write},
    sync::atomic::{AtomicBool, Ordering},
};

use pogo::{Supervisor, entity::EffectId};

use self::endpoint::Endpoint;

/// Prints the request instead of sending it. The first one fails.
fn post(url: &str, key: EffectId, body: &str) -> io::Result<()> {
    static IS_UP: AtomicBool = AtomicBool::new(false);
    let is_up = IS_UP.swap(true, Ordering::Relaxed);

    let status = if is_up { 200 } else { 503 };
    writeln!(io::stdout(), "POST {url}, Idempotency-Key: {key}: {body} {status}")?;
    if is_up { Ok(()) } else { Err(io::Error::other("service unavailable")) }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let builder = Supervisor::builder("hooks").backend("memory://hooks");
    let member = builder.kind(Endpoint::kind(post)).start().await?;

    let endpoint = Endpoint::named(&member, "https://example.com/hook")?;
    for event in ["ordered", "paid", "shipped"] {
        endpoint.publish(event.to_owned()).await?;
    }

    let mut outcomes = endpoint.last().watch();
    while let Some(last) = outcomes.next().await {
        if last?.is_some_and(|(event, _)| event == "shipped") {
            break;
        }
    }

    member.shutdown().await;
    Ok(())
}
