//! Which ends of a real connection count as a proof.

use std::{net::Ipv4Addr, os::fd::AsRawFd};

use pogo_backend::key::Key as SharedKey;
use pogo_core::id::ClusterName;
use tokio::net::TcpListener;

use super::*;
use crate::{
    stream::{SecurityContexts, accept_handshake, dial_handshake},
    wire::SecurityContext,
};

const WITHIN: Duration = Duration::from_secs(30);
/// On loopback, a segment arrives long before this time.
const SILENCE: Duration = Duration::from_millis(300);

/// Returns listeners with the addresses at which to dial them: IPv4 and, if the machine has it, IPv6 and a mapped address.
async fn listeners() -> Vec<(TcpListener, SocketAddr)> {
    let mut listeners = vec![listener().await];

    for (bound, dialled) in [
        ("[::1]:0", "::1"),
        ("[::ffff:127.0.0.1]:0", "127.0.0.1"),
        ("127.0.0.1:0", "::ffff:127.0.0.1"),
    ] {
        if let (Ok(listener), Ok(_ipv6)) =
            (TcpListener::bind(bound).await, TcpListener::bind("[::1]:0").await)
        {
            let port = listener.local_addr().unwrap().port();
            listeners.push((listener, SocketAddr::new(dialled.parse().unwrap(), port)));
        }
    }
    listeners
}

async fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Returns the member's end of an authenticated stream, and the watcher's.
async fn streams((listener, address): (TcpListener, SocketAddr)) -> (SecureStream, SecureStream) {
    let key = SharedKey::from_bytes([7; SharedKey::BYTES]);
    let security = SecurityContext::new(&ClusterName::new("test").unwrap(), Some(&key)).for_calls();
    let contexts = SecurityContexts { links: None, calls: &security };

    let (dialled, accepted) = tokio::join!(
        async { dial_handshake(TcpStream::connect(address).await.unwrap(), &security).await },
        async { accept_handshake(listener.accept().await.unwrap().0, contexts).await },
    );
    (SecureStream::new(dialled.unwrap()), SecureStream::new(accepted.unwrap().0))
}

async fn establish(listener: (TcpListener, SocketAddr)) -> (Lifeline, Watcher) {
    let (member, watcher) = streams(listener).await;
    let (lifeline, watcher) = tokio::join!(Lifeline::offer(member), Watcher::accept(watcher, true));
    (lifeline.unwrap(), watcher.unwrap())
}

/// Closes the lifeline's descriptor, as a program does that closes all of them. Returns the far end of its replacement.
async fn replace_descriptor(lifeline: &mut Lifeline) -> TcpStream {
    let (listener, address) = listener().await;
    lifeline.socket = Arc::new(TcpStream::connect(address).await.unwrap());
    listener.accept().await.unwrap().0
}

/// Does what the kernel does when the process ends.
async fn end_process(mut lifeline: Lifeline) {
    replace_descriptor(&mut lifeline).await;
    lifeline.pin.release();
}

async fn verdict(watcher: &Watcher) -> bool {
    timeout(WITHIN, watcher.proves_death()).await.unwrap()
}

async fn assert_undecided(watcher: &Watcher) {
    assert_eq!(timeout(SILENCE, watcher.proves_death()).await.ok(), None);
}

fn is_mapped(inode_name: &str) -> bool {
    std::fs::read_to_string("/proc/self/maps").unwrap().contains(inode_name)
}

#[tokio::test]
async fn end_of_the_process_is_a_proof_in_each_address_family() {
    for listener in listeners().await {
        let address = listener.1;
        let (lifeline, watcher) = establish(listener).await;

        end_process(lifeline).await;
        assert!(verdict(&watcher).await, "{address}");
    }
}

#[tokio::test]
async fn unsigned_fin_is_no_proof_in_any_address_family() {
    for listener in listeners().await {
        let (lifeline, watcher) = establish(listener).await;

        // The socket now stands for a device on the path, which knows the sequence numbers but not the key.
        drop(sys::set_signing_key(&lifeline.socket, &[]));
        SockRef::from(&*lifeline.socket).shutdown(std::net::Shutdown::Write).unwrap();
        assert_undecided(&watcher).await;
    }
}

#[tokio::test]
async fn reset_is_no_proof_although_a_later_read_finds_the_end_of_the_stream() {
    let (lifeline, watcher) = establish(listener().await).await;

    sys::reset(&lifeline.socket).unwrap();
    assert!(!verdict(&watcher).await);
    assert!(!verdict(&watcher).await);
}

