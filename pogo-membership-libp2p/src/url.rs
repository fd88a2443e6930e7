//! Parses `libp2p://` URLs.

use std::path::Path;

use pogo_backend::{Backend, BackendError, BackendUrl, Backends, UrlSettings, key::KeyRing};
use pogo_core::id::ClusterName;
use pogo_gossip::{engine::Form, timing::Timing};

use crate::{
    allow_list::AllowList,
    config::{Libp2pConfig, NAME},
    membership::Libp2pMembership,
};

/// Opens the libp2p backend from a URL of the form `libp2p://BIND?PARAMETER=VALUE&...`.
///
/// `BIND` is a comma-separated list of listen addresses. Each is a multiaddress such as
/// `/ip4/0.0.0.0/tcp/7947`, or `HOST:PORT` for both TCP and QUIC. The default port is 7947, and
/// port 0 picks a free one. A non-loopback address requires `allow`, `psk` or `open`. Without them, a
/// member on Linux admits only processes of its own user. All other parameters are optional.
///
/// | Parameter | Meaning |
/// |---|---|
/// | `bootstrap=A,B` | Members to contact, as `HOST:PORT` or multiaddresses. Alias: `seeds`. |
/// | `key=FILE` | This member's identity key, created on first start. Without it, the peer id changes on every start. |
/// | `allow=FILE` | Allow-list with one peer id per line, each with an optional reserved member name. |
/// | `psk=FILE` | Pre-shared keys from `pogo keygen`, one per line. The file is reloaded; see [`KeyRing`]. |
/// | `open=yes` | Let any peer that can connect join the cluster. |
/// | `mdns=yes` | Discover members on the local network. Needs `allow`, `psk` or `open`. |
/// | `relay=ADDRESS` | A member that relays traffic to this one behind NAT. `relay=serve` makes this member a relay. |
/// | `advertise=A,B` | The addresses that other members connect to. Default: detected automatically. |
/// | `cluster=NAME` | Cluster name. Peers of other clusters are rejected. Default: `pogo`. |
/// | `name=NAME` | Member name. `auto` uses the host name, with a suffix if that is taken. |
/// | `preset=local`, `lan`, `wan` | Failure detection timing. Default: `local` on loopback, otherwise `lan`. |
/// | `failover=4s` | Runs this member's children elsewhere that long after it fails; see [`Libp2pConfig::failover`]. From 4 to 60 s. |
/// | `form=alone`, `never` | Whether a member with records or with `accept_loss=yes` serves alone if no peer responds. Default: `alone`. |
/// | `data=DIR` | Directory that persists shared records across a restart of all members. A voter that stores state needs it. |
/// | `accept_loss=yes` | Lifts the refusals that protect stored state. |
/// | `quorum=N` | Runs entities in quorum mode, which makes them linearizable. Use 2 for three voters. |
/// | `voter=no` | Keeps this member out of every quorum, so that it can come and go freely. |
#[derive(Debug)]
pub struct Libp2pOnly;

impl Backends for Libp2pOnly {
    fn open(url: &str) -> Result<Backend, BackendError> {
        parse(BackendUrl::parse_with_scheme(url, NAME)?)?
            .open(|config| Libp2pMembership::new(config).map_err(|error| setting(&error)))
    }
}

