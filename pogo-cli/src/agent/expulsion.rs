//! Turns fast failover off on systems where programs can outlive a killed agent (R43).

use pogo_core::backend::BackendUrl;

/// Returns the URL with which the agent joins.
pub(super) fn backend_url(configured: &str) -> String {
    if cfg!(target_os = "linux") { configured.to_owned() } else { off_by_default(configured) }
}

fn off_by_default(configured: &str) -> String {
    let is_on_by_default = BackendUrl::parse(configured)
        .is_ok_and(|mut url| url.take("calls").is_some() && url.take("expel").is_none());

    if is_on_by_default { format!("{configured}&expel=no") } else { configured.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_url_with_calls_and_without_a_choice_is_changed() {
        assert_eq!(off_by_default("redis://a?calls=auto"), "redis://a?calls=auto&expel=no");

        for url in ["redis://a?calls=auto&expel=yes", "redis://a", "gossip://a?preset=lan"] {
            assert_eq!(off_by_default(url), url);
        }
    }
}
