//! A cart with two timers sends one reminder, and expires even if the mail server is down.

use std::time::{Duration, SystemTime};

use pogo::{
    ChildKinds,
    entity::{Context, EffectId},
};
use pogo_sim::{
    kit::{Entities, FaultTest, SimCluster},
    plan::{BackendKind, Op},
};
use serde::{Deserialize, Serialize};

use super::{check, outside};

// The recipe begins.
const HOUR: Duration = Duration::from_hours(1);

#[derive(Default, Serialize, Deserialize)]
struct Cart {
    items: Vec<String>,
    remind_at: Option<SystemTime>,
    expire_at: Option<SystemTime>,
}

#[pogo::entity(kind = "cart")]
impl Cart {
    fn add(&mut self, item: String, cx: &mut Context<Self>) {
        self.items.push(item);
        self.remind_at = Some(cx.now() + HOUR);
        self.expire_at = Some(cx.now() + HOUR * 24);
        self.set_next_alarm(cx);
    }

    fn alarm(&mut self, cx: &mut Context<Self>) {
        let now = cx.now();
        if self.expire_at.is_some_and(|it| it <= now) {
            return cx.delete();
        }
        if self.remind_at.take_if(|it| *it <= now).is_some() {
            cx.effect(Self::send_reminder, cx.name().to_owned());
        }
        self.set_next_alarm(cx);
    }

    async fn send_reminder((): &(), customer: String, id: EffectId) -> std::io::Result<()> {
        println!("reminder {id} for {customer}");
        Ok(())
    }
}

impl Cart {
    fn set_next_alarm(&self, cx: &mut Context<Self>) {
        if let Some(time) = [self.remind_at, self.expire_at].into_iter().flatten().min() {
            cx.set_alarm_at(time);
        }
    }
}
// The recipe ends.

#[test]
fn reminder_that_is_due_during_faults_has_one_id() {
    check(|seed| {
        // With a lifetime, the only write precedes the faults by almost that long.
        let carts = Entities::writing(|it, n| CartRef::from(it).add(n.to_string()).into())
            .with(|model| model.lifetime = Some(HOUR))
            .with(|model| model.max_writes = 1)
            .with(|model| model.children = 6);
        let test = FaultTest::new(seed, || ChildKinds::default().kind(Cart::kind()));
        Ok(test.clients(carts).invariant("reminders", |states| {
            outside::has_one_request_for_each(states.of::<Cart>()?.into_keys(), 1)
        }))
    });
}

/// Crashes a member, sets all clocks forward, and starts the member again.
fn crash_for(cluster: &mut SimCluster, member: &str, time: Duration) {
    let members = cluster.members().into_iter().collect();
    let millis = time.as_millis().try_into().expect("a short time");
    cluster.crash(member).expect("a member");
    cluster.happen(Op::Step { members, millis }).expect("no violation");
    cluster.run_for(HOUR / 120).expect("no violation");
    cluster.boot(member).expect("a member");
    cluster.run_for(HOUR / 60).expect("no violation");
}

fn is_stored(cluster: &mut SimCluster) -> bool {
    let member = cluster.supervisor("m0").expect("a live member");
    let id = "cart/ada".parse().expect("a valid id");
    let state = cluster.block_on(async move { member.child_state(&id).await });
    let current = state.expect("a response").expect("a child").current;
    current.is_some_and(|it| it.state.get().contains("teapot"))
}

#[test]
fn cart_expires_on_time_through_crashes_while_the_mail_server_is_down() {
    outside::set_down(true);
    let kinds = || ChildKinds::default().kind(Cart::kind());
    let mut cluster = SimCluster::over(BackendKind::Store, 3, 0, kinds).unwrap();
    let cart = Cart::named(&cluster.supervisor("m0").unwrap(), "ada").unwrap();
    cluster.block_on(cart.add("teapot".to_owned())).unwrap().unwrap();
    let holder = cluster.holders("cart/ada").unwrap().remove(0).to_string();

    crash_for(&mut cluster, &holder, HOUR / 6 * (24 * 6 - 1));
    assert!(is_stored(&mut cluster));
    crash_for(&mut cluster, &holder, HOUR / 6);
    assert!(!is_stored(&mut cluster));

    outside::set_down(false);
    cluster.run_for(HOUR / 30).unwrap();
    assert_eq!(outside::has_one_request_for_each(["ada".to_owned()], 1), Ok(()));
}
