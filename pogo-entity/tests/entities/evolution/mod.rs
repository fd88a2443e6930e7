//! Releases of one kind that have different fields.

mod faults;
mod property;

use std::{cell::Cell, rc::Rc};

use pogo_core::{id::IdError, spec::ChildSpec};
use pogo_entity::{Cause, EntityError, Scan};
use pogo_runtime::{ChildContext, ChildKinds, Supervisor, internal};
use pogo_sim::{kit::SimCluster, plan::BackendKind};
use serde::{Deserialize, Serialize};
use serde_json::{
    Value, json,
    value::{RawValue, to_raw_value},
};

use crate::{
    fixture::{MINUTE, SECOND},
    homes, pogo,
};

type Release = fn() -> Result<ChildKinds, IdError>;

/// One member, whose release can be replaced.
struct Site {
    sim: SimCluster,
    release: Rc<Cell<Release>>,
}

impl Site {
    fn new(first: Release) -> Self {
        let release = Rc::new(Cell::new(first));
        let current = Rc::clone(&release);
        Self { sim: homes::cluster(BackendKind::Hub, 1, move || current.get()()), release }
    }

    fn deploy(&mut self, release: Release) {
        self.release.set(release);
        self.sim.crash("m0").unwrap();
        self.sim.run_for(MINUTE).unwrap();
        self.sim.boot("m0").unwrap();
        self.sim.run_for(SECOND * 30).unwrap();
    }

    fn member(&self) -> Supervisor<()> {
        self.sim.supervisor("m0").unwrap()
    }

    fn call<F: Future<Output: Send> + Send + 'static>(
        &mut self,
        call: impl FnOnce(&Supervisor<()>) -> F,
    ) -> F::Output {
        let call = call(&self.member());
        self.sim.block_on(call).unwrap()
    }

    fn checkpoint(&mut self) -> Value {
        let member = self.member();
        let read = async move { internal::stored_state(&member, &"c/a".parse().unwrap()).await };
        serde_json::from_slice(&self.sim.block_on(read).unwrap().unwrap().unwrap()).unwrap()
    }
}

