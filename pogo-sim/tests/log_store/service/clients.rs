//! The entity of the service, and the clients that call it.

use std::{sync::atomic::Ordering, time::Duration};

use pogo_entity::{Context, Entity, EntityError, Handlers, Reply};
use serde::{Deserialize, Serialize};

use super::{
    Member,
    history::Call,
    plan::{Faults, Mistake},
    process::Machine,
    program::{Running, Service},
};
use crate::{
    store::TTL,
    virtual_time::{SECOND, pass, trace},
};

pub(super) const ENTITIES: usize = 3;

/// A list of unique numbers, so that each response shows all earlier writes.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct List(Vec<u32>);

#[expect(clippy::unused_async, reason = "every handler is async")]
impl List {
    async fn push(&mut self, number: u32, _: &mut Context<Self>) -> Reply<Vec<u32>> {
        self.0.push(number);
        Ok(self.0.clone())
    }

    async fn get(&self, (): (), _: &Context<Self>) -> Reply<Vec<u32>> {
        Ok(self.0.clone())
    }
}

impl Entity for List {
    const KIND: &str = "list";
    const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("push", Self::push).read("get", Self::get)
    }
}

impl Service {
    /// Makes random calls until the faults end or the process gets SIGTERM.
    pub(super) async fn run_client(&self, machine: &Machine, member: &Member) {
        loop {
            pass(self.server.up_to(SECOND * 2)).await;
            if self.is_healed.load(Ordering::Relaxed) || machine.sigterm.initialized() {
                return;
            }

            let _running = Running::new(self, machine, "a call");
            let result =
                self.call(member, self.server.below(ENTITIES), self.server.chance(50), TTL).await;

            let may_fail = self.plan.faults != Faults::None;
            self.journal().require(result.is_ok() || may_fail, || format!("P7: {result:?}"));
        }
    }

    /// Makes a call, and adds it to the entity's history.
    pub(super) async fn call(
        &self,
        member: &Member,
        entity: usize,
        is_write: bool,
        within: Duration,
    ) -> Result<(), EntityError> {
        let list = List::named(member, entity).unwrap();
        let reads_stale = self.plan.mistake == Some(Mistake::StaleReads);

        // If the process crashes during the call, its outcome stays unknown.
        let began = self.journal().tick();
        let pushed = is_write.then_some(began);
        let unknown = Call { began, ended: began, pushed, response: None, follows_loss: false };
        self.journal().calls[entity].push(unknown.clone());

        let result = match (is_write, self.server.chance(50)) {
            (true, true) => {
                list.write(List::push, began).key(began.to_string()).within(within).await
            }
            (true, false) => list.write(List::push, began).within(within).await,
            _ if reads_stale => list.read(List::get, ()).stale().within(within).await,
            _ => list.read(List::get, ()).within(within).await,
        };

        trace(format_args!("call {began} to list {entity}: {result:?}"));

        let response = match &result {
            Ok(list) => Some(list.clone()),
            Err(EntityError::Missing) => Some(Vec::new()),
            Err(error) if error.may_have_applied() => return result.map(drop),
            Err(_) => None,
        };

        let mut journal = self.journal();
        let ended = journal.tick();
        journal.calls[entity].retain(|call| call.began != began);
        let Some(list) = response else { return result.map(drop) };

        let follows_loss = self.has_lost_data();
        journal.calls[entity].push(Call { ended, response: Some(list), follows_loss, ..unknown });
        Ok(())
    }
}
