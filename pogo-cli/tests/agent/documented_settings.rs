//! Checks that the examples in `docs/agent/settings.md` work and that the page lists every key.

use std::{fs, path::Path};

use pogo_cli::{demo_services, text};
use serde_json::{Value, json};

use super::process::{Agent, pogo};

fn page() -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/agent/settings.md");
    fs::read_to_string(path).unwrap()
}

/// Returns the page's code blocks in the given language.
fn blocks(language: &str) -> Vec<String> {
    let page = page();
    let parts = page.split("\n```");
    // Every second part is code.
    let code = parts.skip(1).step_by(2).filter_map(|part| part.split_once('\n'));
    code.filter(|(named, _)| *named == language).map(|(_, code)| code.to_owned()).collect()
}

fn written(name: &str, text: &str) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(name);
    fs::write(&path, text).unwrap();
    (dir, path.to_str().unwrap().to_owned())
}

#[cfg(unix)]
#[test]
fn agent_accepts_the_documented_examples() {
    let blocks = blocks("toml");
    let [settings] = &blocks[..] else { panic!("{blocks:?}") };
    let (_dir, file) = written("pogo.toml", settings);
    // Override the configured addresses, which may be in use on this machine.
    let free = ["--http", "127.0.0.1:0", "--backend", "memory://page"];
    let agent = Agent::spawn(pogo(&["agent", "--json", "--config", &file]).args(free));
    assert_eq!(agent.name, "shop-1");
    let me = &agent.get("/v1/members").json()[0];
    assert_eq!((&me["weight"], &me["labels"]["disk"]), (&json!(2), &json!("ssd")));

    let mut started = 0;
    for block in self::blocks("json") {
        let (_dir, file) = written("specs.json", &block);
        for spec in text::read_specs(Path::new(&file)).unwrap() {
            let mut spec = serde_json::to_value(pogo_http::text::spec(spec).unwrap()).unwrap();
            let id = spec.as_object_mut().unwrap().remove("id").unwrap();
            agent.run_child(&id.as_str().unwrap().replace('/', "%2F"), &spec);
            started += 1;
        }
    }
    assert_eq!(started, 4);
}

#[test]
fn documented_services_example_is_parsed() {
    let blocks = blocks("toml services");
    let [text] = &blocks[..] else { panic!("{blocks:?}") };
    let (_dir, file) = written("services.toml", text);
    assert_eq!(demo_services::read(Path::new(&file)).unwrap().len(), 2);
}

/// Extracts the expected field names from an "unknown field" error.
fn known(refusal: &str) -> Vec<&str> {
    let (_, known) = refusal.split_once("expected").unwrap_or_else(|| panic!("{refusal}"));
    known.split('`').skip(1).step_by(2).collect()
}

#[test]
fn every_key_is_documented() {
    let page = page();
    let mut keys: Vec<String> = Vec::new();
    for table in [
        "[nothing]",
        "[membership]\nx = 1",
        "[agent]\nx = 1",
        "[command]\nx = 1",
        "[restart]\nx = 1",
        "[placement]\nx = 1",
    ] {
        let (_dir, file) = written("pogo.toml", table);
        let output = pogo(&["agent", "--config", &file]).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        let message = String::from_utf8(output.stderr).unwrap();
        keys.extend(known(&message).into_iter().map(str::to_owned));
    }
    let (_dir, file) = written("services.toml", "[[service]]\nx = 1");
    let refusal = demo_services::read(Path::new(&file)).unwrap_err().to_string();
    keys.extend(known(&refusal).into_iter().map(str::to_owned));
    let spec: Value = json!({"id": "a", "kind": "idle", "x": 1});
    keys.extend(known(&pogo_http::text::spec(spec).unwrap_err()).into_iter().map(str::to_owned));
    assert!(keys.len() > 20, "{keys:?}");
    for key in keys {
        let named = [format!("`{key}`"), format!("[{key}]"), format!("[[{key}]]")];
        assert!(named.iter().any(|name| page.contains(name)), "{key} is not documented");
    }
}
