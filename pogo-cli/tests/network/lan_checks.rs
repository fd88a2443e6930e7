//! Verifies that injected network faults take effect. Otherwise partition tests could pass
//! vacuously.

use std::{
    io::{self, Read, Write},
    net::{TcpListener, TcpStream, UdpSocket},
    process::Stdio,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::{
    lan::Lan,
    namespace::{Namespace, kill_with_parent},
    wait::eventually,
};

/// Time after which a packet counts as dropped. Delivery normally takes microseconds.
const SILENCE: Duration = Duration::from_millis(200);

/// Binds a UDP socket to the same port on the first `count` machines.
fn sockets(lan: &Lan, count: usize) -> Vec<UdpSocket> {
    let open = |at| {
        lan.machine(at).inside(move || {
            let socket = UdpSocket::bind((Lan::address(at), 7946)).expect("a free port");
            socket.set_read_timeout(Some(SILENCE)).expect("failed to set timeout");
            socket
        })
    };
    (0..count).map(open).collect()
}

/// Returns whether a datagram from machine `from` reaches machine `to`.
fn arrives(sockets: &[UdpSocket], from: usize, to: usize) -> bool {
    static SENT: AtomicU64 = AtomicU64::new(0);
    let number = SENT.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    sockets[from]
        .send_to(&number, (Lan::address(to), 7946))
        .expect("send should succeed even if the packet is dropped");
    let mut got = [0; 8];
    loop {
        match sockets[to].recv_from(&mut got) {
            Ok(_) if got == number => return true,
            // Skip a late datagram from an earlier probe.
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return false,
            Err(error) => panic!("receiving: {error}"),
        }
    }
}

/// Asserts that datagrams are delivered for exactly the given `(from, to)` pairs.
fn check(sockets: &[UdpSocket], paths: &[(usize, usize)]) {
    for (from, to) in paths {
        // A bridge needs a moment to start forwarding on a new port.
        eventually("a datagram arrives", Duration::from_secs(10), || {
            if arrives(sockets, *from, *to) { Ok(()) } else { Err((from, to)) }
        });
    }
    let all = (0..sockets.len()).flat_map(|from| (0..sockets.len()).map(move |to| (from, to)));
    for (from, to) in all.filter(|way| way.0 != way.1 && !paths.contains(way)) {
        assert!(!arrives(sockets, from, to), "from {from} to {to}");
    }
}

#[test]
fn partition_drops_packets_in_both_directions_and_heals() {
    let lan = Lan::new(3);
    let sockets = sockets(&lan, 3);
    let whole = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];
    check(&sockets, &whole);

    let listener =
        lan.machine(2).inside(|| TcpListener::bind((Lan::address(2), 7946)).expect("bind failed"));
    let stream = lan
        .machine(0)
        .inside(|| TcpStream::connect((Lan::address(2), 7946)).expect("connect failed"));
    let (mut accepted, _) = listener.accept().expect("accept failed");

    lan.partition(&[&[0, 1], &[2]]);
    check(&sockets, &[(0, 1), (1, 0)]);
    (&stream).write_all(b"late").expect("write should succeed during a partition");
    lan.partition(&[&[1], &[0], &[2]]);
    check(&sockets, &[]);

    lan.heal();
    check(&sockets, &whole);
    let mut got = [0; 4];
    accepted.set_read_timeout(Some(Duration::from_secs(10))).expect("failed to set timeout");
    accepted.read_exact(&mut got).expect("the stream should resume after the partition");
    assert_eq!(&got, b"late");
}

#[test]
fn packet_loss_affects_only_one_direction_and_protocol() {
    let lan = Lan::new(2);
    let sockets = sockets(&lan, 2);
    check(&sockets, &[(0, 1), (1, 0)]);

    let loss = lan.machine(0).drop_packets_from(Lan::address(1), None);
    check(&sockets, &[(0, 1)]);
    drop(loss);
    check(&sockets, &[(0, 1), (1, 0)]);

    let _loss = lan.machine(0).drop_packets_from(Lan::address(1), Some("udp"));
    check(&sockets, &[(0, 1)]);
    let _listener =
        lan.machine(1).inside(|| TcpListener::bind((Lan::address(1), 80)).expect("bind failed"));
    lan.machine(0)
        .inside(|| TcpStream::connect((Lan::address(1), 80)).expect("TCP should be unaffected"));
}

#[test]
fn programs_and_namespaces_end_with_the_test() {
    let machine = Namespace::new();
    let holder = machine.pid();
    let mut program = kill_with_parent("cat");
    program.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut program = machine.start(program);
    program.stdin.as_mut().expect("piped stdio").write_all(b"!").expect("write failed");
    program.stdout.as_mut().expect("piped stdio").read_exact(&mut [0]).expect("read failed");
    let inode = |pid: u32| {
        std::fs::read_link(format!("/proc/{pid}/ns/net")).expect("failed to read network namespace")
    };
    assert_eq!(inode(program.id()), inode(holder), "the program should run in the namespace");
    assert_ne!(inode(program.id()), inode(std::process::id()));

    drop(machine);
    assert!(!std::path::Path::new(&format!("/proc/{holder}")).exists());
    eventually("the program is killed", Duration::from_secs(10), || {
        program.try_wait().expect("try_wait failed").ok_or("it runs")
    });
}
