//! A daily alarm counts each day once.

use std::time::Duration;

use pogo::{ChildKinds, entity::Context};
use pogo_sim::kit::{Entities, FaultTest};

use super::check;

// The recipe begins.
const DAY: Duration = Duration::from_hours(24);

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Trial {
    days: u32,
}

#[pogo::entity(kind = "trial")]
impl Trial {
    fn start(&mut self, cx: &mut Context<Self>) {
        cx.set_alarm(DAY);
    }

    fn alarm(&mut self, cx: &mut Context<Self>) {
        self.days += 1; // stored together with the next alarm, so each day counts once
        cx.set_alarm(DAY);
    }
}
// The recipe ends.

#[test]
fn day_that_ends_during_faults_counts_once() {
    check(|seed| {
        // With a lifetime, the only write precedes the faults by almost that long.
        let trials = Entities::writing(|it, _| TrialRef::from(it).start().into())
            .with(|model| model.lifetime = Some(DAY))
            .with(|model| model.max_writes = 1)
            .with(|model| model.children = 6);
        let test = FaultTest::new(seed, || ChildKinds::default().kind(Trial::kind()));
        Ok(test.clients(trials).invariant("days", |states| {
            let days: Vec<_> = states.of::<Trial>()?.values().map(|it| it.days).collect();
            if days == [1; 6] { Ok(()) } else { Err(format!("the trials have counted {days:?}")) }
        }))
    });
}