pub(crate) fn parse(mut url: BackendUrl) -> Result<UrlSettings<Libp2pConfig>, BackendError> {
    if url.rest().trim_matches('/').is_empty() {
        return Err(setting(
            "after `libp2p://` there must be the address to listen on, as in `libp2p://0.0.0.0:7947` or \
             `libp2p:///ip4/0.0.0.0/tcp/7947`",
        ));
    }

    let mut config = Libp2pConfig::new(url.rest()).map_err(|error| setting(&error))?;
    if let Some(peer_addresses) = url.take("bootstrap").or_else(|| url.take("seeds")) {
        config = config.bootstrap(parts(&peer_addresses)).map_err(|error| setting(&error))?;
    }

    let (name, naming) = url.member()?;
    let files = ["key", "allow", "psk", "data"].map(|parameter| url.take_path(parameter));
    let timing = url.choice("preset", &PRESETS)?;
    config.failover = url.failover(crate::config::SHORTEST_FAILOVER)?;
    let cluster = url.take("cluster").unwrap_or_else(|| "pogo".to_owned());

    if let Some(addresses) = url.take("advertise") {
        config = config.advertise(parts(&addresses)).map_err(|error| setting(&error))?;
    }
    if let Some(relays) = url.take("relay") {
        config = relay(config, &relays)?;
    }

    let form = url.choice("form", &[("alone", Form::Alone), ("never", Form::Never)])?;
    let open = url.choice("open", &[("yes", true)])?;
    let mdns = url.choice("mdns", &[("yes", true)])?;

    config.quorum = url.positive("quorum", pogo_gossip::driver::MAX_QUORUM)?;
    config.accepts_loss = url.accepts_loss()?;
    if url.choice("voter", &[("yes", true), ("no", false)])? == Some(false) {
        config = config.non_voter();
    }

    // Report misspelled parameters before trying to read any file.
    url.finish()?;

    config = config.form(form.unwrap_or(Form::Alone));
    if let Some(timing) = timing {
        config = config.timing(timing);
    }
    if open == Some(true) {
        config = config.open();
    }
    if mdns == Some(true) {
        config = config.mdns();
    }
    config = with_files(config, files)?;

    config.check().map_err(|error| setting(&error))?;
    Ok(UrlSettings { config, cluster: ClusterName::new(cluster)?, name, naming })
}

const PRESETS: [(&str, Timing); 3] =
    [("local", Libp2pConfig::LOCAL), ("lan", Timing::LAN), ("wan", Timing::WAN)];

fn with_files(
    mut config: Libp2pConfig,
    files: [Option<String>; 4],
) -> Result<Libp2pConfig, BackendError> {
    for (file, name) in files.iter().zip(["key", "allow", "psk", "data"]) {
        if file.as_deref() == Some("") {
            return Err(setting(&format!("`{name}` is empty: set it to a path")));
        }
    }

    let [key, allow, psk, data] = files;
    if let Some(file) = key {
        config = config.key_file(file);
    }
    if let Some(file) = allow {
        let list = AllowList::read(Path::new(&file)).map_err(|error| setting(&error))?;
        config = config.allow(list);
    }
    if let Some(file) = psk {
        let keys = KeyRing::watch(file).map_err(|error| setting(&error))?;
        config = config.pre_shared_keys(keys);
    }

    Ok(match data {
        Some(dir) => config.data(dir),
        None => config,
    })
}

/// Applies the `relay` parameter, which lists relay addresses, `serve`, or both.
fn relay(config: Libp2pConfig, text: &str) -> Result<Libp2pConfig, BackendError> {
    let (serve, others): (Vec<_>, Vec<_>) =
        parts(text).into_iter().partition(|part| part.eq_ignore_ascii_case("serve"));
    let config = config.relays(others).map_err(|error| setting(&error))?;
    Ok(if serve.is_empty() { config } else { config.serve_as_relay() })
}

/// Splits a comma-separated list. An empty list yields one empty item, so that it fails validation.
fn parts(text: &str) -> Vec<&str> {
    let parts = text.split(',').map(BackendUrl::plain).filter(|part| !part.is_empty());
    let parts: Vec<&str> = parts.collect();
    if parts.is_empty() { vec![""] } else { parts }
}

fn setting(reason: &(impl ToString + ?Sized)) -> BackendError {
    BackendError::setting(NAME, reason)
}

#[cfg(test)]
mod tests {

    use pogo_backend::key::Key;

    use super::*;

    fn parsed(url: &str) -> Result<UrlSettings<Libp2pConfig>, BackendError> {
        parse(BackendUrl::parse(url)?)
    }

    fn error(url: &str) -> String {
        parsed(url).map(drop).expect_err(url).to_string()
    }

    #[test]
    fn bare_address_is_enough_on_loopback() {
        for url in
            ["libp2p://127.0.0.1:0", "LIBP2P://127.0.0.1:0/", "libp2p://127.0.0.1:0?cluster=pogo"]
        {
            let parsed = parsed(url).unwrap();
            assert_eq!(parsed.config, Libp2pConfig::new("127.0.0.1:0").unwrap(), "{url}");
            assert_eq!(parsed.config.timing, Libp2pConfig::LOCAL);
            assert_eq!((parsed.cluster.as_str(), parsed.name), ("pogo", None));
        }
        let one = parsed("libp2p:///ip4/127.0.0.1/tcp/0").unwrap();
        assert_eq!(one.config.listen.len(), 1);
    }

