//! Distinguishes the addresses of private networks from those of the internet.

use std::net::IpAddr;

/// Returns whether traffic to `ip` stays off the internet.
///
/// Pogo sends a credential without verified TLS only to such an address, unless the user has asked for that.
pub const fn is_private(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            // The shared address space of RFC 6598, which VPNs and Kubernetes clusters use.
            let is_shared = matches!(ip.octets(), [100, 64..=127, ..]);
            // Google Kubernetes Engine reserves this range for the services inside each cluster.
            let is_gke_service = matches!(ip.octets(), [34, 118, 224..=239, _]);
            let is_this_machine = ip.is_loopback() || ip.is_unspecified();

            is_this_machine || ip.is_private() || ip.is_link_local() || is_shared || is_gke_service
        }
        IpAddr::V6(ip) => {
            let is_this_machine = ip.is_loopback() || ip.is_unspecified();
            is_this_machine || ip.is_unique_local() || ip.is_unicast_link_local()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_stay_off_the_internet_are_private() {
        let private = "127.0.1.1 0.0.0.0 10.0.0.1 172.31.0.1 192.168.0.1 169.254.3.3 100.64.0.0 100.127.255.255 \
            34.118.224.0 34.118.239.255 ::1 :: fd00::1 fe80::1 ::ffff:10.0.0.1";
        let public = "192.0.2.1 172.32.0.1 100.63.255.255 100.128.0.0 34.118.223.255 34.118.240.0 2001:db8::1 \
            ::ffff:192.0.2.1 64:ff9b::192.0.2.1";

        for (addresses, expected) in [(private, true), (public, false)] {
            for ip in addresses.split_whitespace() {
                assert_eq!(is_private(ip.parse().unwrap()), expected, "{ip}");
            }
        }
    }
}
