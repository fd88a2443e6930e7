//! The prose keeps up with the code: what it names is there, and every rule that the code cites is explained.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The pages that stand elsewhere than in `docs/`.
const PAGES: &[&str] = &[
    "README.md",
    "CONTRIBUTING.md",
    "CHANGELOG.md",
    "pogo/README.md",
    "pogo-sim/MUTANTS.md",
    "pogo-sim/SCENARIOS.md",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace").to_path_buf()
}

fn page(name: &str) -> String {
    std::fs::read_to_string(root().join(name)).unwrap_or_else(|e| panic!("{name}: {e}"))
}

/// The pages in `docs/`.
fn manual() -> Vec<String> {
    let folder = std::fs::read_dir(root().join("docs")).expect("a readable folder");
    let names = folder.map(|entry| entry.expect("a readable entry").file_name());
    names.map(|name| format!("docs/{}", name.to_str().expect("a plain name"))).collect()
}

fn pages() -> Vec<String> {
    PAGES.iter().map(|&name| name.to_owned()).chain(manual()).collect()
}

/// What links call the headings of a page.
fn headings(text: &str) -> BTreeSet<String> {
    let titles = text.lines().filter(|line| line.starts_with('#'));
    let plain = titles.map(|line| line.trim_start_matches('#').trim().to_lowercase());
    plain
        .map(|title| title.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), ""))
        .map(|title| title.replace(' ', "-"))
        .collect()
}

/// The texts between `open` and `close`, within one line.
fn between<'a>(text: &'a str, open: &'a str, close: char) -> impl Iterator<Item = &'a str> {
    text.lines().flat_map(move |line| {
        line.split(open).skip(1).filter_map(move |rest| rest.split(close).next())
    })
}

fn source_files(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a readable folder") {
        let path = entry.expect("a readable entry").path();
        if path.is_dir() {
            source_files(&path, found);
        } else if path.extension().is_some_and(|it| it == "rs") {
            found.push(path);
        }
    }
}

/// `R` and `S` with a number, as in `R6` or `S13`, where they stand as words of their own.
fn cited(text: &str, letter: char) -> BTreeSet<u32> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter_map(|word| word.strip_prefix(letter)?.parse().ok())
        .collect()
}

#[test]
fn every_link_leads_somewhere() {
    for name in pages() {
        let text = page(&name);
        let inline = between(&text, "](", ')');
        let named = text.lines().filter_map(|line| line.strip_prefix('[')?.split_once("]: "));
        let targets = inline.chain(named.map(|(_, target)| target));
        for target in targets.filter(|it| !it.starts_with("http")) {
            let (file, heading) = target.split_once('#').unwrap_or((target, ""));
            let here = root().join(&name);
            let there = if file.is_empty() { here } else { here.with_file_name(file) };
            assert!(there.exists(), "{name} links to {target}, which is not there");
            let is_there = heading.is_empty() || {
                let text = std::fs::read_to_string(there).expect("a page");
                headings(&text).contains(heading)
            };
            assert!(is_there, "{name} links to {target}, and there is no such heading");
        }
    }
}

#[test]
fn readme_leads_to_every_page_of_the_manual() {
    let readme = page("README.md");
    let manual = manual();
    assert!(manual.len() > 5, "only {manual:?}");
    for name in manual {
        assert!(readme.contains(&format!("]({name})")), "the README does not link to {name}");
    }
}

#[test]
fn every_file_that_the_pages_name_exists() {
    let mut checked = 0;
    for name in pages() {
        let text = page(&name);
        let mut inline: Vec<&str> =
            text.lines().flat_map(|line| line.split('`').skip(1).step_by(2)).collect();
        inline.retain(|it| it.contains('/') && !it.contains([' ', '<', '*', ':', '(']));
        // What begins with a slash is a path of an address, or of a reader's machine.
        inline.retain(|it| !it.starts_with('/'));
        inline.retain(|it| root().join(it.split('/').next().unwrap_or_default()).is_dir());
        for path in inline {
            assert!(root().join(path).exists(), "{name} names {path}, which is not there");
            checked += 1;
        }
    }
    assert!(checked > 20, "only {checked} paths found: are they still between backticks?");
}