    #[test]
    fn every_parameter_is_parsed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let key = Key::generate().unwrap();
        std::fs::write(&file, key.to_text()).unwrap();
        let url = format!(
            "libp2p:///ip4/0.0.0.0/tcp/0?bootstrap=a,/ip4/10.0.0.1/tcp/1&name=one&key=me.key&psk={}\
             &preset=wan&cluster=blue&advertise=10.0.0.2:5&form=never&data=/var/lib/pogo&mdns=yes\
             &relay=serve,b&open=yes",
            file.path().display()
        );
        let parsed = parsed(&url).unwrap();
        let expected = Libp2pConfig::new("/ip4/0.0.0.0/tcp/0")
            .unwrap()
            .bootstrap(["a:7947", "/ip4/10.0.0.1/tcp/1"].map(|it| it.trim_end_matches(":7947")))
            .unwrap()
            .key_file("me.key")
            .pre_shared_key(key.clone())
            .timing(Timing::WAN)
            .advertise(["/ip4/10.0.0.2/tcp/5"])
            .unwrap()
            .form(Form::Never)
            .data("/var/lib/pogo")
            .mdns()
            .open()
            .relays(["b"])
            .unwrap()
            .serve_as_relay();
        assert_eq!(parsed.config, expected);
        assert_eq!((parsed.cluster.as_str(), parsed.name.unwrap().as_str()), ("blue", "one"));
        assert!(!format!("{expected:?}").contains(&key.to_text()), "Debug output contains the key");
    }

    #[test]
    fn non_loopback_address_requires_access_control_or_an_opt_out() {
        let text = error("libp2p://0.0.0.0:7947");
        assert!(text.contains("set `allow`") && text.contains("`open=yes`"), "{text}");
        assert!(parsed("libp2p://0.0.0.0?open=yes").is_ok());
    }

    #[test]
    fn mdns_requires_access_control_or_an_opt_out_on_every_address() {
        let key = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&key, Key::generate().unwrap().to_text()).unwrap();
        let psk = format!("psk={}", key.path().display());

        for url in ["libp2p://0.0.0.0?mdns=yes", "libp2p://127.0.0.1?mdns=yes&key=member.key"] {
            let text = error(url);
            let words = ["`mdns=yes`", "`psk`", "`allow`", "`open=yes`"];
            assert!(words.iter().all(|word| text.contains(word)), "{text}");

            for remedy in [psk.as_str(), "open=yes"] {
                assert!(parsed(&format!("{url}&{remedy}")).is_ok(), "{url}&{remedy}");
            }
        }
    }

    #[test]
    fn invalid_url_error_names_the_remedy() {
        for (url, said) in [
            ("libp2p://", "must be the address to listen on"),
            ("libp2p://seed.example", "a local IP address is required"),
            ("libp2p:///ip4/0.0.0.0/udp/1", "only TCP and QUIC"),
            ("libp2p://127.0.0.1?bootstrap=", "`bootstrap`: \"\" is not a valid address"),
            ("libp2p://127.0.0.1?bootstrap=a,b:c", "`bootstrap`: \"b:c\" is not a valid address"),
            ("libp2p://127.0.0.1?relay=b", "everyone who reaches that relay"),
            ("libp2p://127.0.0.1?relay=b:c", "`relay`: \"b:c\" is not a valid address"),
            ("libp2p://127.0.0.1?advertise=host", "`advertise` is a host name"),
            ("libp2p://127.0.0.1?preset=fast", "expected one of: local, lan, wan"),
            ("libp2p://127.0.0.1?mdns=no", "expected one of: yes"),
            ("libp2p://127.0.0.1?psk=no/such.key", "cannot read the key file no/such.key"),
            ("libp2p://127.0.0.1?allow=no/such.list", "cannot read the allow-list no/such.list"),
            ("libp2p://127.0.0.1?key=", "`key` is empty: set it to a path"),
            (
                "libp2p://127.0.0.1?date=d",
                "libp2p has no parameter \"date\"; did you mean \"data\"? docs/backends/libp2p.md",
            ),
        ] {
            let error = error(url);
            assert!(error.contains(said), "{url}: {error}");
        }
    }
}
