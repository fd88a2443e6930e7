//! Parses `gossip://` URLs.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use pogo_backend::{Backend, BackendError, BackendUrl, Backends, UrlSettings};
use pogo_core::id::ClusterName;
use pogo_net::parameter::{Parameter, skip_handshake_choice};

use crate::{
    address::HostPort,
    config::{GossipConfig, NAME},
    engine::Form,
    key::KeyRing,
    membership::GossipMembership,
    timing::Timing,
};

/// Opens the gossip backend from a URL of the form `gossip://BIND?PARAMETER=VALUE&...`.
///
/// `BIND` is the listen address, such as `127.0.0.1`, `localhost`, `0.0.0.0:7946` or `[::1]:0`. The
/// default port is 7946, and port 0 picks a free one. A non-loopback address requires `key` or
/// `plaintext=yes`. On loopback without a key, a member on Linux admits only processes of its own
/// user. All other parameters are optional.
///
/// | Parameter | Meaning |
/// |---|---|
/// | `seeds=A,B` | Members to contact, as `HOST` or `HOST:PORT`. A name may resolve to many members, including this one. |
/// | `psk=FILE` or `key=FILE` | The cluster's pre-shared keys, one per line. The file is reloaded; see [`KeyRing`]. |
/// | `plaintext=yes` | Run without a key even if other machines can reach `BIND`. |
/// | `cluster=NAME` | Cluster name. Peers of other clusters are rejected. Default: `pogo`. |
/// | `name=NAME` | Member name. `auto` uses the host name, with a suffix if that is taken. |
/// | `preset=local`, `lan`, `wan` | Failure detection timing. Default: `local` on loopback, otherwise `lan`. |
/// | `failover=2s` | Runs this member's children elsewhere that long after it fails; see [`GossipConfig::failover`]. From 2 to 60 s. |
/// | `advertise=HOST:PORT` | The address that other members connect to. Default: detected automatically. |
/// | `form=alone`, `never` | Whether a member with records or with `accept_loss=yes` serves alone if no seed responds. Default: `alone`. |
/// | `data=DIR` | Directory that persists shared records across a restart of all members. A voter that stores state needs it. |
/// | `accept_loss=yes` | Lifts the refusals that protect stored state. |
/// | `quorum=N` | Runs entities in quorum mode, which makes them linearizable. Use 2 for three voters. |
/// | `expel=no` | Offers no proof of this process's death, so that its singletons wait for a timeout after a kill. |
/// | `voter=no` | Keeps this member out of every quorum, so that it can come and go freely. |
///
/// # Examples
///
/// ```
/// use pogo_membership_gossip::GossipOnly;
///
/// let address = GossipOnly::bind("gossip://127.0.0.1?seeds=127.0.0.1:7000")?;
/// assert_eq!(address.port(), 7946);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct GossipOnly;

impl GossipOnly {
    /// Returns the listen address of a gossip URL, which is the part between `gossip://` and `?`.
    ///
    /// # Errors
    /// Returns [`BackendError::Setting`] if the address is missing or invalid.
    pub fn bind(url: &str) -> Result<SocketAddr, BackendError> {
        bind(BackendUrl::parse(url)?.rest())
    }
}

impl Backends for GossipOnly {
    fn open(url: &str) -> Result<Backend, BackendError> {
        parse(BackendUrl::parse_with_scheme(url, NAME)?)?
            .open(|config| GossipMembership::new(config).map_err(|error| setting(&error)))
    }
}

