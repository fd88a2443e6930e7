//! Taking connections in, whoever makes them.

use std::{collections::BTreeMap, time::Duration};

use tokio::{
    net::{TcpListener, TcpStream},
    task::{AbortHandle, JoinSet},
    time::sleep,
};

/// How many connections may be in their handshake; above that the oldest makes way, for one of a
/// peer lasts milliseconds.
pub const MAX_STRANGERS: usize = 64;

/// Pause where the system gives no connection, as without free file descriptors.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// Gives each connection its handshake, for as long as it is polled. Where there are too many, one ends and
/// `crowded_out` hears of it; `failed` hears why the system gives none.
///
/// # Cancel safety
/// Dropping the future ends the handshakes that are under way.
pub async fn accept_all<H>(
    tcp: &TcpListener,
    handshake: impl Fn(TcpStream) -> H,
    crowded_out: impl Fn(),
    failed: impl Fn(std::io::Error),
) where
    H: Future<Output = ()> + Send + 'static,
{
    let mut handshakes = JoinSet::new();
    let mut strangers: BTreeMap<u64, AbortHandle> = BTreeMap::new();
    for number in 0.. {
        let tcp = tokio::select! {
            biased;
            Some(ended) = handshakes.join_next() => {
                if let Ok(number) = ended {
                    strangers.remove(&number);
                }
                continue;
            }
            accepted = tcp.accept() => match accepted {
                Ok((tcp, _)) => tcp,
                Err(error) => {
                    failed(error);
                    sleep(ACCEPT_AGAIN).await;
                    continue;
                }
            },
        };
        if strangers.len() >= MAX_STRANGERS
            && let Some((_, oldest)) = strangers.pop_first()
        {
            oldest.abort();
            crowded_out();
        }
        let handshake = handshake(tcp);
        let handle = handshakes.spawn(async move {
            handshake.await;
            number
        });
        strangers.insert(number, handle);
    }
}
