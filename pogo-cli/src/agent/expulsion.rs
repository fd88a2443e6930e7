//! Turns fast failover off on systems where programs can outlive a killed agent (R43).

use pogo_backend::BackendUrl;

/// The beginnings of the schemes whose URLs have the parameter `expel`.
const STORES: [&str; 4] = ["etcd", "postgres", "redis", "valkey"];

/// Returns the URL with which the agent joins.
pub(super) fn backend_url(configured: &str) -> String {
    if cfg!(target_os = "linux") { configured.to_owned() } else { off_by_default(configured) }
}

fn off_by_default(configured: &str) -> String {
    let is_on_by_default = BackendUrl::parse(configured).is_ok_and(|mut url| {
        STORES.iter().any(|store| url.scheme().starts_with(store)) && url.take("expel").is_none()
    });
    if !is_on_by_default {
        return configured.to_owned();
    }

    let separator = if configured.contains('?') { '&' } else { '?' };
    format!("{configured}{separator}expel=no")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_url_of_a_store_without_a_choice_is_changed() {
        assert_eq!(off_by_default("redis://a?calls=auto"), "redis://a?calls=auto&expel=no");
        assert_eq!(off_by_default("postgresql://a/b"), "postgresql://a/b?expel=no");

        for url in ["redis://a?expel=yes", "memory://a", "gossip://a?preset=lan"] {
            assert_eq!(off_by_default(url), url);
        }
    }
}
