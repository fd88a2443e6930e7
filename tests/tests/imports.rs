//! Finds the imports within the node or the runtime, for the tests of its layers.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The value of `top` for the root of `pogo-runtime`. Any other value is a top-level module of `pogo-core`.
pub(crate) const RUNTIME: &str = "pogo_runtime";

/// Returns the directory of the module `top`.
pub(crate) fn root(top: &str) -> PathBuf {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");

    if top == RUNTIME {
        workspace.join("pogo-runtime/src")
    } else {
        workspace.join("pogo-core/src").join(top)
    }
}

/// Returns every path that begins with `crate`, `super` or `self`. Expands the braces of `use` declarations.
pub(crate) fn paths_in(source: &str) -> Vec<Vec<String>> {
    let lines = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    let code = lines.collect::<Vec<_>>().join(" ");
    let mut paths = Vec::new();
    let mut prefixes = Vec::<String>::new();
    let mut path = String::new();
    for character in code.chars() {
        if character.is_alphanumeric() || "_:*".contains(character) {
            path.push(character);
            continue;
        }
        let full = prefixes.concat() + path.as_str();
        if character == '{' && path.ends_with("::") {
            prefixes.push(path.clone());
        } else if !path.is_empty()
            && ["crate::", "super::", "self::"].iter().any(|it| full.starts_with(it))
        {
            paths.push(full.split("::").map(str::to_owned).collect());
        }
        if character == '}' {
            prefixes.pop();
        }
        path.clear();
    }
    paths
}

/// Returns a path in the module `from` relative to `top`, or `None` if it leads elsewhere.
fn resolve(top: &str, from: &str, path: &[String]) -> Option<String> {
    let mut resolved: Vec<&str> = [top].into_iter().chain(from.split("::")).collect();
    for segment in path {
        match segment.as_str() {
            "crate" => resolved.truncate(usize::from(top == RUNTIME)),
            "super" => _ = resolved.pop(),
            "self" => {}
            name => resolved.push(name),
        }
    }
    resolved.join("::").strip_prefix(&format!("{top}::")).map(str::to_owned)
}

/// Returns each import of a module below `top` and of its submodules, with the importer. Both are relative to `top`.
/// Skips tests.
pub(crate) fn imports(top: &str, module: &str) -> Vec<(String, String)> {
    let directory = root(top).join(module.replace("::", "/"));
    let file =
        if directory.is_dir() { directory.join("mod.rs") } else { directory.with_extension("rs") };
    let source = fs::read_to_string(file).expect(module);
    let paths = paths_in(source.split("\nmod tests {").next().unwrap());
    let mut all: Vec<_> = paths
        .iter()
        .filter_map(|it| Some((module.to_owned(), resolve(top, module, it)?)))
        .collect();
    for entry in fs::read_dir(directory).into_iter().flatten() {
        let name = entry.unwrap().path().file_stem().unwrap().to_str().unwrap().to_owned();
        if name != "mod" && name != "tests" {
            all.extend(imports(top, &format!("{module}::{name}")));
        }
    }
    all
}

#[test]
fn nested_relative_and_inline_paths_are_found() {
    let source = "use crate::{id::Kind, node::{Node, table::{self, Children}}};\n\
        // crate::node::comment\n\
        fn f() { super::super::session::flush(); }";
    let found: Vec<_> =
        paths_in(source).iter().filter_map(|it| resolve("node", "child::view", it)).collect();
    assert_eq!(found, ["Node", "table", "table::Children", "session::flush"]);
}