/// Declares a release of the kind `c`, whose state, lines and argument all have the given fields.
macro_rules! release {
    ($module:ident, [$($removed:literal),*], { $($(#[$mark:meta])* $field:ident),* }) => {
        #[expect(clippy::allow_attributes, reason = "only some releases have unused methods")]
        #[allow(dead_code, reason = "no test uses every method of every release")]
        mod $module {
            use super::*;

            #[derive(Debug, Clone, Default, Serialize, Deserialize)]
            #[serde(default)]
            pub(super) struct Line {
                pub(super) count: u64,
                $($(#[$mark])* pub(super) $field: u64,)*
            }

            #[derive(Debug, Clone, Default, Serialize, Deserialize)]
            #[serde(default)]
            pub(super) struct Customer {
                lines: Vec<Line>,
                $($(#[$mark])* $field: u64,)*
            }

            #[pogo::entity(kind = "c", removed = [$($removed),*])]
            impl Customer {
                pub(super) fn buy(&mut self, line: Line) {
                    $(self.$field += line.$field;)*
                    self.lines.push(line);
                }

                pub(super) fn recount(&mut self) {
                    self.lines[0].count += 1;
                }

                pub(super) fn total(&self) -> u64 {
                    0 $(+ self.$field)*
                }
            }

            pub(super) fn kinds() -> Result<ChildKinds, IdError> {
                ChildKinds::default().kind(Customer::kind())
            }

            pub(super) fn at(member: &Supervisor<()>) -> CustomerRef {
                Customer::named(member, "a").unwrap()
            }

            /// Adds `amount` to each field.
            pub(super) fn buy(site: &mut Site, amount: u64) -> Result<(), EntityError> {
                site.call(|it| at(it).buy(Line { count: amount, $($field: amount),* }))
            }
        }
    };
}

release!(bare, [], {});
release!(first, [], { credit });
release!(added, [], { credit, points });
release!(renamed, [], { cents });
release!(aliased, [], {
    #[serde(alias = "credit")]
    cents
});
release!(replaced, ["credit"], { points });

#[test]
fn older_release_keeps_an_added_field() {
    let mut site = Site::new(added::kinds);
    added::buy(&mut site, 500).unwrap();

    site.deploy(first::kinds);
    first::buy(&mut site, 1).unwrap();
    assert_eq!(site.checkpoint()["fields"], json!({"carried": ["points"]}));

    let error = site.call(|it| first::at(it).recount()).unwrap_err();
    assert_eq!((error.cause(), error.is_retryable()), (Some(Cause::UnknownField), true));
    assert!(error.to_string().contains(r#"removed = ["points"]"#), "{error}");

    site.deploy(added::kinds);
    assert_eq!(site.call(|it| added::at(it).total()), Ok(1_001));
    assert_eq!(site.checkpoint()["state"]["lines"][0]["points"], 500);
}

#[test]
fn renamed_field_does_not_decode_and_survives_a_rollback() {
    let mut site = Site::new(first::kinds);
    first::buy(&mut site, 500).unwrap();

    site.deploy(renamed::kinds);
    site.call(|it| renamed::at(it).total()).unwrap_err();
    renamed::buy(&mut site, 1).unwrap_err();
    let mut scan = Scan::<renamed::Customer>::new(&site.member());
    let error = site.call(|_| async move { scan.next().await }).unwrap().unwrap_err();
    assert!(error.to_string().contains(r#"#[serde(rename = "credit")]"#), "{error}");

    site.deploy(aliased::kinds);
    assert_eq!(site.call(|it| aliased::at(it).total()), Ok(500));
    site.deploy(first::kinds);
    assert_eq!(site.call(|it| first::at(it).total()), Ok(500));
}

#[test]
fn rollback_after_a_renaming_does_not_read_the_outdated_field() {
    let mut site = Site::new(first::kinds);
    first::buy(&mut site, 0).unwrap();
    site.deploy(renamed::kinds);
    renamed::buy(&mut site, 500).unwrap();

    site.deploy(first::kinds);
    site.call(|it| first::at(it).total()).unwrap_err();
}

#[test]
fn field_that_is_named_as_removed_is_deleted_and_permits_a_rollback() {
    let mut site = Site::new(first::kinds);
    first::buy(&mut site, 500).unwrap();

    site.deploy(replaced::kinds);
    replaced::buy(&mut site, 7).unwrap();
    first::buy(&mut site, 3).unwrap();
    site.call(|it| replaced::at(it).recount()).unwrap();
    assert_eq!(site.checkpoint()["state"].get("credit"), None);

    site.deploy(first::kinds);
    first::buy(&mut site, 1).unwrap();
    assert_eq!(site.checkpoint()["state"]["points"], 7);
}

#[test]
fn field_that_an_earlier_release_has_carried_is_not_taken_for_a_renaming() {
    let mut site = Site::new(first::kinds);
    first::buy(&mut site, 500).unwrap();
    site.deploy(bare::kinds);
    bare::buy(&mut site, 1).unwrap();

    for release in [renamed::kinds, bare::kinds, renamed::kinds] {
        site.deploy(release);
        bare::buy(&mut site, 1).unwrap();
    }
    assert_eq!(site.checkpoint()["state"]["credit"], 500);
}

#[test]
fn argument_with_an_unknown_field_is_refused() {
    let mut site = Site::new(first::kinds);
    let error = added::buy(&mut site, 500).unwrap_err();
    assert_eq!((error.cause(), error.is_retryable()), (Some(Cause::UnknownHandler), true));
    assert!(error.to_string().contains(r#""points""#), "{error}");

    first::buy(&mut site, 1).unwrap();
    let member = site.member();
    let request = json!({"name": "buy", "args": {"credit": 2, "note": null}});
    let request = to_raw_value(&request).unwrap();
    let call = async move { member.call_json(&"c/a".parse().unwrap(), &request, MINUTE).await };
    site.call(|_| call).unwrap();
    assert_eq!(site.call(|it| first::at(it).total()), Ok(3));
}

/// Returns a site on which the hand-written child `c/a` of `release` has run.
fn site_with_checkpoint(release: Release) -> Site {
    let mut site = Site::new(release);
    site.call(|it| {
        let member = it.clone();
        let spec = ChildSpec::new::<pogo_entity::EntityKind<first::Customer>>("a", &()).unwrap();
        async move { member.start_child(spec).await }
    })
    .unwrap();
    site.sim.run_for(SECOND * 5).unwrap();
    site
}

#[test]
fn state_of_release_0_8_always_decodes_and_refuses_no_write() {
    let mut site = site_with_checkpoint(|| {
        ChildKinds::default().kind_fn("c", async |(): (), cx: ChildContext<Box<RawValue>>| {
            let json = r#"{"entity_format":1,"state":{"lines":[{"count":1,"old":2}],"old":3}}"#;
            cx.checkpoint(&RawValue::from_string(json.to_owned())?).await?;
            cx.stopping().await;
            Ok(())
        })
    });

    site.deploy(first::kinds);
    first::buy(&mut site, 1).unwrap();
    site.deploy(first::kinds);
    site.call(|it| first::at(it).recount()).unwrap();
    assert_eq!(site.checkpoint()["state"]["old"], 3);
}

#[test]
fn hand_written_child_keeps_unknown_fields_in_its_checkpoints() {
    let mut site = site_with_checkpoint(|| {
        ChildKinds::default().kind_fn("c", async |(): (), cx: ChildContext<added::Line>| {
            cx.checkpoint(&added::Line { count: 0, credit: 1, points: 500 }).await?;
            cx.stopping().await;
            Ok(())
        })
    });

    site.deploy(|| {
        ChildKinds::default().kind_fn("c", async |(): (), cx: ChildContext<first::Line>| {
            let mut line = cx.inherited()?.unwrap();
            for _ in 0..2 {
                line.count += 1;
                cx.checkpoint(&line).await?;
            }
            cx.stopping().await;
            Ok(())
        })
    });
    assert_eq!(site.checkpoint(), json!({"count": 2, "credit": 1, "points": 500}));
}

homes::also_in_rows!(
    older_release_keeps_an_added_field,
    renamed_field_does_not_decode_and_survives_a_rollback,
    field_that_is_named_as_removed_is_deleted_and_permits_a_rollback,
    argument_with_an_unknown_field_is_refused,
);
