//! A TCP accept loop that limits unauthenticated connections.

use std::{collections::BTreeMap, time::Duration};

use tokio::{
    net::{TcpListener, TcpStream},
    task::{AbortHandle, JoinSet},
    time::sleep,
};

/// Maximum number of concurrent handshakes. Beyond it the oldest is aborted, since a real peer
/// finishes within milliseconds.
pub const MAX_PENDING_HANDSHAKES: usize = 64;

/// Delay after an accept error, such as running out of file descriptors.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// Accepts connections forever and spawns `handshake` for each. Calls `crowded_out` when the limit
/// aborts a handshake, and `failed` on an accept error.
///
/// # Cancel safety
/// Dropping the future aborts all pending handshakes.
pub async fn accept_all<H>(
    tcp: &TcpListener,
    handshake: impl Fn(TcpStream) -> H,
    crowded_out: impl Fn(),
    failed: impl Fn(std::io::Error),
) where
    H: Future<Output = ()> + Send + 'static,
{
    let mut handshakes = JoinSet::new();
    let mut unauthenticated: BTreeMap<u64, AbortHandle> = BTreeMap::new();
    for number in 0.. {
        let tcp = tokio::select! {
            biased;
            Some(ended) = handshakes.join_next() => {
                if let Ok(number) = ended {
                    unauthenticated.remove(&number);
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
        if unauthenticated.len() >= MAX_PENDING_HANDSHAKES
            && let Some((_, oldest)) = unauthenticated.pop_first()
        {
            oldest.abort();
            crowded_out();
        }
        let handshake = handshake(tcp);
        let handle = handshakes.spawn(async move {
            handshake.await;
            number
        });
        unauthenticated.insert(number, handle);
    }
}
