//! Checks that every allowance cites a rule, and that a saved plan fails without it.

use std::{collections::BTreeMap, fs};

use pogo_sim::{
    invariant::allowances,
    plan::Plan,
    world::{run_plan, run_plan_without},
};

use super::corpus;

/// The number of seeds with which a plan is tried. A change of timing can make the saved seed miss a race.
const SEEDS: u64 = 100;

fn needs(plan: &Plan, allowance: &str) -> bool {
    (0..SEEDS).any(|offset| {
        let plan = Plan { seed: plan.seed + offset, ..plan.clone() };
        run_plan_without(&plan, allowance).unwrap().violation.is_some()
            && run_plan(&plan).violation.is_none()
    })
}

#[test]
fn each_allowance_has_a_plan_that_fails_without_it() {
    let mut plans: BTreeMap<String, Vec<Plan>> = BTreeMap::new();
    for file in fs::read_dir(corpus()).unwrap() {
        let text = fs::read_to_string(file.unwrap().path()).unwrap();
        for name in text.lines().filter_map(|it| it.strip_prefix("# needs: ")) {
            plans.entry(name.to_owned()).or_default().push(text.parse().unwrap());
        }
    }
    let mut unneeded = Vec::new();
    for (name, _) in allowances() {
        if !plans.remove(name).unwrap_or_default().iter().any(|plan| needs(plan, name)) {
            unneeded.push(name);
        }
    }
    assert!(unneeded.is_empty(), "no plan needs {unneeded:?}: add a plan, or delete the allowance");
    assert!(plans.is_empty(), "plans name unknown allowances: {:?}", plans.keys());
}

#[test]
fn each_allowance_cites_a_rule() {
    for (name, reason) in allowances() {
        let (_, rules) = reason.strip_suffix(").").and_then(|it| it.rsplit_once('(')).expect(name);
        let is_rule = |it: &str| it.strip_prefix('R').is_some_and(|it| it.parse::<u8>().is_ok());
        assert!(rules.split(", ").all(is_rule), "{name}: {reason}");
    }
}
