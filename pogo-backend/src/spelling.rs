//! Advice about an unknown parameter of a backend URL.

/// The backends that have a page in the manual. Each of their schemes begins with that name.
const PAGES: [&str; 5] = ["etcd", "gossip", "libp2p", "postgres", "redis"];
/// The least similarity, from 0 to 1, at which a parameter is suggested.
const SIMILARITY: f64 = 0.6;

/// Suggests the parameter that was probably meant, and says where to find the others. `known` is separated by commas.
pub(super) fn advice(scheme: &str, parameter: &str, known: &str) -> String {
    let suggestion = nearest(parameter, known).map(|name| format!("did you mean {name:?}? "));
    let suggestion = suggestion.unwrap_or_default();

    match PAGES.into_iter().find(|page| scheme.starts_with(page)) {
        Some(page) => format!("{suggestion}docs/backends/{page}.md describes the URL"),
        None => format!("{suggestion}expected one of: {known}"),
    }
}

fn nearest<'a>(parameter: &str, known: &'a str) -> Option<&'a str> {
    let parameter = parameter.to_lowercase();
    let similarity = |name: &str| strsim::normalized_damerau_levenshtein(&parameter, name);

    let candidates = known.split(", ").map(|name| (similarity(name), name));
    let close = candidates.filter(|(similarity, _)| *similarity >= SIMILARITY);
    close.max_by(|(one, _), (other, _)| one.total_cmp(other)).map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::advice;

    const KNOWN: &str = "cluster, lossless, calls, calls_key, ttl";

    #[test]
    fn misspelled_parameter_gets_the_nearest_one_and_the_page() {
        for (given, meant) in [("losless", "lossless"), ("TTL", "ttl"), ("calls-key", "calls_key")]
        {
            let expected =
                format!("did you mean {meant:?}? docs/backends/postgres.md describes the URL");
            assert_eq!(advice("postgresql", given, KNOWN), expected);
        }
    }

    #[test]
    fn unrelated_parameter_gets_no_suggestion() {
        assert_eq!(advice("etcds", "colour", KNOWN), "docs/backends/etcd.md describes the URL");
        assert_eq!(advice("sqlite", "colour", "file, ttl"), "expected one of: file, ttl");
    }
}
