//! Checks the documentation against the code: links, file paths, rule numbers, log targets,
//! limits and mutants.
//!
//! `scripts/test.sh links` compiles this file alone, so it may use only the standard library.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Markdown pages outside `docs/` and `design/`.
const PAGES: &[&str] = &[
    "README.md",
    "CONTRIBUTING.md",
    "CHANGELOG.md",
    "SECURITY.md",
    "UPGRADING.md",
    "docker/README.md",
    "examples/README.md",
    "examples/tenants/README.md",
    "pogo/README.md",
    "pogo-sim/MUTANTS.md",
    "pogo-sim/SCENARIOS.md",
    "tests/stored-data/README.md",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace").to_path_buf()
}

fn page(name: &str) -> String {
    std::fs::read_to_string(root().join(name)).unwrap_or_else(|e| panic!("{name}: {e}"))
}

/// Returns the paths of all files below `directory`, including images, relative to the workspace.
fn files_in(directory: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(root().join(directory)).expect("a readable directory") {
        let name = entry.expect("a readable entry").file_name();
        let path = format!("{directory}/{}", name.to_str().expect("a plain name"));
        if root().join(&path).is_dir() { found.extend(files_in(&path)) } else { found.push(path) }
    }
    found
}

fn pages() -> Vec<String> {
    let is_markdown = |name: &String| Path::new(name).extension().is_some_and(|it| it == "md");
    let listed = PAGES.iter().map(|&name| name.to_owned());
    listed.chain(files_in("docs")).chain(files_in("design")).filter(is_markdown).collect()
}

/// Returns the link anchors of a page's headings.
fn headings(text: &str) -> BTreeSet<String> {
    let titles = text.lines().filter(|line| line.starts_with('#'));
    let plain = titles.map(|line| line.trim_start_matches('#').trim().to_lowercase());
    plain
        .map(|title| title.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), ""))
        .map(|title| title.replace(' ', "-"))
        .collect()
}

/// Returns each substring between `open` and `close` on a single line.
fn between<'a>(text: &'a str, open: &'a str, close: char) -> impl Iterator<Item = &'a str> {
    text.lines().flat_map(move |line| {
        line.split(open).skip(1).filter_map(move |rest| rest.split(close).next())
    })
}

fn source_files(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).expect("a readable directory") {
        let path = entry.expect("a readable entry").path();
        if path.is_dir() {
            source_files(&path, found);
        } else if path.extension().is_some_and(|it| it == "rs") {
            found.push(path);
        }
    }
}

/// Returns the numbers of all words in `text` that consist of `letter` and a number, such as `R6`.
fn cited(text: &str, letter: char) -> BTreeSet<u32> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter_map(|word| word.strip_prefix(letter)?.parse().ok())
        .collect()
}

#[test]
fn every_link_resolves() {
    for name in pages() {
        let text = page(&name);
        let inline = between(&text, "](", ')');
        let named = text.lines().filter_map(|line| line.strip_prefix('[')?.split_once("]: "));
        let targets = inline.chain(named.map(|(_, target)| target));
        for target in targets.filter(|it| !it.starts_with("http")) {
            let (file, heading) = target.split_once('#').unwrap_or((target, ""));
            let here = root().join(&name);
            let there = if file.is_empty() { here } else { here.with_file_name(file) };
            assert!(there.exists(), "{name} links to {target}, which does not exist");
            let has_heading = heading.is_empty() || {
                let text = std::fs::read_to_string(there).expect("a page");
                headings(&text).contains(heading)
            };
            assert!(has_heading, "{name} links to {target}, and there is no such heading");
        }
    }
}

#[test]
fn tables_of_contents_list_every_page() {
    let all = pages();
    for (directory, index) in [("docs/", "SUMMARY.md"), ("design/", "README.md")] {
        let contents = page(&format!("{directory}{index}"));
        let names: Vec<&str> = all.iter().filter_map(|name| name.strip_prefix(directory)).collect();
        assert!(names.len() > 5, "only {names:?}");
        for name in names.into_iter().filter(|&name| name != index) {
            assert!(contents.contains(&format!("]({name})")), "{directory}{index} lacks {name}");
        }
    }
}

