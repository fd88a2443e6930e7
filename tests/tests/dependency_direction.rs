//! Checks the dependencies between workspace crates, and that the core has no impure dependencies.
//!
//! A crate may depend only on the lower layers listed for it in [`LAYERS`]. A crate that is missing
//! from the table fails the test.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package};

const CORE: &[&str] = &["pogo-core"];
const BACKEND_SUPPORT: &[&str] = &["pogo-backend"];
const MEMORY: &[&str] = &["pogo-membership-memory"];
/// The runtime, and the crates that it builds on.
const RUNTIME: &[&str] = &["pogo-runtime", "pogo-membership-memory", "pogo-backend", "pogo-core"];
const GOSSIP: &[&str] = &["pogo-gossip"];
const NET: &[&str] = &["pogo-net"];
const BACKENDS: &[&str] = &[
    "pogo-membership-gossip",
    "pogo-membership-etcd",
    "pogo-membership-postgres",
    "pogo-membership-redis",
    "pogo-membership-libp2p",
];

/// Every crate that the workspace may have, with the groups of crates that it may use. Highest first.
const LAYERS: &[(&str, &[&[&str]])] = &[
    (
        "pogo-tests",
        &[
            &["pogo-examples", "pogo-cli", "pogo", "pogo-sim", "pogo-conformance"],
            BACKENDS,
            RUNTIME,
        ],
    ),
    ("pogo-fault-tests", &[&["pogo"], CORE]),
    ("pogo-mistakes", &[&["pogo"]]),
    ("pogo-examples", &[&["pogo", "pogo-sim", "pogo-conformance"], BACKENDS, NET, RUNTIME]),
    ("pogo-cli", &[&["pogo", "pogo-lab", "pogo-http"], BACKENDS, NET, RUNTIME]),
    ("pogo-lab", &[&["pogo-sim"], CORE]),
    ("pogo", &[&["pogo-http", "pogo-schedule", "pogo-entity", "pogo-macros"], BACKENDS, RUNTIME]),
    ("pogo-http", &[&["pogo-schedule", "pogo-entity", "pogo-macros"], NET, RUNTIME]),
    ("pogo-sim", &[&["pogo-schedule", "pogo-entity"], GOSSIP, RUNTIME]),
    ("pogo-schedule", &[RUNTIME]),
    ("pogo-entity", &[&["pogo-macros"], RUNTIME]),
    ("pogo-test-support", &[RUNTIME]),
    ("pogo-runtime", &[MEMORY, BACKEND_SUPPORT, CORE]),
    ("pogo-conformance", &[CORE]),
    ("pogo-membership-gossip", &[GOSSIP, NET, BACKEND_SUPPORT, CORE]),
    ("pogo-membership-etcd", &[NET, BACKEND_SUPPORT, CORE]),
    ("pogo-membership-postgres", &[NET, BACKEND_SUPPORT, CORE]),
    ("pogo-membership-redis", &[NET, BACKEND_SUPPORT, CORE]),
    ("pogo-membership-libp2p", &[GOSSIP, NET, BACKEND_SUPPORT, CORE]),
    ("pogo-gossip", &[BACKEND_SUPPORT, CORE]),
    ("pogo-net", &[BACKEND_SUPPORT, CORE]),
    ("pogo-membership-memory", &[BACKEND_SUPPORT, CORE]),
    ("pogo-backend", &[CORE]),
    ("pogo-macros", &[]),
    ("pogo-core", &[]),
];

/// The crates that any crate may use as dev-dependencies.
const TEST_ONLY: &[&str] = &[
    "pogo-sim",
    "pogo-conformance",
    "pogo-test-support",
    "pogo-runtime",
    "pogo-membership-memory",
];

/// Runtime, clock and randomness crates that the core may use only with the `runtime` feature.
const IMPURE: &[&str] = &[
    "tokio",
    "async-std",
    "smol",
    "mio",
    "socket2",
    "getrandom",
    "rand",
    "rand_core",
    "fastrand",
    "chrono",
    "jiff",
    "time",
    "instant",
    "web-time",
    "quanta",
    "coarsetime",
];

fn workspace() -> Metadata {
    MetadataCommand::new().no_deps().exec().expect("cargo metadata of the workspace")
}

