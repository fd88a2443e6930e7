//! Clients that send random requests through every member, whatever its condition.

use std::time::Duration;

use pogo_core::random::Rng;

use super::{
    history::Call,
    requests::{Action, CAPACITY, Item, Outcome, Request},
};
use crate::{
    cluster::{Cluster, WITHIN},
    control::{Response, now},
    fault::Workload,
};

const STEP: Duration = Duration::from_millis(25);
/// The shortest time between two attempts to reach a cart.
const RETRY: Duration = Duration::from_millis(250);
/// A member with this many pending requests gets no random ones. This limits the load on a slow machine.
const MAX_PENDING: usize = 100;

/// How the clients use a cart, and what they know about it.
#[derive(Default)]
struct Cart {
    idles: bool,
    /// The child of a deleted cart finishes only if it has no keys.
    has_keys: bool,
    /// Gets no random writes. A failed write ends an outdated instance, which would hide its stale reads.
    is_read_mostly: bool,
    last_seen: Vec<Item>,
    keyed_writes: Vec<Request>,
}

pub(super) struct Clients {
    /// The index of a call is also its id, its item and its key.
    pub(super) calls: Vec<Call>,
    pub(super) read_action: Action,
    carts: Vec<Cart>,
    rng: Rng,
}

impl Clients {
    pub(super) fn new(carts: usize, seed: u64) -> Self {
        let cart = |at| Cart {
            idles: at % 2 == 1,
            has_keys: at % 4 < 2,
            is_read_mostly: at % 3 == 0,
            ..Cart::default()
        };
        Self {
            calls: Vec::new(),
            read_action: Action::Read,
            carts: (0..carts).map(cart).collect(),
            rng: Rng::new(seed),
        }
    }

    /// Returns the calls to each cart.
    pub(super) fn histories(&self) -> Vec<Vec<Call>> {
        let mut histories = vec![Vec::new(); self.carts.len()];
        for call in &self.calls {
            histories[call.request.cart].push(call.clone());
        }
        histories
    }

    /// Runs until every member has read every cart.
    pub(super) fn read_all(&mut self, cluster: &Cluster) {
        for member in cluster.all() {
            self.reach_all(cluster, &[member], |clients, cart| clients.read(cart));
        }
    }

    fn read(&self, cart: usize) -> Request {
        Request { cart, idles: self.carts[cart].idles, action: self.read_action, key: None }
    }

    fn write(&mut self, cart: usize, deletes: bool) -> Request {
        let id = self.calls.len();
        let Cart { idles, has_keys, last_seen, keyed_writes, .. } = &mut self.carts[cart];
        let action = if deletes {
            Action::Delete(*last_seen.last().unwrap_or(&id))
        } else {
            Action::Add(id)
        };
        let key = (*has_keys && self.rng.below(3) > 0).then_some(id);
        let request = Request { cart, idles: *idles, action, key };
        keyed_writes.extend(key.map(|_| request));
        request
    }

    fn random_request(&mut self, cart: usize) -> Request {
        let Cart { is_read_mostly, keyed_writes, .. } = &self.carts[cart];
        let recent = keyed_writes.iter().rev().nth(self.rng.below(3)).copied();
        match (self.rng.below(12), recent) {
            (0..2, Some(request)) => request,
            (2..6, _) if !is_read_mostly => self.write(cart, false),
            (6..8, _) if !is_read_mostly => self.write(cart, true),
            _ => self.read(cart),
        }
    }

    fn send(&mut self, cluster: &Cluster, member: usize, request: Request) -> usize {
        let id = self.calls.len();
        let outcome = Outcome::Unknown("the member did not respond".to_owned());
        self.calls.push(Call { member, request, began: now(), ended: None, outcome });
        cluster.members[member].send(id, request);
        id
    }

    fn record(&mut self, response: Response<Outcome>) {
        let call = &mut self.calls[response.id];
        call.began = response.began;
        call.ended = Some(response.ended);
        call.outcome = response.outcome;
        if let Some(items) = call.items() {
            let is_deleted =
                matches!((call.request.action, &call.outcome), (Action::Delete(_), Outcome::Ok(_)));
            self.carts[call.request.cart].last_seen =
                if is_deleted { Vec::new() } else { items.to_vec() };
        }
    }

    /// Sends requests to each cart until one succeeds. The attempts for a cart use the same one of `members`.
    fn reach_all(
        &mut self,
        cluster: &Cluster,
        members: &[usize],
        request: fn(&mut Self, usize) -> Request,
    ) {
        let attempt = |clients: &mut Self, cart, member| {
            let request = request(clients, cart);
            clients.send(cluster, member, request)
        };
        let deadline = now() + WITHIN;
        let mut pending = Vec::new();
        for cart in 0..self.carts.len() {
            let member = members[self.rng.below(members.len())];
            pending.push(attempt(self, cart, member));
        }
        while let Some(&id) = pending.first() {
            assert!(
                now() < deadline,
                "{} carts are unavailable after {WITHIN:?}: {:?}",
                pending.len(),
                self.last_response(id)
            );
            self.step(cluster);
            pending
                .retain(|&id| !matches!(self.calls[id].outcome, Outcome::Ok(_) | Outcome::Missing));
            for id in &mut pending {
                let Call { member, request, began, ended, .. } = self.calls[*id];
                if ended.is_some() && began + RETRY <= now() {
                    *id = attempt(self, request.cart, member);
                }
            }
        }
    }

    /// Returns the last finished call with the same cart and member as the call `id`.
    fn last_response(&self, id: usize) -> Option<&Call> {
        let route = |call: &Call| (call.request.cart, call.member);
        self.calls.iter().rfind(|it| it.ended.is_some() && route(it) == route(&self.calls[id]))
    }
}

impl Workload for Clients {
    fn step(&mut self, cluster: &Cluster) {
        // The members often call the same cart, so that their requests race.
        let mut cart = self.rng.below(self.carts.len());
        for (at, member) in cluster.members.iter().enumerate() {
            if self.rng.below(4) == 0 {
                cart = self.rng.below(self.carts.len());
            }
            if member.is_serving() && member.pending() < MAX_PENDING && self.rng.below(3) > 0 {
                let request = self.random_request(cart);
                self.send(cluster, at, request);
            }
        }
        let deadline = now() + STEP;
        while let Some(response) = cluster.receive(deadline) {
            self.record(response);
        }
    }

    fn burst(&mut self, cluster: &Cluster, member: usize) {
        if cluster.members[member].is_serving() {
            for cart in 0..self.carts.len() {
                let request = self.random_request(cart);
                self.send(cluster, member, request);
            }
        }
    }

    fn advance(&mut self, cluster: &Cluster, members: &[usize]) {
        self.reach_all(cluster, members, |clients, cart| {
            clients.write(cart, clients.carts[cart].last_seen.len() == CAPACITY)
        });
    }
}
