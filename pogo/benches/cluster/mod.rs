//! The URLs of a benchmark's three members.

pub(crate) type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Returns the URLs on the command line, or else `memory://` and gossip on loopback.
pub(crate) fn backend_urls() -> Vec<String> {
    let urls: Vec<_> = std::env::args().skip(1).filter(|it| it != "--bench").collect();
    if urls.is_empty() {
        vec!["memory://bench".to_owned(), "gossip://127.0.0.1:0?accept_loss=yes".to_owned()]
    } else {
        urls
    }
}

/// Gives each member of a peer-to-peer backend its own port, with the first member as the seed.
pub(crate) fn member_urls(scheme: &str, url: &str) -> Outcome<[String; 3]> {
    let parameter = match scheme {
        "gossip" => "seeds",
        "libp2p" => "bootstrap",
        _ => return Ok([url; 3].map(str::to_owned)),
    };
    let query = url.split_once('?').map_or_default(|(_, query)| format!("&{query}"));
    let bind = || std::net::TcpListener::bind("127.0.0.1:0");
    let a = bind()?;
    let b = bind()?;
    let c = bind()?;
    let seed = a.local_addr()?;
    Ok([seed, b.local_addr()?, c.local_addr()?]
        .map(|address| format!("{scheme}://{address}?{parameter}={seed}{query}")))
}
