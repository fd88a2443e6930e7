use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::*;

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Line {
    n: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Cart {
    lines: Vec<Line>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    saved: Vec<Line>,
    #[serde(alias = "old", skip_serializing_if = "BTreeMap::is_empty")]
    by_name: BTreeMap<String, Line>,
}

fn unknown<T: Serialize + DeserializeOwned>(json: &str) -> Vec<String> {
    let found = UnknownFields::find(json, rewrite::<T>);
    found.iter().flat_map(UnknownFields::fields).map(|it| it.name.clone()).collect()
}

fn change<T: Serialize + DeserializeOwned>(json: &str, change: impl FnOnce(&mut T)) -> Merged {
    let mut value: T = serde_json::from_str(json).unwrap();
    let unknown = UnknownFields::of(json, &value).unwrap();
    change(&mut value);
    unknown.put_back(&serde_json::to_string(&value).unwrap())
}

#[test]
fn aliased_and_omitted_fields_are_known() {
    assert!(unknown::<Cart>(r#"{"lines":[],"saved":[],"old":{"a":{"n":1}}}"#).is_empty());
    assert_eq!(unknown::<Cart>(r#"{"saved":[],"old":{"a":{"n":1,"tax":2}}}"#), ["tax"]);

    let found = UnknownFields::find(r#"{"old":{"a":{"n":1}},"x":1}"#, rewrite::<Cart>).unwrap();
    assert_eq!(found.missing().iter().map(|it| &it.name).collect::<Vec<_>>(), ["lines"]);
}

#[test]
fn fields_are_found_in_flattened_structs_and_tagged_enums() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Full {
            #[serde(flatten)]
            cart: Cart,
        },
    }

    let json = r#"{"type":"Full","note":"a","lines":[{"n":1,"tax":2}],"old":{}}"#;
    assert_eq!(unknown::<Tagged>(json), ["note", "tax"]);
    assert!(unknown::<Value>(json).is_empty());
}

#[test]
fn value_that_differs_each_time_still_has_unknown_fields() {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    #[derive(Serialize, Deserialize)]
    struct Stamped {
        #[serde(default = "next")]
        stamp: u64,
        #[serde(alias = "old")]
        any: Value,
    }
    fn next() -> u64 {
        NEXT.fetch_add(1, Relaxed)
    }

    assert_eq!(unknown::<Stamped>(r#"{"old":1,"note":2}"#), ["note"]);
}

#[test]
fn unknown_value_keeps_its_exact_text() {
    let json = format!(r#"{{"big":{},"n":1,"\"":{{"b":1.10,"a":[]}}}}"#, u128::MAX);
    let merged = change(&json, |line: &mut Line| line.n += 1);
    assert_eq!(merged.json, format!(r#"{{"n":2,"\"":{{"b":1.10,"a":[]}},"big":{}}}"#, u128::MAX));
}

#[test]
fn elements_keep_their_fields_if_a_list_grows_shrinks_or_is_reordered() {
    let after = |edit: fn(&mut Vec<Line>)| {
        let json = r#"{"lines":[{"n":1,"tax":10},{"n":2,"tax":20}]}"#;
        let merged = change(json, |cart: &mut Cart| edit(&mut cart.lines));
        assert!(merged.lost.is_empty());
        serde_json::from_str::<Value>(&merged.json).unwrap()["lines"].clone()
    };
    let first = json!({"n": 1, "tax": 10});
    let second = json!({"n": 2, "tax": 20});

    assert_eq!(after(|it| it.insert(0, Line { n: 3 })), json!([{"n": 3}, first, second]));
    assert_eq!(after(|it| it.push(Line { n: 1 })), json!([first, second, {"n": 1}]));
    assert_eq!(after(|it| _ = it.remove(0)), json!([second]));
    assert_eq!(after(|it| it.reverse()), json!([second, first]));
}

#[test]
fn elements_of_a_set_keep_their_own_fields() {
    let stored: Vec<_> = (0..50).map(|it| it * 7 % 50).map(|n| json!({"n": n, "tax": n})).collect();
    let merged = change(&json!(stored).to_string(), |set: &mut BTreeSet<Line>| {
        set.remove(&Line { n: 7 });
    });

    let lines: Vec<Value> = serde_json::from_str(&merged.json).unwrap();
    assert_eq!(lines.len(), 49);
    assert!(lines.iter().all(|line| line["n"] == line["tax"]));
}

#[test]
fn field_is_lost_if_its_object_may_have_changed_or_moved() {
    let json = r#"{"lines":[{"n":1,"tax":1},{"n":1,"tax":2}],"by_name":{"a":{"n":5,"tax":3}}}"#;
    let edits: [fn(&mut Cart); 4] = [
        |cart| cart.lines[0].n += 1,
        |cart| _ = cart.lines.pop(),
        |cart| cart.saved.append(&mut cart.lines),
        |cart| cart.saved.extend(cart.by_name.remove("a")),
    ];

    for edit in edits {
        assert_eq!(change(json, edit).lost, ["tax".to_owned()].into());
    }
    assert!(change(json, |cart: &mut Cart| *cart = Cart::default()).lost.is_empty());
}

#[test]
fn field_is_not_put_into_a_variant_that_would_read_it() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Order {
        Open {},
        Closed {
            #[serde(skip_serializing_if = "Option::is_none")]
            note: Option<u8>,
        },
    }

    let merged = change(r#"{"type":"Open","note":1}"#, |it| *it = Order::Closed { note: None });
    assert_eq!((merged.json.as_str(), merged.lost.len()), (r#"{"type":"Closed"}"#, 1));
}

#[test]
fn deeply_nested_value_does_not_overflow_the_stack() {
    let json = format!(r#"{{"n":1,"deep":{}{}}}"#, "[".repeat(20_000), "]".repeat(20_000));
    assert_eq!(unknown::<Line>(&json), ["deep"]);
}
