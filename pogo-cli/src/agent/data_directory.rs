//! Chooses a data directory for an agent on gossip or libp2p whose URL has none.
//!
//! Only systemd's directory and the home of a local user are chosen. A container's home only looks durable.

use std::{env, path::PathBuf};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use pogo_backend::{BackendUrl, Waiver, user_state_directory};

use super::log::TARGET;

/// The characters that are escaped in a file name. That includes the dot, because a name can be `..`.
const FILE_NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
const LOOPBACK_PREFIXES: [&str; 5] = ["127.", "[::1]", "localhost", "/ip4/127.", "/ip6/::1/"];

/// The directories that the environment offers.
#[derive(Debug)]
struct Offers {
    /// The first `StateDirectory` of a systemd unit.
    service: Option<PathBuf>,
    user: Option<PathBuf>,
}

/// Returns `url` with a default for `data`, if it needs one and there is one. `name` is the agent's name, if it is set outside the URL.
pub(super) fn with_default(url: &str, name: Option<&str>) -> String {
    let service = env::var_os("STATE_DIRECTORY").and_then(|list| env::split_paths(&list).next());
    let offers =
        Offers { service: service.filter(|path| path.is_absolute()), user: user_state_directory() };

    let Some(path) = choose(url, name, offers) else { return url.to_owned() };
    let Some(directory) = path.to_str() else { return url.to_owned() };
    let is_new = !path.join("records").exists();

    let refuses_loss =
        BackendUrl::parse(url).and_then(|mut url| url.accepts_loss()) == Ok(Some(false));
    if Waiver::Loss.is_given() && !refuses_loss {
        if !is_new {
            tracing::warn!(target: TARGET, directory, "ignoring the data in the default directory, because POGO_ACCEPT_LOSS is set");
        }
        return url.to_owned();
    }

    tracing::info!(target: TARGET, directory, is_new, "keeping the cluster's data in the default directory");
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}data={}", utf8_percent_encode(directory, NON_ALPHANUMERIC))
}

fn choose(url: &str, name: Option<&str>, offers: Offers) -> Option<PathBuf> {
    let mut url = BackendUrl::parse(url).ok()?;
    let is_voter = url.take("voter").is_none_or(|voter| !voter.eq_ignore_ascii_case("no"));
    let needs_directory = matches!(url.scheme(), "gossip" | "libp2p")
        && is_voter
        && url.take("data").is_none()
        && url.accepts_loss().ok()? != Some(true);
    if !needs_directory {
        return None;
    }

    // The address tells agents apart that have no name of their own.
    let cluster = url.take("cluster").unwrap_or_else(|| "pogo".to_owned());
    let url_name = url.take("name").filter(|name| name != "auto");
    let member = name.or(url_name.as_deref()).unwrap_or_else(|| url.rest());

    let home = offers.user.filter(|_| url.rest().split(',').all(is_loopback));
    let [cluster, member] =
        [cluster.as_str(), member].map(|part| utf8_percent_encode(part, FILE_NAME).to_string());
    offers.service.or_else(|| Some(home?.join("data").join(cluster).join(member)))
}

fn is_loopback(address: &str) -> bool {
    LOOPBACK_PREFIXES.iter().any(|prefix| address.trim().starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(url: &str, name: Option<&str>, service: Option<&str>) -> Option<PathBuf> {
        choose(url, name, Offers { service: service.map(PathBuf::from), user: Some("/u".into()) })
    }

    #[test]
    fn each_local_agent_has_its_own_directory() {
        for (url, name, directory) in [
            ("gossip://127.0.0.1:7946", Some("a"), "/u/data/pogo/a"),
            ("gossip://[::1]:7946?name=b&cluster=shop", None, "/u/data/shop/b"),
            ("gossip://127.0.0.1:7946", Some("../x"), "/u/data/pogo/%2E%2E%2Fx"),
            ("libp2p://localhost:1?name=auto", None, "/u/data/pogo/localhost%3A1"),
        ] {
            assert_eq!(chosen(url, name, None), Some(directory.into()), "{url}");
        }
    }

    #[test]
    fn only_a_service_has_a_default_beyond_loopback() {
        for url in ["gossip://0.0.0.0:7946", "libp2p://127.0.0.1:1,/ip4/10.0.0.1/tcp/1"] {
            assert_eq!(chosen(url, Some("a"), None), None, "{url}");
            assert_eq!(chosen(url, Some("a"), Some("/s")), Some("/s".into()), "{url}");
        }
    }

    #[test]
    fn url_that_needs_no_directory_gets_none() {
        for url in [
            "gossip://127.0.0.1?data=d",
            "gossip://127.0.0.1?voter=no",
            "gossip://127.0.0.1?accept_loss=yes",
            "redis://127.0.0.1",
        ] {
            assert_eq!(chosen(url, Some("a"), Some("/s")), None, "{url}");
        }
    }
}