#[test]
fn readme_examples_are_doctests_of_the_pogo_crate() {
    // A packaged crate cannot include files from outside its directory, so it compiles a copy.
    let readme = page("README.md");
    let examples: Vec<_> = readme.split("```").filter(|it| it.starts_with("rust")).collect();
    for example in &examples {
        assert!(page("pogo/README.md").contains(example), "copy it to pogo/README.md: {example}");
    }
    let singleton = examples.first().expect("a Rust example");
    let (_, code) = singleton.split_once('\n').expect("several lines");
    let source = "examples/jobs/singleton.rs";
    assert!(page(source).ends_with(code), "copy it from {source}");
}

#[test]
fn crate_readme_shows_the_quick_start_example() {
    let source = page("examples/quick_start.rs");
    let (_header, code) = source.split_once(")]\n\n").expect("a header");
    assert!(page("pogo/README.md").contains(code), "copy it to pogo/README.md: {code}");
}

#[test]
fn kubernetes_update_outlasts_the_dns_cache_without_min_ready_seconds() {
    let manifest = page("packaging/kubernetes.yaml");
    let number =
        |text, key| between(text, key, ' ').find_map(|it| it.parse::<u32>().ok()).expect(key);
    let (_, probe) = manifest.split_once("readinessProbe:").expect("a readiness probe");
    let earlier_pods = number(&manifest, "replicas: ") - 1;
    assert!(earlier_pods * number(probe, "initialDelaySeconds: ") >= 30);
}

#[test]
fn every_file_that_the_pages_name_exists() {
    let mut checked = 0;
    for name in pages() {
        let text = page(&name);
        let mut inline: Vec<&str> =
            text.lines().flat_map(|line| line.split('`').skip(1).step_by(2)).collect();
        inline.retain(|it| it.contains('/') && !it.contains([' ', '<', '*', ':', '(']));
        // A leading slash marks an HTTP route or a path outside the repository.
        inline.retain(|it| !it.starts_with('/'));
        inline.retain(|it| root().join(it.split('/').next().unwrap_or_default()).is_dir());
        for path in inline {
            assert!(root().join(path).exists(), "{name} names {path}, which does not exist");
            checked += 1;
        }
    }
    assert!(checked > 20, "only {checked} paths found: are they still between backticks?");
}

const CORE_LIMITS: &str = "pogo-core/src/spec.rs";
const FILE_LIMITS: &str = "pogo-http/src/text/files.rs";

/// Each row of the manual's table of limits, with the file and the names of its constants.
const LIMITS: &[(&str, &str, &[&str])] = &[
    ("Child id", CORE_LIMITS, &["ID_BYTES"]),
    ("Kind, scope or cluster name", CORE_LIMITS, &["KIND_BYTES", "SCOPE_BYTES", "CLUSTER_BYTES"]),
    (
        "Member name, set name or application version",
        CORE_LIMITS,
        &["MEMBER_BYTES", "SET_BYTES", "VERSION_BYTES"],
    ),
    ("Labels", CORE_LIMITS, &["LABELS"]),
    ("Label key, label value or group name", CORE_LIMITS, &["LABEL_BYTES"]),
    ("Arguments of a child", CORE_LIMITS, &["ARGS_BYTES"]),
    ("Nesting of arguments", CORE_LIMITS, &["ARGS_DEPTH"]),
    ("Application status", CORE_LIMITS, &["FINDING_BYTES"]),
    ("Nesting of a status", CORE_LIMITS, &["FINDING_DEPTH"]),
    ("Published address", CORE_LIMITS, &["ENDPOINT_BYTES"]),
    ("Checkpoint or handed-over state", CORE_LIMITS, &["STATE_BYTES"]),
    ("State of an entity", "pogo-entity/src/space.rs", &["STATE_BYTES"]),
    ("Idempotency key", "pogo-entity/src/reference.rs", &["KEY_BYTES"]),
    ("Idempotency keys of an entity", "pogo-entity/src/entity.rs", &["MAX_KEYS"]),
    (
        "Running sharded entities per member",
        "pogo-runtime/src/host/mod.rs",
        &["DEFAULT_MAX_RUNNING"],
    ),
    ("Request or reply between members", CORE_LIMITS, &["CALL_BYTES"]),
    ("Pending requests of a child", CORE_LIMITS, &["CALLS_WAITING"]),
    ("Their size, if they come from other members", CORE_LIMITS, &["CALL_BYTES_WAITING"]),
    ("Children in a list with a revision", CORE_LIMITS, &["SET_CHILDREN"]),
    ("HTTP request body", "pogo-http/src/text/specs.rs", &["BODY_BYTES"]),
    ("Specs in an HTTP request", "pogo-http/src/text/specs.rs", &["BODY_SPECS"]),
    ("One spec in an HTTP request", "pogo-http/src/limits.rs", &["SPEC_BYTES"]),
    ("Spec file", FILE_LIMITS, &["SPECS"]),
    ("Agent settings file", FILE_LIMITS, &["SETTINGS"]),
    ("HTTP token file", FILE_LIMITS, &["TOKEN"]),
    ("Demo services file", FILE_LIMITS, &["SERVICES"]),
];

