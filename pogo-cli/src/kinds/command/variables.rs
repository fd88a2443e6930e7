//! Recognizes environment variables that make a loader or interpreter run the code in their value.
//!
//! Search paths and tuning options, except the dynamic loader's, are left alone, because stored
//! specs rely on them. No such list is complete, since every program may define its own variables.
//! `allow_env` closes the gap.

/// Variables that inject code into every dynamically linked program or Bash script.
const FORBIDDEN: &[&str] = &["BASH_ENV", "BASH_FUNC_*", "DYLD_*", "LD_*"];

/// Variables that can load code for a legitimate purpose, such as a profiler, and the values that do.
const RESTRICTED: &[(&[&str], Values)] = &[
    (
        &["CORECLR_PROFILER_PATH*", "DOTNET_STARTUP_HOOKS", "GCONV_PATH", "LUA_INIT*", "PERL5DB"],
        Values::All,
    ),
    (&["NODE_OPTIONS"], Values::WithOption(NODE_OPTIONS)),
    (&["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS"], Values::WithOption(JAVA_OPTIONS)),
    (
        &["ELIXIR_ERL_OPTIONS", "ERL_AFLAGS", "ERL_FLAGS", "ERL_ZFLAGS"],
        Values::WithOption(ERLANG_OPTIONS),
    ),
    (&["PERL5OPT"], Values::WithSwitch(&['M', 'm', 'd'])),
    (&["RUBYOPT"], Values::WithSwitch(&['r'])),
    (&["PS4"], Values::Containing(&["$(", "${", "$[", "`", "\\"])),
    // Python imports the module of a warning category, and this module runs `$BROWSER`.
    (&["PYTHONWARNINGS"], Values::Containing(&["antigravity"])),
];

const NODE_OPTIONS: &[&str] =
    &["-r", "--require", "--import", "--loader", "--experimental-loader", "--snapshot-blob"];
const JAVA_OPTIONS: &[&str] = &[
    "-agentlib*",
    "-agentpath*",
    "-javaagent*",
    "-Xrun*",
    "-XX:OnError",
    "-XX:OnOutOfMemoryError",
    "-XX:Flags",
    "-XX:VMOptionsFile",
    "@*",
];
const ERLANG_OPTIONS: &[&str] = &["-args_file", "-boot", "-eval", "-run", "-s", "-S"];

/// A set of values of a variable.
enum Values {
    All,
    Containing(&'static [&'static str]),
    /// Command lines with one of these options.
    WithOption(&'static [&'static str]),
    /// Command lines with one of these one-letter switches, which may be combined as in `-wr`.
    WithSwitch(&'static [char]),
}

impl Values {
    fn contains(&self, value: &str) -> bool {
        // Interpreters remove quotes, even within the name of an option.
        let unquoted = value.replace(['"', '\'', '\\'], "");
        let mut words = unquoted.split_whitespace();
        match self {
            Self::All => !value.is_empty(),
            Self::Containing(parts) => parts.iter().any(|part| value.contains(part)),
            Self::WithOption(options) => words.any(|word| {
                let option = word.split_once('=').map_or(word, |(option, _)| option);
                // Node.js accepts `_` in place of `-`.
                matches_any(options, option) || matches_any(options, &option.replace('_', "-"))
            }),
            Self::WithSwitch(letters) => words.any(|word| switches(word).contains(*letters)),
        }
    }
}

/// Returns the part of a word that Perl or Ruby may read as one-letter switches.
fn switches(word: &str) -> &str {
    if word.starts_with("--") {
        return "";
    }
    // These characters begin an argument, unless Ruby's `-K` consumes them.
    let before_argument = word.split(['E', 'I', ':', '/']).next();
    before_argument.filter(|it| !it.ends_with('K')).unwrap_or(word)
}

/// Returns whether `name` is invalid or can never be set for a program.
pub(super) fn is_forbidden(name: &str) -> bool {
    name.is_empty() || name.contains(['=', '\0']) || matches_any(FORBIDDEN, name)
}

/// Returns the cause and the remedy for a forbidden `name` that appears in `place`.
pub(super) fn why_forbidden(name: &str, place: &str) -> String {
    if matches_any(FORBIDDEN, name) {
        format!("it can inject code: remove it from {place} and set it in a wrapper script")
    } else {
        format!("its name is invalid: remove it from {place}")
    }
}

/// Returns whether a spec may set this value only on members that list `name` in `allow_env`.
pub(super) fn is_restricted(name: &str, value: &str) -> bool {
    RESTRICTED.iter().any(|(names, values)| matches_any(names, name) && values.contains(value))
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
    fn search_paths_and_tuning_options_are_allowed() {
        for (name, value) in [
            ("ENV", "production"),
            ("LDAP_URL", "ldap://localhost"),
            ("PATH", "/opt/bin"),
            ("PYTHONPATH", "/opt/lib"),
            ("PYTHONWARNINGS", "ignore::DeprecationWarning"),
            ("GIT_SSH_COMMAND", "ssh -i key"),
            ("NODE_OPTIONS", "--max-old-space-size=4096 --report-on-signal"),
            ("JAVA_TOOL_OPTIONS", "-Xmx1g -XX:+ExitOnOutOfMemoryError -Dmail=a@b"),
            ("ERL_FLAGS", "+S 2 -sname a"),
            ("PERL5OPT", "-w -CSD -Imodules"),
            ("RUBYOPT", "-W:no-deprecated --enable-frozen-string-literal -I /srv -Ku"),
            ("PS4", "+ $LINENO "),
            ("DOTNET_STARTUP_HOOKS", ""),
        ] {
            assert!(!is_forbidden(name) && !is_restricted(name, value), "{name}");
        }
    }

    #[test]
    fn values_that_load_code_are_restricted_in_every_spelling() {
        for (name, value) in [
            ("LUA_INIT_5_4", "print(1)"),
            ("NODE_OPTIONS", "--no-warnings -r x"),
            ("NODE_OPTIONS", r#"--re"q\u"ire=x"#),
            ("NODE_OPTIONS", "--experimental_loader x"),
            ("_JAVA_OPTIONS", "-Xmx1g\t'-javaagent:x.jar=y'"),
            ("JDK_JAVA_OPTIONS", "@file"),
            ("ERL_AFLAGS", "-args_file x"),
            ("PERL5OPT", "-w MX"),
            ("RUBYOPT", "-wrx"),
            ("RUBYOPT", "-KErx"),
            ("PS4", "$(date)"),
        ] {
            assert!(is_restricted(name, value), "{name}={value}");
        }
    }

    #[test]
    fn manual_lists_every_variable_and_option() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../design/agent.md");
        let page = std::fs::read_to_string(page).unwrap();
        let lists = [FORBIDDEN, NODE_OPTIONS, JAVA_OPTIONS, ERLANG_OPTIONS];
        for name in RESTRICTED.iter().map(|(names, _)| *names).chain(lists).flatten() {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