pub(crate) fn parse(mut url: BackendUrl) -> Result<UrlSettings<GossipConfig>, BackendError> {
    let mut config = GossipConfig::new(bind(url.rest())?);
    if let Some(seeds) = url.take("seeds") {
        config = config.seeds(seeds_of(&seeds)?).map_err(|error| setting(&error))?;
    }
    let (name, naming) = url.member()?;
    let key = Parameter::take_path(&mut url, ["psk", "key"])?.map(|it| it.value);
    let timing = url.choice("preset", &PRESETS)?;
    config.failover = url.failover(crate::config::SHORTEST_FAILOVER)?;
    let cluster = url.take("cluster").unwrap_or_else(|| "pogo".to_owned());
    if let Some(address) = url.take("advertise") {
        check_port("`advertise`", &address)?;
        config = config.advertise(&address).map_err(|error| setting(&error))?;
    }
    let form = url.choice("form", &[("alone", Form::Alone), ("never", Form::Never)])?;
    let plaintext = url.choice("plaintext", &[("yes", true)])?;
    let data = url.take_path("data");
    skip_handshake_choice(&mut url, "legacy_handshake")?;
    config.quorum = url.positive("quorum", pogo_gossip::driver::MAX_QUORUM)?;
    config.accepts_loss = url.accepts_loss()?;
    config.offers_proof = url.choice("expel", &[("yes", true), ("no", false)])? != Some(false);
    if url.choice("voter", &[("yes", true), ("no", false)])? == Some(false) {
        config = config.non_voter();
    }
    // Report misspelled parameters before trying to read the key file.
    url.finish()?;

    config = config.form(form.unwrap_or(Form::Alone));
    if let Some(timing) = timing {
        config = config.timing(timing);
    }
    if plaintext == Some(true) {
        config = config.plaintext();
    }
    match data {
        Some(dir) if dir.is_empty() => {
            return Err(setting(&"`data` is empty: set it to a directory path"));
        }
        Some(dir) => config = config.data(dir),
        None => {}
    }
    if let Some(file) = key {
        config = config.keys(KeyRing::watch(file).map_err(|error| setting(&error))?);
    }
    config.check().map_err(|error| setting(&error))?;
    Ok(UrlSettings { config, cluster: ClusterName::new(cluster)?, name, naming })
}

const PRESETS: [(&str, Timing); 3] =
    [("local", Timing::LOCAL), ("lan", Timing::LAN), ("wan", Timing::WAN)];

fn bind(text: &str) -> Result<SocketAddr, BackendError> {
    let text = text.trim_end_matches('/');
    check_port("listen address", text)?;
    let address = text.parse::<HostPort>().ok();
    let address = address.and_then(|it| Some((ip(&it.host)?, it.port())));
    address.map(SocketAddr::from).ok_or_else(|| {
        setting(
            &"after `gossip://` there must be the address to listen on, as in \
              `gossip://127.0.0.1:7946` or, for all interfaces, `gossip://0.0.0.0:7946`",
        )
    })
}

/// Parses an IP address or `localhost`, the only name that means the same on every machine.
fn ip(host: &str) -> Option<IpAddr> {
    if !host.eq_ignore_ascii_case("localhost") {
        return host.parse().ok();
    }
    // Either family works, because `localhost` seeds are tried over both.
    let has_v4 = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).is_ok();
    Some(if has_v4 { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() })
}

fn seeds_of(text: &str) -> Result<Vec<&str>, BackendError> {
    let mut seeds =
        BackendUrl::hosts(text).map_err(|fault| setting(&format!("`seeds`: {fault}")))?;
    if seeds.is_empty() {
        // An empty list is probably a mistake, so make it fail as an invalid seed.
        seeds.push("");
    }
    Ok(seeds)
}

fn check_port(parameter: &str, address: &str) -> Result<(), BackendError> {
    match BackendUrl::port_fault(address) {
        Some(fault) => Err(setting(&format!("{parameter}: {fault}"))),
        None => Ok(()),
    }
}

fn setting(reason: &impl ToString) -> BackendError {
    BackendError::setting(NAME, reason)
}

#[cfg(test)]
mod tests {
    use pogo_backend::Naming;
    use tempfile::NamedTempFile;

    use super::*;
    use crate::key::Key;

    const KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

    fn parsed(url: &str) -> Result<UrlSettings<GossipConfig>, BackendError> {
        parse(BackendUrl::parse(url)?)
    }

    fn error(url: &str) -> String {
        parsed(url).map(drop).expect_err(url).to_string()
    }

    #[test]
    fn bare_address_is_enough_on_loopback() {
        for (url, bind) in [
            ("gossip://127.0.0.1", "127.0.0.1:7946"),
            ("gossip://127.0.0.1:1234", "127.0.0.1:1234"),
            ("gossip://[::1]:0", "[::1]:0"),
        ] {
            let parsed = parsed(url).unwrap();
            let expected = GossipConfig::new(bind.parse().unwrap());
            assert_eq!(parsed.config, expected, "{url}");
            assert_eq!(parsed.config.timing, Timing::LOCAL);
            assert_eq!((parsed.cluster.as_str(), parsed.name), ("pogo", None));
            assert_eq!(parsed.naming, Naming::Exact);
        }
    }