/// Evaluates an expression of numbers, the constants of `file`, `-` and `*`.
///
/// Some limits are private to their crates, so the test reads the source instead of importing them.
fn evaluate(file: &str, expression: &str) -> u32 {
    if let Some((left, right)) = expression.rsplit_once(" - ") {
        return evaluate(file, left) - evaluate(file, right);
    }
    if let Some((left, right)) = expression.rsplit_once(" * ") {
        return evaluate(file, left) * evaluate(file, right);
    }
    if let Some(name) = expression.strip_prefix("limits::") {
        return evaluate(CORE_LIMITS, name);
    }
    if let Ok(number) = expression.replace('_', "").parse() {
        return number;
    }
    let source = page(file);
    let start = format!("const {expression}: ");
    let definition = between(&source, &start, ';').find_map(|it| it.split_once(" = "));
    let (_, value) = definition.unwrap_or_else(|| panic!("{file} has no constant {expression}"));
    evaluate(file, value)
}

#[test]
fn table_of_limits_matches_the_code() {
    let manual = page("docs/getting-started/limits.md");
    let rows = manual.lines().filter(|line| line.starts_with("| ")).skip(1);
    assert_eq!(rows.count(), LIMITS.len(), "each row needs an entry in LIMITS");
    for (item, file, constants) in LIMITS {
        let start = format!("| {item} | ");
        let cell = between(&manual, &start, '|').next().expect(item).replace(',', "");
        let (number, unit) = cell.split_once(' ').expect("a space after the number");
        let factor = match unit.trim() {
            "" | "bytes" => 1.0,
            "KiB" => 1024.0,
            "MiB" => 1024.0 * 1024.0,
            other => panic!("{item}: unknown unit {other}"),
        };
        for constant in *constants {
            let in_code = f64::from(evaluate(file, constant)) / factor;
            assert_eq!(number, in_code.to_string(), "{item}: {constant} in {file}");
        }
    }
}

/// Returns whether a line of code declares a public item, field or enum variant.
fn is_public(code: &str) -> bool {
    let code = code.trim_start();
    code.starts_with("pub ") || code.starts_with(|c: char| c.is_ascii_uppercase())
}

/// Source paths whose items the `pogo` crate re-exports.
const REEXPORTED: &[&str] = &[
    "pogo-core/src/id.rs",
    "pogo-core/src/membership",
    "pogo-core/src/node/interface/event.rs",
    "pogo-core/src/node/interface/input.rs",
    "pogo-core/src/node/interface/inspect.rs",
    "pogo-core/src/node/interface/request.rs",
    "pogo-core/src/placement",
    "pogo-core/src/record.rs",
    "pogo-core/src/spec.rs",
    "pogo-core/src/time",
    "pogo-membership-memory/src/backend.rs",
    "pogo-membership-memory/src/config.rs",
    "pogo-membership-memory/src/fault_handle.rs",
    "pogo-runtime/src/builder/mod.rs",
    "pogo-runtime/src/child/context.rs",
    "pogo-runtime/src/child/definition.rs",
    "pogo-runtime/src/error.rs",
    "pogo-runtime/src/handle/child_ref.rs",
    "pogo-runtime/src/handle/children.rs",
    "pogo-runtime/src/handle/events.rs",
    "pogo-runtime/src/handle/leaving.rs",
    "pogo-runtime/src/handle/listing.rs",
    "pogo-runtime/src/handle/members.rs",
    "pogo-runtime/src/handle/monitoring.rs",
    "pogo-runtime/src/handle/supervisor.rs",
    "pogo-runtime/src/messages/events/mod.rs",
    "pogo-runtime/src/metrics/mod.rs",
    "pogo-runtime/src/simulation/child_runner.rs",
];

