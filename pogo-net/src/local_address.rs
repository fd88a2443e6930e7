//! Selects the local IP address to advertise when listening on all interfaces.
//!
//! Loopback is used only if there is no other address. The address family must match the listener.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Reserved documentation addresses, used to look up the default route. Nothing is sent to them.
const DEFAULT_ROUTE_PROBES: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];

/// An arbitrary port for route lookups.
const PORT: u16 = 9;

/// Access to a machine's routes and interfaces, replaceable in tests.
#[derive(Debug)]
pub struct Machine {
    /// Returns the source address of the route to a destination.
    pub way: fn(SocketAddr) -> Option<IpAddr>,
    /// Returns the addresses of all interfaces that are up, in order.
    pub addresses: fn() -> Vec<IpAddr>,
}

/// The local machine.
pub const THIS: Machine = Machine { way, addresses };

/// The reason reported for a fallback address that no route selected.
pub const FALLBACK_REASON: &str = "it is this machine's first usable address";

/// A selected address and the reason for selecting it.
pub type Choice = (IpAddr, &'static str);

impl Machine {
    /// Returns the source address of the route to the remote host `other`, if peers can use it.
    pub fn towards(&self, bound: SocketAddr, other: SocketAddr) -> Option<IpAddr> {
        (self.way)(other).filter(|ip| *ip != other.ip() && is_usable(bound, *ip))
    }

    /// Selects the address to advertise. Returns `None` if only loopback is available.
    pub fn chosen(&self, bound: SocketAddr, others: &[SocketAddr]) -> Option<Choice> {
        let first = || {
            let mut all = (self.addresses)();
            all.retain(|ip| is_usable(bound, *ip));
            // Put self-assigned link-local addresses last.
            all.sort_by_key(|ip| matches!(ip, IpAddr::V4(ip) if ip.is_link_local()));
            all.first().copied()
        };
        self.select_by_route(bound, others).or_else(|| Some((first()?, FALLBACK_REASON)))
    }

    /// Selects an address from the routing table. Returns `None` if there is no usable route yet.
    fn select_by_route(&self, bound: SocketAddr, others: &[SocketAddr]) -> Option<Choice> {
        let towards = |other: &SocketAddr| self.towards(bound, *other);
        let named = |other: &SocketAddr| self.owns(bound, other.ip()).then(|| other.ip());
        let anywhere = DEFAULT_ROUTE_PROBES.map(|ip| SocketAddr::new(ip, PORT));
        None.or_else(|| Some((others.iter().find_map(towards)?, "it is on the route to the seeds")))
            .or_else(|| Some((others.iter().find_map(named)?, "it is among the seeds")))
            .or_else(|| Some((anywhere.iter().find_map(towards)?, "it has the default route")))
    }

    /// Re-evaluates an automatically selected address. Keeps `present` while the machine still has
    /// it, unless it was a fallback. Performs no DNS lookup, so it is cheap to poll.
    pub fn chosen_now(
        &self,
        bound: SocketAddr,
        present: SocketAddr,
        is_fallback: bool,
        others: &[SocketAddr],
    ) -> SocketAddr {
        if !bound.ip().is_unspecified() || (!is_fallback && self.owns(bound, present.ip())) {
            return present;
        }
        let choice = self.select_by_route(bound, others);
        choice.map_or(present, |(ip, _)| SocketAddr::new(ip, present.port()))
    }

    /// Returns whether `addr` leads to this process, which listens on `bound`.
    pub fn is_here(&self, bound: SocketAddr, addr: SocketAddr) -> bool {
        let is_own = || addr.ip().is_loopback() || (self.way)(addr) == Some(addr.ip());
        addr.port() == bound.port()
            && if bound.ip().is_unspecified() { is_own() } else { addr.ip() == bound.ip() }
    }

    fn owns(&self, bound: SocketAddr, ip: IpAddr) -> bool {
        is_usable(bound, ip) && (self.way)(SocketAddr::new(ip, PORT)) == Some(ip)
    }
}

/// Returns whether remote peers can reach a listener on `bound` through `ip`. An IPv6 wildcard also
/// accepts IPv4. Link-local IPv6 addresses are ambiguous across links and are excluded.
const fn is_usable(bound: SocketAddr, ip: IpAddr) -> bool {
    let is_reachable = match ip {
        IpAddr::V4(_) => true,
        IpAddr::V6(ip) => bound.is_ipv6() && !ip.is_unicast_link_local(),
    };
    is_reachable && !ip.is_loopback() && !ip.is_unspecified()
}

/// Looks up the source address for `to` by connecting a UDP socket, which sends nothing.
fn way(to: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match to {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

fn addresses() -> Vec<IpAddr> {
    let all = if_addrs::get_if_addrs().unwrap_or_default().into_iter();
    all.filter(if_addrs::Interface::is_oper_up).map(|it| it.ip()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host with `10.0.0.5` and `fd00::5` on a private network, and a default route on
    /// `192.168.1.5`.
    const HOST: Machine = Machine {
        way: |to| {
            let text = match to.ip().to_string() {
                ip if ip.starts_with("127.") => "127.0.0.1",
                ip if ip.starts_with("10.0.0.") => "10.0.0.5",
                ip if ip.starts_with("fd00::") => "fd00::5",
                ip if ip.starts_with("fe80::") => "fe80::5",
                _ if to.is_ipv4() => "192.168.1.5",
                _ => return None,
            };
            text.parse().ok()
        },
        addresses: || vec![],
    };

    /// A host with interfaces but no routes.
    const ISLAND: Machine = Machine {
        way: |to| to.ip().is_loopback().then_some(to.ip()),
        addresses: || {
            let all = ["127.0.0.1", "169.254.3.3", "10.0.0.5", "::1", "fe80::5", "fd00::5"];
            all.iter().filter_map(|ip| ip.parse().ok()).collect()
        },
    };

    const OFFLINE: Machine =
        Machine { way: |_| None, addresses: || vec![IpAddr::V4(Ipv4Addr::LOCALHOST)] };

    fn socket(ip: &str) -> SocketAddr {
        SocketAddr::new(ip.parse().unwrap(), 7946)
    }

    fn chosen(machine: &Machine, bound: &str, others: &[&str]) -> Option<String> {
        let others: Vec<_> = others.iter().map(|ip| socket(ip)).collect();
        machine.chosen(socket(bound), &others).map(|(ip, _)| ip.to_string())
    }

    #[test]
    fn address_on_the_route_to_the_seeds_is_selected() {
        for (bound, others, wanted) in [
            ("0.0.0.0", &["10.0.0.1"][..], "10.0.0.5"),
            // Seeds that point at this host, including Debian's 127.0.1.1 entry, do not count as
            // routes.
            ("0.0.0.0", &["127.0.1.1", "10.0.0.1"], "10.0.0.5"),
            ("0.0.0.0", &["10.0.0.5", "172.16.0.1"], "192.168.1.5"),
            ("0.0.0.0", &["127.0.1.1"], "192.168.1.5"),
            ("0.0.0.0", &["127.0.1.1", "10.0.0.5"], "10.0.0.5"),
            ("0.0.0.0", &[], "192.168.1.5"),
            // An IPv4 listener cannot use an IPv6 route.
            ("0.0.0.0", &["fd00::1"], "192.168.1.5"),
            ("::", &["fd00::1"], "fd00::5"),
            ("::", &["fe80::1", "10.0.0.1"], "10.0.0.5"),
            ("::", &[], "192.168.1.5"),
        ] {
            assert_eq!(chosen(&HOST, bound, others).as_deref(), Some(wanted), "{bound} {others:?}");
        }
    }

    #[test]
    fn host_without_a_route_uses_its_first_address() {
        assert_eq!(chosen(&ISLAND, "0.0.0.0", &["127.0.0.1"]).as_deref(), Some("10.0.0.5"));
        assert_eq!(chosen(&ISLAND, "::", &[]).as_deref(), Some("10.0.0.5"));
        assert_eq!(chosen(&OFFLINE, "0.0.0.0", &[]), None);
    }

    #[test]
    fn host_recognizes_its_own_addresses() {
        for (bound, addr, is_here) in [
            ("0.0.0.0", "10.0.0.5", true),
            ("0.0.0.0", "127.0.1.1", true),
            ("0.0.0.0", "10.0.0.1", false),
            ("10.0.0.5", "10.0.0.5", true),
            ("10.0.0.5", "192.168.1.5", false),
        ] {
            assert_eq!(HOST.is_here(socket(bound), socket(addr)), is_here, "{bound} {addr}");
        }
        assert!(!HOST.is_here(socket("0.0.0.0"), SocketAddr::new(socket("10.0.0.5").ip(), 1)));
    }

    #[test]
    fn address_is_kept_while_the_host_still_has_it() {
        let any = socket("0.0.0.0");
        for (present, wanted) in [
            ("10.0.0.5", "10.0.0.5"),
            ("192.168.1.5", "192.168.1.5"),
            ("192.168.1.77", "10.0.0.5"),
            ("127.0.0.1", "10.0.0.5"),
        ] {
            let now = HOST.chosen_now(any, socket(present), false, &[socket("10.0.0.1")]);
            assert_eq!(now, socket(wanted), "{present}");
        }
        assert_eq!(OFFLINE.chosen_now(any, socket("10.0.0.5"), false, &[]), socket("10.0.0.5"));
        let bound = socket("127.0.0.1");
        assert_eq!(HOST.chosen_now(bound, bound, false, &[]), bound);
    }

    /// `eth0` (10.0.0.5) goes down briefly while a container bridge stays up.
    #[test]
    fn address_is_restored_after_a_brief_interface_outage() {
        const GONE: Machine = Machine {
            way: |to| to.ip().to_string().starts_with("172.17.").then(|| [172, 17, 0, 1].into()),
            addresses: || vec![[127, 0, 0, 1].into(), [172, 17, 0, 1].into()],
        };
        const BACK: Machine = Machine {
            way: |to| {
                let is_bridge = to.ip().to_string().starts_with("172.17.");
                Some(if is_bridge { [172, 17, 0, 1].into() } else { [10, 0, 0, 5].into() })
            },
            addresses: || vec![[127, 0, 0, 1].into(), [10, 0, 0, 5].into(), [172, 17, 0, 1].into()],
        };
        let any = socket("0.0.0.0");
        let seeds = [socket("10.0.0.1")];
        let first = BACK.chosen_now(any, socket("10.0.0.5"), false, &seeds);
        let meanwhile = GONE.chosen_now(any, first, false, &seeds);
        let after = BACK.chosen_now(any, meanwhile, false, &seeds);
        assert_eq!(after, first);
    }
}
