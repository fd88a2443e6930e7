//! Checks the imports between the modules of `pogo-core/src/runtime`, as `architecture.md` describes them.

use std::{collections::BTreeSet, fs};

use crate::imports::{imports, root};

/// The modules of the runtime, lowest layer first. Each may import only its own layer and earlier ones.
const LAYERS: &[&[&str]] = &[
    &["primitives", "error", "metrics"],
    &["messages"],
    &["child"],
    &["calls"],
    &["handle"],
    &["operations"],
    &["driver"],
    &["builder", "simulation"],
    &["internal"],
];

/// The imports that point upwards, each with the importing module. `architecture.md` gives the reasons.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("child::context", "handle::supervisor::Supervisor"),
    ("child::run", "handle::supervisor::Supervisor"),
];

/// A re-export of `runtime` is in no layer, so importing one fails this test too.
#[test]
fn only_the_exceptions_import_a_higher_layer() {
    let mut allowed = Vec::new();
    let mut upwards = BTreeSet::new();
    for layer in LAYERS {
        allowed.extend_from_slice(layer);
        let all = layer.iter().flat_map(|it| imports("runtime", it));
        upwards
            .extend(all.filter(|(_, path)| !allowed.contains(&path.split("::").next().unwrap())));
    }
    let upwards: Vec<_> = upwards.iter().map(|(from, path)| (&**from, &**path)).collect();
    assert_eq!(upwards, EXCEPTIONS);
}

#[test]
fn every_module_is_in_a_layer() {
    let mut entries = BTreeSet::new();
    for entry in fs::read_dir(root("runtime")).unwrap() {
        entries.insert(entry.unwrap().path().file_stem().unwrap().to_str().unwrap().to_owned());
    }
    let listed = LAYERS.concat().into_iter().chain(["mod"]).map(str::to_owned).collect();
    assert_eq!(entries, listed);
    assert!(entries.len() <= 13, "put the new module in one of the groups");
}