#[test]
fn public_api_docs_cite_no_rule_numbers() {
    let mut files = Vec::new();
    for shown in REEXPORTED {
        let path = root().join(shown);
        if path.is_dir() { source_files(&path, &mut files) } else { files.push(path) }
    }
    let mut seen = 0;
    for file in files {
        let text = std::fs::read_to_string(&file).expect("UTF-8 source");
        let mut docs = String::new();
        for line in text.lines() {
            if let Some(doc) = line.trim_start().strip_prefix("///") {
                docs += doc;
            } else if !line.trim_start().starts_with("#[") {
                let cites = is_public(line) && !cited(&docs, 'R').is_empty();
                assert!(!cites, "{}: {docs:?} of {line:?}", file.display());
                seen += usize::from(is_public(line) && !docs.is_empty());
                docs.clear();
            }
        }
    }
    assert!(seen > 500, "only {seen} documented items found");
}

/// Source directories that must log under a stable `tracing` target.
const LOGS: &[&str] = &[
    "pogo-backend/src",
    "pogo-gossip/src",
    "pogo-http/src",
    "pogo-membership-etcd/src",
    "pogo-membership-gossip/src",
    "pogo-membership-libp2p/src",
    "pogo-membership-postgres/src",
    "pogo-membership-redis/src",
    "pogo-runtime/src",
    "pogo-schedule/src",
];

#[test]
fn every_log_statement_uses_a_documented_target() {
    let manual = page("docs/production/metrics.md");
    for target in [
        "pogo::cluster",
        "pogo::supervisor",
        "pogo::supervisor::join",
        "pogo::gossip",
        "pogo::libp2p",
        "pogo::etcd",
        "pogo::postgres",
        "pogo::redis",
    ] {
        assert!(manual.contains(&format!("| `{target}` |")), "{target} is not explained");
    }
    for directory in LOGS {
        let mut files = Vec::new();
        source_files(&root().join(directory), &mut files);
        let mut seen = 0;
        for file in files {
            let text = std::fs::read_to_string(&file).expect("UTF-8 source");
            for level in ["error", "warn", "info", "debug", "trace"] {
                for rest in text.split(&format!("tracing::{level}!(")).skip(1) {
                    assert!(
                        ["target: LOG,", "target: JOIN_LOG,"]
                            .iter()
                            .any(|it| rest.trim_start().starts_with(it)),
                        "{}: {level}!",
                        file.display()
                    );
                    seen += 1;
                }
            }
        }
        assert!(seen > 1, "no log statements found in {directory}");
    }
}

#[test]
fn every_rule_that_the_code_cites_is_explained() {
    let algorithm: String = files_in("design/algorithm")
        .iter()
        .filter(|name| !name.ends_with("/proofs.md"))
        .map(|name| page(name))
        .collect();
    let explained: BTreeSet<u32> =
        between(&algorithm, "## R", ' ').filter_map(|it| it.parse().ok()).collect();
    assert_eq!(explained, (1..=54).collect(), "rules in design/algorithm");

    let mut files = Vec::new();
    for directory in [
        "pogo-core",
        "pogo-backend",
        "pogo-membership-memory",
        "pogo-runtime",
        "pogo",
        "pogo-sim",
        "pogo-lab",
        "pogo-cli",
        "examples",
        "tests",
    ] {
        source_files(&root().join(directory), &mut files);
    }
    assert!(files.len() > 20, "only {} source files found", files.len());
    for file in files {
        let text = std::fs::read_to_string(&file).expect("UTF-8 source");
        let unknown: Vec<_> = cited(&text, 'R').difference(&explained).copied().collect();
        assert!(unknown.is_empty(), "{} cites {unknown:?}, which are not rules", file.display());
    }
}

#[test]
fn backend_mutants_match_the_documented_table() {
    let mut files = Vec::new();
    let others = [
        "pogo-core/src",
        "pogo-entity/src",
        "pogo-membership-memory/src",
        "pogo-net/src",
        "pogo-sim/src",
    ];
    for directory in LOGS.iter().chain(&others) {
        source_files(&root().join(directory), &mut files);
    }
    let read = |file| std::fs::read_to_string(file).expect("UTF-8 source");
    let code: String = files.iter().map(read).collect();
    let for_simulator = page("pogo-sim/MUTANTS.md");
    let for_tests = page("design/mutation-tests.md");
    let mut planted: BTreeSet<&str> = between(&code, "is_mutated(\"", '"').collect();
    planted.retain(|name| !for_simulator.contains(&format!("\n| {name} |")));
    let rows = for_tests.lines().filter(|line| line.ends_with("` |"));
    let rows: BTreeSet<&str> =
        rows.filter_map(|row| row.split('|').nth(1)).map(str::trim).collect();
    assert_eq!(planted, rows);
}
