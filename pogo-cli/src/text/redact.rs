//! Keeps the passwords in backend URLs out of the output.

/// Removes the user name and password from a valid URL.
pub(crate) fn without_login(url: &str) -> String {
    let Some((scheme, tail)) = url.split_once("://") else { return String::new() };
    let (rest, query) =
        tail.split_once('?').map_or((tail, None), |(rest, query)| (rest, Some(query)));
    let rest = rest.rsplit_once('@').map_or(rest, |(_, rest)| rest);
    let query = query.map_or_default(|query| format!("?{query}"));
    format!("{scheme}://{rest}{query}")
}

/// Returns the password in a valid URL as it is written there, if the URL has one.
pub(crate) fn password_of(url: &str) -> Option<&str> {
    let (_, tail) = url.split_once("://")?;
    let (login, _) = tail.split('?').next()?.rsplit_once('@')?;
    login.split_once(':').map(|(_, password)| password).filter(|password| !password.is_empty())
}

/// Hides passwords wherever `message` quotes one of `inputs`. An input can be malformed, so
/// everything up to its end is hidden.
pub(crate) fn without_passwords(message: &str, inputs: impl IntoIterator<Item = String>) -> String {
    inputs.into_iter().fold(message.to_owned(), |message, input| {
        let secret = match input.split_once("://") {
            Some((_, tail)) if tail.contains('@') => Some(tail),
            _ => {
                let lowercase = input.to_ascii_lowercase();
                let start = lowercase.find("password=").or_else(|| lowercase.find("#token="));
                start.and_then(|start| input.get(start..))
            }
        };
        match secret {
            Some(secret) => message.replace(secret, "***"),
            None => message,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_credentials_are_redacted() {
        for (url, shown) in [
            ("etcd://me:pw@h:2379/c?ttl=5s", "etcd://h:2379/c?ttl=5s"),
            ("memory://x", "memory://x"),
            ("gossip://127.0.0.1:0?seeds=a:1,b:2", "gossip://127.0.0.1:0?seeds=a:1,b:2"),
        ] {
            assert_eq!(without_login(url), shown);
        }
    }

    #[test]
    fn quoted_password_is_hidden() {
        for (input, shown) in [
            ("redis://:a?b@h", "redis://***"),
            ("h:6380,Password=a,ssl=True", "h:6380,***"),
            ("redis://h?password_file=f", "redis://h?password_file=f"),
        ] {
            assert_eq!(without_passwords(input, [format!("--backend={input}")]), shown);
        }
    }
}
