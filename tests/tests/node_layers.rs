//! Checks the imports between the modules of `pogo-core/src/node`, as `architecture.md` describes them.

use std::{collections::BTreeSet, fs};

use crate::imports::{imports, paths_in, root};

/// The modules below the node, lowest layer first. Each may import only its own layer and earlier ones.
const LAYERS: &[&[&str]] = &[
    &["wire"],
    &["cluster"],
    &["failures::attribution"],
    &["takeover"],
    &["register"],
    &["send_queue"],
    &["disruption"],
    &["child"],
    &["table"],
    &["features::balance::planning"],
    &["features::sets"],
];

/// Returns the data types of the public interface, such as `Output`. Every layer may use them.
fn public_types() -> Vec<String> {
    let source = fs::read_to_string(root("node").join("mod.rs")).unwrap();
    let exports =
        source.split("\npub use ").skip(1).map(|it| it.split_inclusive(';').next().unwrap());
    exports.flat_map(paths_in).filter_map(|mut it| it.pop()).filter(|it| it != "Inspect").collect()
}

#[test]
fn modules_below_the_node_import_no_higher_layer() {
    let mut allowed = public_types();
    for layer in LAYERS {
        allowed.extend(layer.iter().map(ToString::to_string));
        for (module, path) in layer.iter().flat_map(|it| imports("node", it)) {
            let is_within =
                |allowed: &String| format!("{path}::").starts_with(&format!("{allowed}::"));
            assert!(allowed.iter().any(is_within), "{module} imports {path}");
        }
    }
    assert!(!allowed.contains(&"Node".to_owned()));
}

#[test]
fn state_and_stop_call_no_other_machine() {
    for (machine, other) in [("child::state", "child::stop"), ("child::stop", "child::state")] {
        for (module, path) in imports("node", machine) {
            let is_machine = ["child::run", "child::responses", "child::*", other]
                .iter()
                .any(|it| path.starts_with(it));
            assert!(!is_machine, "{module} imports {path}");
        }
    }
}

#[test]
fn files_of_state_import_each_other_without_a_cycle() {
    assert_no_cycle("child::state");
}

#[test]
fn files_of_decision_import_each_other_without_a_cycle() {
    assert_no_cycle("decision");
}

fn assert_no_cycle(directory: &str) {
    let all = imports("node", directory);
    let modules: BTreeSet<&str> = all.iter().map(|(module, _)| module.as_str()).collect();
    // An import of a re-exported item counts as one of the module that exports it.
    let module_of = |path: &str| {
        let contains = |it: &&&str| path.strip_prefix(**it).is_some_and(|it| it.starts_with("::"));
        modules.iter().filter(contains).max_by_key(|it| it.len()).copied()
    };
    let mut edges: BTreeSet<(&str, &str)> = all
        .iter()
        .filter_map(|(module, path)| Some((module.as_str(), module_of(&format!("{path}::"))?)))
        .filter(|(from, to)| from != to)
        .collect();
    assert!(edges.len() > 3, "the imports were not recognized: {edges:?}");
    // Remove the imports of modules that import nothing, until only cycles remain.
    loop {
        let importers: BTreeSet<&str> = edges.iter().map(|(from, _)| *from).collect();
        let before = edges.len();
        edges.retain(|(_, to)| importers.contains(to));
        if edges.len() == before {
            break;
        }
    }
    assert!(edges.is_empty(), "these imports are part of a cycle or lead to one: {edges:?}");
}
