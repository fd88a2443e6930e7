//! The servers that a URL names.

use std::{fmt, io, net::IpAddr};

use pogo_backend::{BackendError, BackendUrl, HostPort, percent_decode};
use tokio::net::lookup_host;
use tokio_postgres::config::SslMode;

use crate::error::setting;

pub(crate) const DEFAULT_PORT: u16 = 5432;

type Host = HostPort<DEFAULT_PORT>;

/// A server.
#[derive(Debug, Clone)]
pub(crate) struct Address {
    /// The name in the server's certificate.
    pub(crate) name: String,
    /// The name or IP address to connect to, or the directory of a Unix socket.
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Address {
    pub(crate) fn is_unix_socket(&self) -> bool {
        self.host.starts_with('/')
    }

    /// Returns the server's current IP addresses. A Unix socket has none.
    pub(crate) async fn resolve(&self) -> io::Result<Vec<IpAddr>> {
        if self.is_unix_socket() {
            return Ok(Vec::new());
        }

        let found = lookup_host((self.host.as_str(), self.port)).await?;
        Ok(found.map(|address| address.ip()).collect())
    }

    /// Directs a client to this server. The client tries `ips` in order, and does not resolve the name again.
    pub(crate) fn configure(&self, client: &mut tokio_postgres::Config, ips: &[IpAddr]) {
        client.port(self.port);

        if self.is_unix_socket() {
            client.host(&self.name).ssl_mode(SslMode::Disable);
        }
        for ip in ips {
            client.host(&self.name).hostaddr(*ip);
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Host { host: self.host.clone(), port: Some(self.port) }.fmt(f)
    }
}

/// Combines the hosts before the URL's path with the parameters `host`, `hostaddr` and `port`.
/// Extracts all three even if it fails.
pub(crate) fn take_addresses(
    url: &mut BackendUrl,
    authority: &str,
) -> Result<Vec<Address>, BackendError> {
    let host_parameter = url.take("host");
    let ips = list(url, "hostaddr", "IP addresses", |text| text.parse::<IpAddr>().ok());
    let ports = list(url, "port", "numbers from 1 to 65535", |text| {
        text.parse::<u16>().ok().filter(|port| *port > 0)
    });

    let ips = ips?;
    let ports = ports?;
    let authority = percent_decode(authority)?;

    let mut hosts = hosts(host_parameter.as_deref().unwrap_or(&authority))?;
    if hosts.is_empty() {
        hosts.extend(ips.iter().flatten().map(|ip| Host { host: ip.to_string(), port: None }));
    }
    if hosts.is_empty() {
        return Err(setting(
            "no server is given: write `postgres://USER@HOST/DATABASE`, or set `host` or PGHOST, for example to \
             the socket directory /var/run/postgresql",
        ));
    }
    if !ips.is_empty() && ips.len() != hosts.len() {
        return Err(setting("`hostaddr` needs one address for each host"));
    }
    if ports.len() > 1 && ports.len() != hosts.len() {
        return Err(setting("`port` needs either one port, or one for each host"));
    }

    // libpq keeps the ports before the path if `host` replaces their hosts.
    let written_ports: Vec<_> = authority.split(',').map(written_port).collect();
    let libpq_ports =
        if ports.is_empty() && host_parameter.is_some() { &written_ports } else { &ports };

    let mut addresses = Vec::new();
    for (index, Host { host, port }) in hosts.into_iter().enumerate() {
        let port = port.or_else(|| item(&ports, index)).unwrap_or(DEFAULT_PORT);
        if let Some(other) = item(libpq_ports, index).filter(|other| *other != port) {
            return Err(setting(&format!(
                "the port could be {port} or {other}: give it either after its host, or only as `port`"
            )));
        }

        addresses.push(match item(&ips, index).map(|ip| ip.to_string()) {
            Some(ip) if host.starts_with('/') => Address { name: ip.clone(), host: ip, port },
            Some(ip) => Address { name: host, host: ip, port },
            None => Address { name: host.clone(), host, port },
        });
    }
    Ok(addresses)
}

/// Returns the port at the end of `HOST:PORT`.
pub(crate) fn written_port(host: &str) -> Option<u16> {
    let port = host.trim().rsplit_once(':')?.1.parse().ok()?;
    host.parse::<IpAddr>().is_err().then_some(port)
}

fn hosts(text: &str) -> Result<Vec<Host>, BackendError> {
    let parse = |host: &str| {
        if host.starts_with('/') || host.parse::<IpAddr>().is_ok() {
            let port = written_port(host);
            let without_port =
                port.and_then(|_| host.rsplit_once(':')).map_or(host, |(name, _)| name);
            return Ok(Host { host: without_port.to_owned(), port });
        }
        host.parse().map_err(|error| {
            setting(&format!("server {:?} {error}", BackendUrl::redact_address(host)))
        })
    };

    BackendUrl::hosts(text).map_err(|why| setting(&why))?.into_iter().map(parse).collect()
}

/// Extracts a comma-separated list, in which an empty item selects the default.
fn list<T>(
    url: &mut BackendUrl,
    parameter: &'static str,
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Vec<Option<T>>, BackendError> {
    let Some(text) = url.take(parameter).filter(|text| !text.is_empty()) else {
        return Ok(Vec::new());
    };

    let parse_item = |item: &str| if item.is_empty() { Some(None) } else { parse(item).map(Some) };
    let items = text.split(',').map(str::trim).map(parse_item);
    items
        .collect::<Option<_>>()
        .ok_or_else(|| setting(&format!("invalid `{parameter}` {text:?}: expected {expected}")))
}

/// Returns the item for the host at `index`. A single item applies to all hosts.
fn item<T: Copy>(list: &[Option<T>], index: usize) -> Option<T> {
    *list.get(index).or_else(|| list.first())?
}
