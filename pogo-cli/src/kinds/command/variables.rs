//! Classifies the environment variables that can make an allowed program run other code.
//!
//! No such list is complete, because every program may define its own. `allow_env` closes the gap.

/// Variables that inject code through the dynamic loader, the C library or a shell.
const FORBIDDEN: &[&str] = &[
    "BASHOPTS",
    "BASH_ENV",
    "BASH_FUNC_*",
    "BASH_LOADABLES_PATH",
    "DYLD_*",
    "GCONV_PATH",
    "LD_*",
    "PROMPT_COMMAND",
    "PS4",
    "SHELLOPTS",
];

/// Variables that have everyday uses, but select the code that an interpreter or tool runs.
const RESTRICTED: &[&str] = &[
    "CDPATH",
    "CLASSPATH",
    "CORECLR_PROFILER*",
    "DOTNET_STARTUP_HOOKS",
    "ELIXIR_ERL_OPTIONS",
    "ERL_AFLAGS",
    "ERL_FLAGS",
    "ERL_LIBS",
    "ERL_ZFLAGS",
    "FPATH",
    "GEM_HOME",
    "GEM_PATH",
    "GIT_ASKPASS",
    "GIT_CONFIG*",
    "GIT_EXEC_PATH",
    "GIT_EXTERNAL_DIFF",
    "GIT_PROXY_COMMAND",
    "GIT_SSH*",
    "IFS",
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "LUA_CPATH*",
    "LUA_INIT*",
    "LUA_PATH*",
    "NODE_OPTIONS",
    "NODE_PATH",
    "OPENSSL_CONF",
    "OPENSSL_ENGINES",
    "OPENSSL_MODULES",
    "PATH",
    "PERL5DB",
    "PERL5LIB",
    "PERL5OPT",
    "PERLLIB",
    "PHPRC",
    "PHP_INI_SCAN_DIR",
    "PYTHONHOME",
    "PYTHONINSPECT",
    "PYTHONPATH",
    "PYTHONSTARTUP",
    "PYTHONUSERBASE",
    "PYTHONWARNINGS",
    "RUBYLIB",
    "RUBYOPT",
    "SSH_ASKPASS",
    "TAR_OPTIONS",
    "ZDOTDIR",
    "_JAVA_OPTIONS",
];

/// Returns whether `name` is invalid or can never be set for a program.
pub(super) fn is_forbidden(name: &str) -> bool {
    name.is_empty() || name.contains(['=', '\0']) || matches_any(FORBIDDEN, name)
}

/// Returns whether a spec may set `name` only on members that list it in `allow_env`.
pub(super) fn is_restricted(name: &str) -> bool {
    matches_any(RESTRICTED, name)
}

fn matches_any(patterns: &[&str], name: &str) -> bool {
    patterns
        .iter()
        .any(|it| it.strip_suffix('*').map_or(*it == name, |prefix| name.starts_with(prefix)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everyday_variables_are_not_affected() {
        for name in ["ENV", "HOME", "LDAP_URL", "NODE_ENV", "PATH_PREFIX", "PYTHONUNBUFFERED", "TZ"]
        {
            assert!(!is_forbidden(name) && !is_restricted(name), "{name}");
        }
    }

    #[test]
    fn manual_lists_every_variable() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/programs.md");
        let page = std::fs::read_to_string(page).unwrap();
        for name in FORBIDDEN.iter().chain(RESTRICTED) {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