/// Whether a line of code is what readers of the API's pages see: an item, a field or a variant.
fn is_public(code: &str) -> bool {
    let code = code.trim_start();
    code.starts_with("pub ") || code.starts_with(|c: char| c.is_ascii_uppercase())
}

/// What `pogo` shows of the core.
const SHOWN: &[&str] = &[
    "id.rs",
    "membership",
    "memory/backend.rs",
    "memory/config.rs",
    "memory/switches.rs",
    "node/event.rs",
    "node/input.rs",
    "node/inspect.rs",
    "node/request.rs",
    "placement",
    "record.rs",
    "runtime/builder.rs",
    "runtime/child.rs",
    "runtime/child_runner.rs",
    "runtime/context.rs",
    "runtime/error.rs",
    "runtime/events.rs",
    "runtime/listing.rs",
    "runtime/metrics.rs",
    "runtime/supervisor.rs",
    "spec.rs",
    "time",
];

#[test]
fn pages_of_the_api_say_the_thing_itself_and_cite_no_rule() {
    let mut files = Vec::new();
    for shown in SHOWN {
        let path = root().join("pogo-core/src").join(shown);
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

/// Where lines of the log are written under targets of their own.
const LOGS: &[&str] = &[
    "pogo-core/src",
    "pogo-gossip/src",
    "pogo-http/src",
    "pogo-membership-etcd/src",
    "pogo-membership-gossip/src",
    "pogo-membership-libp2p/src",
    "pogo-membership-redis/src",
];

#[test]
fn every_line_of_the_log_stands_under_a_target_that_the_manual_names() {
    let library = page("docs/library.md");
    for target in ["pogo::supervisor", "pogo::gossip", "pogo::libp2p", "pogo::etcd", "pogo::redis"]
    {
        assert!(library.contains(&format!("| `{target}` |")), "{target} is not explained");
    }
    for folder in LOGS {
        let mut files = Vec::new();
        source_files(&root().join(folder), &mut files);
        let mut seen = 0;
        for file in files {
            let text = std::fs::read_to_string(&file).expect("UTF-8 source");
            for level in ["error", "warn", "info", "debug", "trace"] {
                for rest in text.split(&format!("tracing::{level}!(")).skip(1) {
                    assert!(
                        rest.trim_start().starts_with("target: LOG,"),
                        "{}: {level}!",
                        file.display()
                    );
                    seen += 1;
                }
            }
        }
        assert!(seen > 1, "no line of the log is found in {folder}");
    }
}

#[test]
fn every_rule_that_the_code_cites_is_explained() {
    let algorithm = page("docs/algorithm.md");
    let explained: BTreeSet<u32> =
        between(&algorithm, "### R", ' ').filter_map(|it| it.parse().ok()).collect();
    assert_eq!(explained, (1..=29).collect(), "rules that docs/algorithm.md explains");

    let mut files = Vec::new();
    for folder in ["pogo-core", "pogo", "pogo-sim", "pogo-cli", "examples", "tests"] {
        source_files(&root().join(folder), &mut files);
    }
    assert!(files.len() > 20, "only {} source files found", files.len());
    for file in files {
        let text = std::fs::read_to_string(&file).expect("UTF-8 source");
        let unknown: Vec<_> = cited(&text, 'R').difference(&explained).copied().collect();
        assert!(unknown.is_empty(), "{} cites {unknown:?}, which are no rules", file.display());
    }
}

#[test]
fn every_fault_that_is_planted_in_a_backend_has_its_row_and_every_row_its_fault() {
    let mut files = Vec::new();
    for folder in LOGS.iter().filter(|it| !it.starts_with("pogo-core")) {
        source_files(&root().join(folder), &mut files);
    }
    let read = |file| std::fs::read_to_string(file).expect("UTF-8 source");
    let code: String = files.iter().map(read).collect();
    let (for_laws, for_tests) = (page("pogo-sim/MUTANTS.md"), page("docs/planted-faults.md"));
    let mut planted: BTreeSet<&str> = between(&code, "planted(\"", '"').collect();
    planted.retain(|name| !for_laws.contains(&format!("\n| {name} |")));
    let rows = for_tests.lines().filter(|line| line.ends_with("` |"));
    let rows: BTreeSet<&str> =
        rows.filter_map(|row| row.split('|').nth(1)).map(str::trim).collect();
    assert_eq!(planted, rows);
}
