use std::{
    collections::{HashMap, HashSet},
    sync::atomic::{AtomicU64, Ordering},
};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::*;

fn is_refused(value: &impl Json) -> bool {
    round_trip(value, "it", 1_000).is_err_and(|it| it.cause == Cause::InvalidValue)
}

fn canonical_of(json: &str) -> String {
    canonical(serde_json::from_str(json).unwrap()).unwrap()
}

#[test]
fn value_that_would_become_none_is_refused() {
    #[derive(Serialize, Deserialize)]
    struct Mean(f32);
    assert!(is_refused(&Some(f64::NAN)));
    assert!(is_refused(&vec![(1, Some(Mean(f32::INFINITY)))]));
    assert!(is_refused(&BTreeMap::from([(1, Ok::<_, ()>(Some(None::<u8>)))])));
    assert!(is_refused(&Some(())));
    assert!(is_refused(&Some(Value::Null)));
}

#[test]
fn flattened_option_that_would_become_none_is_refused() {
    #[derive(Serialize, Deserialize)]
    struct Usage {
        by_day: BTreeMap<u32, u64>,
    }
    #[derive(Serialize, Deserialize)]
    struct Customer {
        #[serde(flatten)]
        usage: Option<Usage>,
    }
    assert!(is_refused(&Customer { usage: Some(Usage { by_day: [(17, 3)].into() }) }));
    assert!(!is_refused(&Customer { usage: Some(Usage { by_day: [].into() }) }));
    assert!(!is_refused(&Customer { usage: None }));
}

#[test]
fn untagged_variant_that_would_become_another_is_refused() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Amount {
        Small(u8),
        Float(f64),
        Integer(u64),
        Short { id: u8 },
        Long { id: u8, note: String },
    }
    assert!(is_refused(&Amount::Integer(1_000)));
    assert!(is_refused(&Amount::Integer(1)));
    assert!(is_refused(&Amount::Long { id: 1, note: "lost".to_owned() }));
    assert!(!is_refused(&[Amount::Small(1), Amount::Float(0.1 + 0.2), Amount::Short { id: 1 }]));
}

#[test]
fn order_of_a_set_or_map_and_a_skipped_field_are_no_change() {
    #[derive(Serialize, Deserialize)]
    struct Index {
        ids: HashSet<u32>,
        scores: HashMap<u32, (f32, Value)>,
        #[serde(skip)]
        _cache: u8,
    }
    let score = |id| (id, (0.1, serde_json::json!({"id": id, "delta": -0.0})));
    let scores = (0..20).map(score).collect();
    assert!(!is_refused(&Index { ids: (0..20).collect(), scores, _cache: 1 }));
}

#[test]
fn value_that_serializes_differently_each_time_is_accepted() {
    #[derive(Serialize, Deserialize)]
    struct Sealed(#[serde(serialize_with = "new_nonce")] u64);
    fn new_nonce<S: Serializer>(_: &impl Sized, serializer: S) -> Result<S::Ok, S::Error> {
        static NONCE: AtomicU64 = AtomicU64::new(0);
        serializer.serialize_u64(NONCE.fetch_add(1, Ordering::Relaxed))
    }
    assert!(!is_refused(&Sealed(0)));
}

#[test]
fn null_that_is_read_back_unchanged_is_accepted() {
    #[derive(Serialize, Deserialize)]
    struct Patch {
        #[serde(deserialize_with = "present")]
        field: Option<Value>,
    }
    fn present<'de, D: Deserializer<'de>>(it: D) -> Result<Option<Value>, D::Error> {
        Value::deserialize(it).map(Some)
    }
    assert!(!is_refused(&Patch { field: Some(Value::Null) }));
    assert!(!is_refused(&(
        None::<f64>,
        (),
        Some(vec![None::<u8>]),
        Some(Ok::<(), ()>(())),
        u128::MAX
    )));
}

#[test]
fn canonical_form_is_sorted_and_keeps_every_digit() {
    for number in [
        "1.5".to_owned(),
        u64::MAX.to_string(),
        u128::MAX.to_string(),
        (i128::from(i64::MIN) - 1).to_string(),
    ] {
        let json = format!(r#"{{"b": [{number}, {{"d": 1, "c": "{number}"}}], "a": null}}"#);
        assert_eq!(
            canonical_of(&json),
            format!(r#"{{"a":null,"b":[{number},{{"c":"{number}","d":1}}]}}"#)
        );
    }
}