    #[test]
    fn url_tolerates_case_quotes_and_spaces() {
        let plain = parsed("gossip://127.0.0.1:7946?seeds=a:1,b&preset=wan").unwrap();
        for url in [
            "GOSSIP://127.0.0.1:7946/?seeds=a:1, b&preset=WAN",
            " 'gossip://127.0.0.1:7946?seeds=\"a:1,b,\"&preset=Wan' ",
            "gossip://127.0.0.1/?preset=wan&seeds=a:1,'b'",
        ] {
            assert_eq!(parsed(url).unwrap().config, plain.config, "{url}");
        }
        assert!(GossipOnly::bind("gossip://localhost:0/").unwrap().ip().is_loopback());
    }

    #[test]
    fn every_parameter_is_parsed() {
        let file = key_file();
        let url = format!(
            "gossip://0.0.0.0?seeds=a,b:1&name=one&key={}&preset=wan&cluster=blue\
             &advertise=10.0.0.1&legacy_handshake=no&form=never&data=/var/lib/pogo",
            file.path().display()
        );
        let with_psk = parsed(&url.replace("&key=", "&psk=")).unwrap();
        let parsed = parsed(&url).unwrap();
        assert_eq!(with_psk.config, parsed.config);
        let expected = GossipConfig::new("0.0.0.0:7946".parse().unwrap())
            .seeds(["a:7946", "b:1"].map(|seed| seed.trim_end_matches(":7946")))
            .unwrap()
            .key(Key::from_text(KEY).unwrap())
            .timing(Timing::WAN)
            .advertise("10.0.0.1")
            .unwrap()
            .form(Form::Never)
            .data("/var/lib/pogo");
        assert_eq!(parsed.config, expected);
        assert_eq!((parsed.cluster.as_str(), parsed.name.unwrap().as_str()), ("blue", "one"));
        assert!(!format!("{expected:?}").contains("0001"), "Debug output contains the key");
    }

    #[test]
    fn automatic_name_may_get_a_suffix() {
        let parsed = parsed("gossip://127.0.0.1?name=auto").unwrap();
        assert_eq!((parsed.name, parsed.naming), (None, Naming::Suffixed));
    }

    #[test]
    fn non_loopback_address_requires_a_key_or_plaintext() {
        let text = error("gossip://0.0.0.0:7946?seeds=a");
        assert!(text.contains("set `key`") && text.contains("`plaintext=yes`"), "{text}");
        let open = parsed("gossip://0.0.0.0:7946?plaintext=yes").unwrap();
        assert_eq!(open.config.timing, Timing::LAN);
        let file = key_file();
        let both = format!("gossip://127.0.0.1?plaintext=yes&key={}", file.path().display());
        assert!(error(&both).contains("mutually exclusive"));
    }

    #[test]
    fn invalid_url_error_names_the_remedy() {
        for (url, said) in [
            ("gossip://", "must be the address to listen on"),
            ("gossip://seed.example", "must be the address to listen on"),
            ("gossip://127.0.0.1:99999", "\"127.0.0.1:99999\" has port 99999"),
            ("gossip://[::1]:65536", "has port 65536"),
            ("gossip://127.0.0.1?seeds=a,b:70000", "`seeds`: \"b:70000\" has port 70000"),
            ("gossip://127.0.0.1?advertise=a:70000", "`advertise`: \"a:70000\" has port 70000"),
            ("gossip://127.0.0.1?seeds=,", "`seeds` has \"\", which is not `HOST`"),
            ("gossip://127.0.0.1?seeds=", "`seeds` has \"\", which is not `HOST`"),
            ("gossip://127.0.0.1?seeds=a,b:c", "`seeds` has \"b:c\", which is not `HOST`"),
            ("gossip://127.0.0.1?advertise=a:b:c", "`advertise` is \"a:b:c\""),
            ("gossip://127.0.0.1?preset=fast", "expected one of: local, lan, wan"),
            ("gossip://127.0.0.1?form=maybe", "expected one of: alone, never"),
            ("gossip://127.0.0.1?plaintext=no", "expected one of: yes"),
            ("gossip://127.0.0.1?key=no/such.key", "cannot read the key file no/such.key"),
            ("gossip://127.0.0.1?key=a&psk=b", "`psk` and `key` are the same setting"),
            ("gossip://127.0.0.1?cluster=", "cluster name is empty"),
            ("gossip://127.0.0.1?name=", "member name is empty"),
            ("gossip://127.0.0.1?data=", "`data` is empty: set it to a directory path"),
            (
                "gossip://127.0.0.1?date=d",
                "gossip has no parameter \"date\"; did you mean \"data\"? docs/backends/gossip.md",
            ),
        ] {
            let error = error(url);
            assert!(error.contains(said), "{url}: {error}");
        }
    }

    fn key_file() -> NamedTempFile {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, KEY).unwrap();
        file
    }
}
