//! Two releases take turns under random writes. Each acknowledged value survives, or the write is refused.
//!
//! The model applies the acknowledged writes to the newer type, and never passes through the older one.

use std::collections::{BTreeMap, BTreeSet};

use pogo_entity::Cause;
use pogo_runtime::ChildKinds;
use pogo_test_support::{by_tier, seeds};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Site;
use crate::pogo;

/// The changes that both releases can make.
const CHANGES: u64 = 12;

/// Declares a release in which each struct has the `new` fields too.
macro_rules! release {
    ($module:ident, $(#[$mark:meta])* $aliased:ident, $($(#[$new_mark:meta])* $new:ident: $type:ty),*) => {
        mod $module {
            use super::*;

            #[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
            #[serde(default)]
            pub(super) struct Part {
                count: u64,
                #[serde(skip_serializing_if = "Option::is_none")]
                omitted: Option<u64>,
                $($(#[$new_mark])* $new: $type,)*
            }

            #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
            #[serde(tag = "type")]
            enum Stage {
                #[default]
                Empty,
                Full { part: Part },
            }

            #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
            #[serde(default)]
            pub(super) struct State {
                #[serde(flatten)]
                flattened: Part,
                $(#[$mark])*
                $aliased: Part,
                optional: Option<Part>,
                list: Vec<Part>,
                map: BTreeMap<String, Part>,
                stage: Stage,
            }

            impl Part {
                /// Sets the fields that only this release has.
                fn enrich(&mut self, value: u64) {
                    // The older release has none.
                    _ = (&self, value);
                    $(self.$new = value.into();)*
                }
            }

            #[pogo::entity(kind = "c")]
            impl State {
                pub(super) fn change(&mut self, change: u64, value: u64) {
                    let new = Part { count: value, ..Part::default() };
                    let key = (value % 3).to_string();
                    match change {
                        0 => self.flattened.count = value,
                        1 => self.$aliased.count = value,
                        2 => self.$aliased.omitted = value.is_multiple_of(2).then_some(value),
                        3 => self.list.push(new),
                        4 => self.list.insert(0, new),
                        5 => _ = self.list.pop(),
                        6 => self.list.iter_mut().take(1).for_each(|it| it.count = value),
                        7 => self.map.entry(key).or_default().count = value,
                        8 => self.list.extend(self.map.remove(&key)),
                        9 if self.optional.is_none() => self.optional = Some(new),
                        9 => self.optional = None,
                        10 if self.stage == Stage::Empty => self.stage = Stage::Full { part: new },
                        10 => self.stage = Stage::Empty,
                        11 => self.list.reverse(),
                        _ => self.parts().for_each(|part| part.enrich(value)),
                    }
                }
            }

            impl State {
                fn parts(&mut self) -> impl Iterator<Item = &mut Part> {
                    let staged = if let Stage::Full { part } = &mut self.stage { Some(part) } else { None };
                    let fixed = [&mut self.flattened, &mut self.$aliased].into_iter();
                    fixed.chain(&mut self.optional).chain(&mut self.list).chain(self.map.values_mut()).chain(staged)
                }
            }

            pub(super) const KINDS: super::super::Release = || ChildKinds::default().kind(State::kind());
        }
    };
}

release!(
    older,
    #[serde(alias = "second")]
    first,
);
release!(
    newer,
    #[serde(alias = "first")] second,
    added: u64,
    maybe: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")] rare: Option<u64>
);

#[test]
fn acknowledged_values_survive_alternating_releases() {
    let mut refused = BTreeSet::new();
    let mut accepted = BTreeSet::new();

    for seed in seeds(by_tier(8, 400)) {
        let mut site = Site::new(newer::KINDS);
        let mut model = newer::State::default();
        let mut numbers = (0_u64..).map(|it| xxh3_64_with_seed(&it.to_le_bytes(), seed));

        for round in 0..7 {
            let is_newer = round % 2 == 0;
            site.deploy(if is_newer { newer::KINDS } else { older::KINDS });
            let entity = newer::State::named(&site.member(), "a").unwrap();

            for number in numbers.by_ref().take(20) {
                let change = number % if is_newer { CHANGES + 3 } else { CHANGES };
                let value = number >> 16;
                match site.call(|_| entity.change(change, value)) {
                    Ok(()) => {
                        model.change(change, value);
                        accepted.extend((!is_newer).then_some(change));
                    }
                    Err(error) => {
                        assert!(!is_newer, "seed {seed}: {error}");
                        assert_eq!(error.cause(), Some(Cause::UnknownField), "seed {seed}");
                        refused.insert(change);
                    }
                }

                let stored = site.checkpoint()["state"].take();
                let stored: newer::State = serde_json::from_value(stored).unwrap();
                assert_eq!(stored, model, "seed {seed}, round {round}, change {change}");
            }
        }
    }

    // Only these two change an element of a list, or move a part.
    assert_eq!(refused, [6, 8].into());
    assert!((0..CHANGES).all(|it| accepted.contains(&it) || refused.contains(&it)));
}

#[test]
fn unchanged_type_is_never_refused() {
    for seed in seeds(by_tier(2, 100)) {
        let mut site = Site::new(older::KINDS);
        for step in 0..60_u64 {
            if step % 10 == 0 {
                site.deploy(older::KINDS);
            }

            let number = xxh3_64_with_seed(&step.to_le_bytes(), seed);
            let entity = older::State::named(&site.member(), "a").unwrap();
            site.call(|_| entity.change(number % CHANGES, number >> 16)).unwrap();
            assert_eq!(site.checkpoint()["fields"], serde_json::json!({}), "seed {seed}");
        }
    }
}
