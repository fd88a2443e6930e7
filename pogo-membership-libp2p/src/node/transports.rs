//! The TCP and QUIC transports. Both check the peer's user before the swarm learns of a connection.

use std::{
    error::Error,
    future::ready,
    io, iter,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use libp2p::{
    PeerId, Transport,
    core::{ConnectedPoint, muxing::StreamMuxerBox, transport::Boxed, upgrade::Version},
    identity::Keypair,
    quic,
    swarm::DialError,
    tcp, yamux,
};
use pogo_net::local_user::{NotAdmitted, UserCheck};

use super::bulk_meter::MeteredNoise;
use crate::address::socket;

/// libp2p's wrappers hide the error that they contain, but pass on its source.
#[derive(Debug, thiserror::Error)]
#[error("the peer was not admitted")]
struct Refused(#[from] NotAdmitted);

pub(super) fn tcp_and_quic(
    key: &Keypair,
    noise: MeteredNoise,
    users: &UserCheck,
) -> Boxed<(PeerId, StreamMuxerBox)> {
    let tcp_users = users.clone();
    let tcp = tcp::tokio::Transport::new(tcp::Config::default())
        .and_then(move |stream: tcp::tokio::TcpStream, _| {
            ready(tcp_users.check_tcp(&stream.0).map(|()| stream).map_err(Refused))
        })
        .upgrade(Version::V1Lazy)
        .authenticate(noise)
        .multiplex(yamux::Config::default())
        .map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer)));

    let quic_users = users.clone();
    let quic = quic::tokio::Transport::new(quic::Config::new(key))
        .and_then(move |connection, endpoint| {
            ready(check_quic(&quic_users, &endpoint).map(|()| connection).map_err(Refused))
        })
        .map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer)));

    tcp.or_transport(quic).map(|either, _| either.into_inner()).boxed()
}

fn check_quic(users: &UserCheck, endpoint: &ConnectedPoint) -> Result<(), NotAdmitted> {
    let peer = socket(endpoint.get_remote_address());
    let peer = peer.ok_or_else(|| io::Error::from(io::ErrorKind::AddrNotAvailable))?;

    // libp2p does not reveal the local address of a dial. A QUIC socket is not connected, so any address finds it.
    let any: SocketAddr = if peer.is_ipv4() {
        (Ipv4Addr::UNSPECIFIED, 0).into()
    } else {
        (Ipv6Addr::UNSPECIFIED, 0).into()
    };
    let local = match endpoint {
        ConnectedPoint::Listener { local_addr, .. } => socket(local_addr),
        ConnectedPoint::Dialer { .. } => None,
    };
    users.check_udp(local.unwrap_or(any), peer)
}

/// Returns whether a dial has failed because the peer runs as another user.
pub(super) fn is_other_user(error: &DialError) -> bool {
    let DialError::Transport(tried) = error else { return false };

    let errors = tried.iter().map(|(_, error)| error as &(dyn Error + 'static));
    let mut causes =
        errors.flat_map(|error| iter::successors(Some(error), |&cause| cause.source()));
    causes.any(|cause| matches!(cause.downcast_ref(), Some(NotAdmitted::OtherUser)))
}
