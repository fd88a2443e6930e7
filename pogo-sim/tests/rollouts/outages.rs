//! Outages of the store and of the workers' broker.

use std::time::Duration;

use pogo_sim::plan::{Op, StoreOp};

use super::{
    service::{NAMES, Service, TENANTS},
    worker::{CHECK_INTERVAL, Outage},
};

/// Random outages begin until this time.
const LAST_OUTAGE: Duration = Duration::from_secs(300);

/// The outages that begin at random.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hazard {
    Nothing,
    /// The store and the broker fail for all members, together and apart. No probe may fail.
    CommonOutages,
    /// The broker also fails for some connections only, which a trial cannot tell from a broken release.
    AnyOutages,
}

/// When the outages in progress end.
#[derive(Debug, Default)]
pub(super) struct Outages {
    broker_until: Option<Duration>,
    store_until: Option<Duration>,
}

impl Service {
    /// Ends the outages that are over, and may begin others.
    pub(super) fn change_outages(&mut self) {
        let now = self.sim.now();
        if self.outages.broker_until.take_if(|until| *until <= now).is_some() {
            self.environment().outage = None;
        }
        if self.outages.store_until.take_if(|until| *until <= now).is_some() {
            self.sim.happen(Op::Store(StoreOp::Outage(false))).unwrap();
            self.cut_off_all(false);
        }

        if now >= LAST_OUTAGE || self.hazard == Hazard::Nothing {
            return;
        }
        match self.draw(0..90) {
            0 => self.begin_common_outage(true, false),
            1 => self.begin_common_outage(false, true),
            2 => self.begin_common_outage(true, true),
            3..8 if self.hazard == Hazard::AnyOutages => self.begin_partial_outage(),
            _ => {}
        }
    }

    fn begin_common_outage(&mut self, has_store_failed: bool, has_broker_failed: bool) {
        // An outage that only some workers notice is not common to all members.
        let shortest = CHECK_INTERVAL.as_secs() + 1;
        let longest = if self.draw(0..2) == 0 { 10 } else { 90 };
        let seconds = self.draw(shortest..longest);

        if has_store_failed {
            self.fail_store(seconds);
        }
        if has_broker_failed {
            self.fail_broker(Outage::AllConnections, seconds);
        }
    }

    fn begin_partial_outage(&mut self) {
        let tenant = self.draw(0..TENANTS);
        let (outage, longest) = match self.draw(0..5) {
            0 | 1 => (Outage::NewConnections, 30),
            2 => (Outage::Member(self.any_member()), 90),
            3 => (Outage::Tenant(tenant), 60),
            _ => {
                self.environment().flaky.insert(tenant, 3);
                return;
            }
        };

        let seconds = self.draw(1..longest);
        self.fail_broker(outage, seconds);
    }

    pub(super) fn fail_broker(&mut self, outage: Outage, seconds: u64) {
        let end = self.sim.now() + Duration::from_secs(seconds);
        self.outages.broker_until = self.outages.broker_until.max(Some(end));
        self.environment().outage = Some(outage);
    }

    /// Stops the store, which resets the connections. Or makes it unreachable, so that requests time out and leases expire.
    pub(super) fn fail_store(&mut self, seconds: u64) {
        let end = self.sim.now() + Duration::from_secs(seconds);
        self.outages.store_until = self.outages.store_until.max(Some(end));

        if self.draw(0..3) == 0 {
            self.cut_off_all(true);
        } else {
            self.sim.happen(Op::Store(StoreOp::Outage(true))).unwrap();
        }
    }

    fn cut_off_all(&mut self, is_cut_off: bool) {
        for number in 0..NAMES {
            let member = format!("m{number}").parse().unwrap();
            self.sim.happen(Op::Store(StoreOp::CutOff(member, is_cut_off))).unwrap();
        }
    }
}
