//! Decides which of the agent's environment variables its programs inherit.

use std::{collections::BTreeSet, env, sync::OnceLock};

use crate::text::password_of;

/// The variables of libpq with which the PostgreSQL backend authenticates. Those of other backends begin with `POGO_`.
const POSTGRES_CREDENTIALS: [&str; 3] = ["PGPASSWORD", "PGSSLCERT", "PGSSLKEY"];

/// The variables that hold a credential of the backend. Like the environment, they belong to the process. A reload
/// changes neither.
static CREDENTIALS: OnceLock<BTreeSet<String>> = OnceLock::new();

/// Keeps the credentials of the backend at `url` from all programs, and returns the names of their variables.
///
/// Call this before the first program starts.
pub(crate) fn withhold_credentials(url: &str) -> &'static BTreeSet<String> {
    CREDENTIALS.get_or_init(|| {
        let variables = env::vars_os().map(|(name, value)| {
            (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned())
        });
        variables
            .filter(|(name, value)| !is_own(name) && is_credential(url, name, value))
            .map(|(name, _)| name)
            .collect()
    })
}

/// Returns whether programs inherit the agent's variable `name`.
pub(super) fn is_inherited(name: &str) -> bool {
    !is_own(name) && CREDENTIALS.get().is_none_or(|credentials| !credentials.contains(name))
}

/// Pogo's own variables may hold a token or a password.
fn is_own(name: &str) -> bool {
    name.starts_with("POGO_")
}

fn is_credential(url: &str, name: &str, value: &str) -> bool {
    let is_postgres = url.to_ascii_lowercase().starts_with("postgres");
    if is_postgres && POSTGRES_CREDENTIALS.contains(&name) {
        return true;
    }

    // After `--backend "$DATABASE_URL"`, the password is also in that variable.
    password_of(url).is_some_and(|password| value.contains(&format!(":{password}@")))
}

#[cfg(test)]
mod tests {
    use super::*;
    #[cfg(unix)]
    use crate::kinds::command::{Environment, env_file::inherited};

    #[test]
    fn only_the_credentials_of_the_backend_in_use_are_withheld() {
        for (url, name, value, expected) in [
            ("postgres://app@db/shop", "PGPASSWORD", "pw", true),
            ("postgresql://app@db/shop", "PGSSLKEY", "/etc/key.pem", true),
            ("postgres://app@db/shop", "PGHOST", "db", false),
            ("postgres://app@db/shop", "DATABASE_URL", "postgres://app@db/shop", false),
            ("gossip://127.0.0.1:7946", "PGPASSWORD", "pw", false),
            ("postgres://app:pw@db/shop?name=a", "DATABASE_URL", "postgres://app:pw@db/shop", true),
            ("redis://:pw@cache", "REDIS_URL", "redis://:pw@cache/1", true),
            ("postgres://app:pw@db/shop", "DATABASE_URL", "postgres://web:other@db/shop", false),
            ("postgres://app:app@db/shop", "USER", "app", false),
        ] {
            assert_eq!(is_credential(url, name, value), expected, "{url} {name}={value}");
        }
    }

    /// A test cannot change its own environment, so it runs itself again with another one.
    #[cfg(unix)]
    #[test]
    fn credential_reaches_neither_a_program_nor_a_substitution() {
        const MARK: &str = "INHERITANCE_TEST";
        if env::var_os(MARK).is_none() {
            let mut test = std::process::Command::new(env::current_exe().unwrap());
            test.arg("credential_reaches_neither").envs([(MARK, "1"), ("PGPASSWORD", "pw")]);
            let output = test.output().unwrap();
            assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
            return;
        }

        withhold_credentials("postgres://app@db/shop");
        let mut program = tokio::process::Command::new("program");
        Environment::default().apply(&mut program);
        let has = |name: &str| program.as_std().get_envs().any(|(given, _)| given == name);

        assert_eq!([MARK, "PGPASSWORD"].map(has), [true, false]);
        assert_eq!([MARK, "PGPASSWORD"].map(|name| inherited(name).is_some()), [true, false]);
    }
}