fn allowed(package: &Package) -> BTreeSet<&'static str> {
    let (_, groups) = LAYERS
        .iter()
        .find(|(name, _)| *name == package.name.as_str())
        .unwrap_or_else(|| panic!("{} has no layer: add it to LAYERS", package.name));
    groups.iter().flat_map(|group| group.iter().copied()).collect()
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let metadata = workspace();
    let members: BTreeMap<&str, &Package> = metadata
        .workspace_packages()
        .into_iter()
        .map(|package| (package.name.as_str(), package))
        .collect();
    assert!(members.contains_key("pogo-core"), "no pogo-core among {:?}", members.keys());

    let mut wrong = Vec::new();
    for (name, package) in &members {
        let allowed = allowed(package);
        for dependency in
            package.dependencies.iter().filter(|it| members.contains_key(it.name.as_str()))
        {
            let target = dependency.name.as_str();
            let for_tests =
                dependency.kind == DependencyKind::Development && TEST_ONLY.contains(&target);
            // A crate may name itself to switch on its own features for its tests.
            if !allowed.contains(target) && !for_tests && target != *name {
                wrong.push(format!("{name} -> {target}"));
            }
        }
    }
    assert!(wrong.is_empty(), "dependencies that violate the layering: {wrong:?}");
}

#[test]
fn layer_table_allows_no_upward_dependency() {
    let rank =
        |name: &str| LAYERS.iter().position(|(layer, _)| *layer == name).expect("layer not found");
    for (name, groups) in LAYERS {
        for target in groups.iter().flat_map(|group| group.iter()) {
            assert!(rank(name) < rank(target), "{name} -> {target} points up in LAYERS");
        }
    }
}

fn dependencies_without_default_features(package: &str) -> BTreeSet<String> {
    dependencies(&["-p", package, "--no-default-features", "-e", "normal", "--target", "all"])
}

/// Returns the crates that Cargo compiles with these options.
fn dependencies(options: &[&str]) -> BTreeSet<String> {
    // `cargo metadata` resolves the features of all members together; only `cargo tree -p` shows this build alone.
    let tree = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix", "none", "--format", "{p}"])
        .args(options)
        .current_dir(workspace().workspace_root)
        .output()
        .expect("cargo tree");
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));

    let text = String::from_utf8(tree.stdout).expect("cargo tree prints UTF-8");
    let reached: BTreeSet<_> =
        text.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect();
    assert!(reached.contains("serde"), "cargo tree shows no dependency at all:\n{text}");
    reached
}

#[test]
fn core_without_runtime_depends_on_no_runtime_clock_or_randomness() {
    let reached = dependencies_without_default_features("pogo-core");
    let impure: Vec<_> = IMPURE.iter().filter(|name| reached.contains(**name)).collect();
    assert!(impure.is_empty(), "pogo-core without `runtime` depends on {impure:?}");
}

#[test]
fn demo_compiles_only_what_it_runs() {
    let reached = dependencies_without_default_features("pogo-cli");
    for name in
        ["etcd-client", "libp2p", "pogo-sim", "ratatui", "redis", "serde-saphyr", "tokio-postgres"]
    {
        assert!(!reached.contains(name), "the README's first command compiles {name}");
    }
}

#[test]
fn default_install_compiles_no_simulator() {
    let reached = dependencies(&["-p", "pogo-cli", "-e", "normal"]);

    for name in ["pogo-lab", "pogo-sim"] {
        assert!(!reached.contains(name), "a default `cargo install` compiles {name}");
    }
}

#[test]
fn plain_cargo_test_and_hello_compile_no_optional_backend() {
    for options in [&[][..], &["-p", "pogo-examples"]] {
        let reached = dependencies(options);

        for name in ["etcd-client", "libp2p", "redis", "rusqlite", "tokio-postgres"] {
            assert!(!reached.contains(name), "a build with {options:?} compiles {name}");
        }
    }
}

#[test]
fn each_store_feature_enables_only_its_own_crypto_provider() {
    for (features, expected) in [
        ("etcd", "aws_lc_rs"),
        ("redis", "aws_lc_rs"),
        ("postgres", "aws_lc_rs"),
        ("postgres-ring", "ring"),
        ("etcd-ring", "ring"),
        ("redis-ring", "ring"),
    ] {
        let tree = Command::new(env!("CARGO"))
            .args(["tree", "--locked", "-p", "pogo", "--features", features, "-e", "normal"])
            .args(["--invert", "rustls", "--depth", "0", "--format", "{f}"])
            .output()
            .expect("cargo tree");
        assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));

        let text = String::from_utf8(tree.stdout).expect("cargo tree prints UTF-8");
        let providers: Vec<_> =
            text.trim().split(',').filter(|it| matches!(*it, "aws_lc_rs" | "ring")).collect();
        assert_eq!(providers, [expected], "{features}");
    }
}

#[test]
fn every_crate_keeps_the_workspace_lints() {
    for package in workspace().workspace_packages() {
        let manifest =
            std::fs::read_to_string(&package.manifest_path).expect("a readable manifest");
        assert!(
            manifest.contains("[lints]\nworkspace = true"),
            "{} has its own lints",
            package.name
        );
    }
}
