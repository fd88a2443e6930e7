use std::{assert_matches, net::Ipv4Addr};

use pogo_core::{codec::Refusal, id::ClusterName};
use tokio::net::{TcpListener, TcpSocket};

use super::*;
use crate::{
    stream::{Failed, SecurityContexts, accept_handshake, dial_handshake},
    wire::{Reject, SecurityContext},
};

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

fn own_user() -> UserCheck {
    UserCheck::admitting(LOCALHOST, |user| user).unwrap()
}

fn other_user() -> UserCheck {
    UserCheck::refusing_own_user(LOCALHOST)
}

/// Returns the IP addresses to listen on and to dial, for each combination of families that this machine supports.
fn routes() -> Vec<(IpAddr, IpAddr)> {
    let mut routes = vec![("127.0.0.1", "127.0.0.1"), ("127.0.0.2", "127.0.0.2")];
    if UdpSocket::bind("[::1]:0").is_ok() {
        let mapped = "::ffff:127.0.0.1";
        routes.extend([("::1", "::1"), (mapped, "127.0.0.1"), ("127.0.0.1", mapped)]);
    }
    routes
        .into_iter()
        .map(|(listen, dial)| (listen.parse().unwrap(), dial.parse().unwrap()))
        .collect()
}

async fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    let dialled = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (dialled, listener.accept().await.unwrap().0)
}

#[track_caller]
fn assert_admits_only_own_user(check: impl Fn(&UserCheck) -> Result<(), NotAdmitted>) {
    check(&own_user()).unwrap();
    let refusal = check(&other_user());
    assert_matches!(refusal, Err(NotAdmitted::OtherUser));
}

#[tokio::test]
async fn both_ends_of_a_connection_are_identified_in_every_address_family() {
    for (listen, dial) in routes() {
        let listener = TcpListener::bind((listen, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let dialled = TcpStream::connect((dial, port)).await.unwrap();
        // The connection is still in the listener's queue.
        assert_admits_only_own_user(|check| check.check_tcp(&dialled));

        let (accepted, _) = listener.accept().await.unwrap();
        drop(listener);
        assert_admits_only_own_user(|check| check.check_tcp(&dialled));
        assert_admits_only_own_user(|check| check.check_tcp(&accepted));
    }
}

#[tokio::test]
async fn peer_that_is_bound_to_the_loopback_device_is_identified() {
    let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind_device(Some(b"lo")).unwrap();
    let _dialled = socket.connect(listener.local_addr().unwrap()).await.unwrap();

    let (accepted, _) = listener.accept().await.unwrap();
    assert_admits_only_own_user(|check| check.check_tcp(&accepted));
}

#[test]
fn sender_of_a_datagram_is_identified_in_every_address_family() {
    for (listen, dial) in routes() {
        let receiver = UdpSocket::bind((listen, 0)).unwrap();
        let local = receiver.local_addr().unwrap();
        let sender = UdpSocket::bind((dial, 0)).unwrap();
        sender.send_to(b"ping", (dial, local.port())).unwrap();

        let (_, from) = receiver.recv_from(&mut [0; 4]).unwrap();
        assert_admits_only_own_user(|check| check.check_udp(local, from));
        sender.connect((dial, local.port())).unwrap();
        assert_admits_only_own_user(|check| check.check_udp(local, from));
    }
}

/// The kernel can report root as the owner of a closed socket.
#[tokio::test]
async fn closed_socket_is_neither_admitted_nor_taken_for_another_user() {
    let (dialled, accepted) = connection().await;
    let sender = UdpSocket::bind("127.0.0.3:0").unwrap();
    let from = sender.local_addr().unwrap();
    drop((dialled, sender));

    for check in [own_user(), other_user()] {
        let local = accepted.local_addr().unwrap();
        for result in [check.check_tcp(&accepted), check.check_udp(local, from)] {
            assert_matches!(result, Err(NotAdmitted::Unknown(_)));
        }
    }
}

#[test]
fn only_a_member_on_loopback_checks_users() {
    assert!(UserCheck::without_key(Ipv4Addr::UNSPECIFIED.into()).unwrap().0.is_none());
    let on_loopback = UserCheck::without_key(LOCALHOST).unwrap();
    assert_eq!(on_loopback.0.is_none(), Waiver::LocalClients.is_given());
}

#[test]
fn only_a_system_without_lookups_turns_the_check_off() {
    let trial = |errno| if_supported::<()>("test", Err(io::Error::from_raw_os_error(errno)));

    for errno in [libc::EADDRINUSE, libc::EMFILE, libc::ENFILE, libc::ENOBUFS, libc::ENOMEM] {
        assert_matches!(trial(errno), Err(_), "{errno}");
    }
    // Sandboxes and kernels without `sock_diag` fail in these ways.
    for errno in [libc::EPERM, libc::EAFNOSUPPORT, libc::EPROTONOSUPPORT, libc::ENOENT] {
        assert_matches!(trial(errno), Ok(None), "{errno}");
    }
}

#[tokio::test]
async fn handshake_fails_if_either_side_refuses_the_user() {
    let plaintext = SecurityContext::new(&ClusterName::new("pogo").unwrap(), None);
    let context = |check| plaintext.clone().checking_users(check).for_calls();

    for (dialler_refuses, acceptor_refuses) in [(false, false), (true, false), (false, true)] {
        let [dialler, acceptor] = [dialler_refuses, acceptor_refuses]
            .map(|refuses| context(if refuses { other_user() } else { own_user() }));
        let contexts = SecurityContexts { links: None, calls: &acceptor };
        let (here, there) = connection().await;
        let (outgoing, incoming) =
            tokio::join!(dial_handshake(here, &dialler), accept_handshake(there, contexts));

        let is_refused = dialler_refuses || acceptor_refuses;
        assert_eq!(matches!(outgoing, Err(Failed::Rejected(Reject::OtherUser))), is_refused);
        assert_eq!(incoming.is_err(), is_refused);
        assert_eq!(matches!(incoming, Err(Some(Refusal::Key))), acceptor_refuses);
    }
}

#[test]
fn refusal_names_both_remedies() {
    let text = Reject::OtherUser.to_string();
    assert!(text.contains("`psk`") && text.contains(Waiver::LocalClients.variable()), "{text}");
}
