//! Runs the manual's recipes under faults. Each module except `receipt` begins with a copy of its recipe.

/// The recipes print instead of calling another system. Here they call the one in [`outside`].
macro_rules! println {
    ($($arguments:tt)*) => {
        crate::recipes::outside::call(format!($($arguments)*))?
    };
}

#[expect(clippy::unused_async, reason = "an effect must be async")]
mod cart;
mod counter;
mod driver;
mod import;
mod outside;
#[expect(clippy::unused_async, reason = "an effect must be async")]
mod payment;
#[expect(clippy::unused_async, reason = "an effect must be async")]
mod receipt;
mod transfer;
mod trial;

use std::error::Error;

use pogo_sim::kit::FaultTest;
use pogo_test_support::by_tier;

use crate::run_seeds;

/// Runs a test that has an invariant with several seeds.
fn check(test: impl Fn(u64) -> Result<FaultTest, Box<dyn Error>>) {
    let reports = run_seeds(by_tier(4, 300), |seed| {
        outside::reset();
        Ok(test(seed)?.run()?)
    });
    assert!(reports.iter().any(|it| it.has_checked_invariants));
}

#[test]
fn manual_shows_the_tested_recipes() {
    let outbox = include_str!("../../../../docs/library/outbox.md");
    let without_spaces = |text: &str| text.split_whitespace().collect::<String>();
    for (page, source) in [
        (include_str!("../../../../pogo/src/entity_attribute.md"), include_str!("cart.rs")),
        (outbox, include_str!("transfer.rs")),
        (include_str!("../../../../docs/guide/entities.md"), include_str!("trial.rs")),
        (include_str!("../../../../docs/library/by-hand.md"), include_str!("counter.rs")),
        (include_str!("../../../../docs/library/state.md"), include_str!("import.rs")),
    ] {
        let parts: Vec<_> = source.split("// The recipe begins.").skip(1).collect();
        assert!(!parts.is_empty(), "no recipe in {source}");
        for part in parts {
            let (recipe, _) = part.split_once("// The recipe ends.").unwrap();
            assert!(without_spaces(page).contains(&without_spaces(recipe)), "outdated: {recipe}");
        }
    }
}
