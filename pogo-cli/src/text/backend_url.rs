//! Normalizes user-entered backend URLs.

use pogo::gossip::GossipOnly;
use pogo_runtime::BackendUrl;

use super::option_name;

/// Normalizes the case, quotes and whitespace of a backend URL. The backend validates it later.
///
/// # Errors
/// Fails only if a name contains an invisible character or the port is invalid.
pub(crate) fn backend(text: &str) -> Result<String, String> {
    let url = BackendUrl::plain(text);
    let Some((scheme, tail)) = url.split_once("://") else { return Ok(url.to_owned()) };
    let scheme = scheme.to_ascii_lowercase();
    let (rest, query) = tail.split_once('?').unwrap_or((tail, ""));
    let is_localhost = |rest: &str| {
        let host = rest.split(':').next().unwrap_or_default();
        host.eq_ignore_ascii_case("localhost")
    };
    let rest = match (scheme.as_str(), rest.trim().trim_end_matches('/')) {
        ("gossip", rest) if is_localhost(rest) => {
            GossipOnly::bind(url).map_err(|error| error.to_string())?.to_string()
        }
        ("gossip" | "libp2p" | "memory", rest) => rest.to_owned(),
        _ => rest.trim().to_owned(),
    };
    let pairs = query.split('&').filter(|pair| !pair.trim().is_empty()).map(parameter);
    let pairs = pairs.collect::<Result<Vec<_>, _>>()?;
    let mark = if pairs.is_empty() { "" } else { "?" };
    Ok(format!("{scheme}://{rest}{mark}{}", pairs.join("&")))
}

fn parameter(pair: &str) -> Result<String, String> {
    let Some((parameter, value)) = pair.split_once('=') else { return Ok(pair.to_owned()) };
    let parameter = BackendUrl::plain(parameter);
    let value = BackendUrl::plain(value);
    let value = if matches!(parameter, "name" | "cluster") {
        option_name(value).map_err(|error| error.to_string())?
    } else {
        // Other values may be file paths, which must not be normalized.
        value.to_owned()
    };
    Ok(format!("{parameter}={value}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backend_url_is_normalized() {
        for (text, read) in [
            (
                " \"Gossip://127.0.0.1:0/?Seeds = a, b & name=' cafe\u{301} '\" ",
                "gossip://127.0.0.1:0?Seeds=a, b&name=caf\u{e9}",
            ),
            ("MEMORY://x/", "memory://x"),
            ("etcd://a,b/shop/?new=yes", "etcd://a,b/shop/?new=yes"),
            ("gossip://127.0.0.1:0?seeds=a:1&key=k", "gossip://127.0.0.1:0?seeds=a:1&key=k"),
            ("libp2p:///ip4/127.0.0.1/tcp/0/?mdns=yes", "libp2p:///ip4/127.0.0.1/tcp/0?mdns=yes"),
            ("nothing", "nothing"),
        ] {
            assert_eq!(backend(text).as_deref(), Ok(read));
        }
        let local = backend("gossip://LocalHost:7/").unwrap();
        assert!(["gossip://127.0.0.1:7", "gossip://[::1]:7"].contains(&local.as_str()), "{local}");
        assert!(backend("memory://x?name=a\u{202e}b").unwrap_err().contains("U+202E"));
    }
}