#[tokio::test]
async fn dropped_lifeline_is_no_proof_and_leaves_no_mapping() {
    let (lifeline, watcher) = establish(listener().await).await;
    let link = std::fs::read_link(format!("/proc/self/fd/{}", lifeline.socket.as_raw_fd()));
    let inode_name = link.unwrap().display().to_string();
    assert!(is_mapped(&inode_name));

    drop(lifeline);
    assert!(!verdict(&watcher).await);
    assert!(!is_mapped(&inode_name));
}

#[tokio::test]
async fn offer_that_is_cancelled_at_any_poll_is_no_proof() {
    for polls in 1.. {
        let (member, watcher) = streams(listener().await).await;
        let watching = tokio::spawn(async move {
            match Watcher::accept(watcher, true).await {
                Ok(watcher) => watcher.proves_death().await,
                Err(_) => false,
            }
        });

        let mut offer = Box::pin(Lifeline::offer(member));
        let mut remaining = polls;
        let is_complete = std::future::poll_fn(|context| {
            let is_complete = offer.as_mut().poll(context).is_ready();
            remaining -= 1;
            if is_complete || remaining == 0 {
                is_complete.into()
            } else {
                std::task::Poll::Pending
            }
        })
        .await;
        drop(offer);

        assert!(!watching.await.unwrap(), "cancelled after {polls} polls");
        if is_complete {
            break;
        }
    }
}

#[tokio::test]
async fn closed_descriptor_is_no_proof_until_the_process_ends() {
    let (mut lifeline, watcher) = establish(listener().await).await;

    replace_descriptor(&mut lifeline).await;
    assert_undecided(&watcher).await;

    end_process(lifeline).await;
    assert!(verdict(&watcher).await);
}

#[tokio::test]
async fn drop_after_a_reuse_of_the_descriptor_keeps_the_pin_and_spares_the_other_socket() {
    let (mut lifeline, watcher) = establish(listener().await).await;
    let other_socket = replace_descriptor(&mut lifeline).await;

    drop(lifeline);
    assert_undecided(&watcher).await;
    assert_eq!(sys::tcp_state(&other_socket), TcpState::Established);
}

#[tokio::test]
async fn member_notices_that_its_watcher_has_gone() {
    let (lifeline, watcher) = establish(listener().await).await;

    drop(watcher);
    timeout(WITHIN, lifeline.closed()).await.unwrap();
}

#[tokio::test]
async fn proxy_with_its_own_address_is_refused() {
    let (watcher_listener, watcher_address) = listener().await;
    let (proxy, proxy_address) = listener().await;
    tokio::spawn(async move {
        let (mut near, _) = proxy.accept().await.unwrap();
        let mut far = TcpStream::connect(watcher_address).await.unwrap();
        drop(tokio::io::copy_bidirectional(&mut near, &mut far).await);
    });

    let (member, watcher) = streams((watcher_listener, proxy_address)).await;
    let (lifeline, watcher) = tokio::join!(Lifeline::offer(member), Watcher::accept(watcher, true));
    assert_eq!(lifeline.unwrap_err(), Obstacle::Translated);
    watcher.unwrap_err();
}

/// To the watcher, a transparent proxy is a member with the right addresses whose kernel has no key.
#[tokio::test]
async fn transparent_proxy_that_dies_is_no_proof() {
    for dies_before_the_key in [true, false] {
        let (mut proxy, watcher) = streams(listener().await).await;
        let relay = async move {
            assert_eq!(send_offer(&mut proxy).await.unwrap().1, ACCEPTED);
            let socket = proxy.into_tcp();

            // Data that precedes the key must not pass for the echo.
            let early: &[u8] = if dies_before_the_key { &[0; 9] } else { &[0] };
            send(&socket, early).await.unwrap();
            if !dies_before_the_key && let Ok(nonce) = timeout(SILENCE, receive::<8>(&socket)).await
            {
                send(&socket, &nonce.unwrap()).await.unwrap();
            }
        };

        let ((), watcher) = tokio::join!(relay, Watcher::accept(watcher, true));
        assert_eq!(watcher.unwrap_err(), Obstacle::Unconfirmed);
    }
}

#[tokio::test]
async fn watcher_that_cannot_expel_refuses() {
    let (member, watcher) = streams(listener().await).await;

    let (lifeline, _) = tokio::join!(Lifeline::offer(member), Watcher::accept(watcher, false));
    assert_eq!(lifeline.unwrap_err(), Obstacle::PeerCannotExpel);
}
