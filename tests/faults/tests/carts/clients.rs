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

/// The shortest time between two attempts to reach a cart.
const RETRY: Duration = Duration::from_millis(250);
/// A member with this many pending requests gets no random ones. This limits the load on a slow machine.
const MAX_PENDING: usize = 100;
/// The same limit for one cart and member. The checker's time is exponential in the number of concurrent calls.
const MAX_PENDING_PER_CART: usize = 2;
/// The limit for one cart and all members, which matters in a large cluster.
const MAX_CONCURRENT_CALLS: usize = 8;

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
    /// The ids of the calls without a response.
    pending: Vec<usize>,
}

pub(crate) struct Clients {
    /// The index of a call is also its id, its item and its key.
    pub(crate) calls: Vec<Call>,
    pub(crate) read_action: Action,
    /// The timeout of each call.
    pub(crate) timeout: Duration,
    /// The duration of a step, which sends two random requests on average.
    pub(crate) interval: Duration,
    /// The carts below this index get no random requests.
    pub(crate) dormant: usize,
    carts: Vec<Cart>,
    rng: Rng,
}

impl Clients {
    pub(crate) fn new(carts: usize, seed: u64) -> Self {
        let cart = |at| Cart {
            idles: at % 2 == 1,
            has_keys: at % 4 < 2,
            is_read_mostly: at % 3 == 0,
            ..Cart::default()
        };
        Self {
            calls: Vec::new(),
            read_action: Action::Read,
            timeout: Duration::from_secs(5),
            interval: Duration::from_millis(25),
            dormant: 0,
            carts: (0..carts).map(cart).collect(),
            rng: Rng::new(seed),
        }
    }

    /// Returns the calls to each cart.
    pub(crate) fn histories(&self) -> Vec<Vec<Call>> {
        let mut histories = vec![Vec::new(); self.carts.len()];
        for call in &self.calls {
            histories[call.request.cart].push(call.clone());
        }
        histories
    }

    /// Runs until every member has read every cart.
    pub(crate) fn read_all(&mut self, cluster: &Cluster) {
        for member in cluster.all() {
            self.reach_all(cluster, &[member], |clients, cart| clients.read(cart));
        }
    }

    /// Waits until every call has ended. No member may have exited during a call.
    pub(crate) fn await_responses(&mut self, cluster: &Cluster) {
        while self.carts.iter().any(|it| !it.pending.is_empty()) {
            self.record(cluster.receive(now() + WITHIN).expect("a member does not respond"));
        }
    }

    /// Reads a cart once, and waits for the outcome.
    pub(crate) fn read_once(&mut self, cluster: &Cluster, member: usize, cart: usize) -> Outcome {
        let id = self.send(cluster, member, self.read(cart));
        self.await_responses(cluster);
        self.calls[id].outcome.clone()
    }

    fn random_cart(&mut self) -> usize {
        self.rng.below(self.carts.len())
    }

    fn send_random(&mut self, cluster: &Cluster, member: usize, cart: usize) {
        let pending = self.carts[cart].pending.iter().map(|&id| &self.calls[id]);
        // The calls of a killed member never end.
        let pending = pending.filter(|it| it.began >= cluster.members[it.member].started);
        if cart >= self.dormant
            && cluster.members[member].is_serving()
            && pending.clone().count() < MAX_CONCURRENT_CALLS
            && pending.filter(|it| it.member == member).count() < MAX_PENDING_PER_CART
        {
            let request = self.random_request(cart);
            self.send(cluster, member, request);
        }
    }

    fn read(&self, cart: usize) -> Request {
        Request {
            cart,
            idles: self.carts[cart].idles,
            action: self.read_action,
            key: None,
            timeout: self.timeout,
        }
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
        let request = Request { cart, idles: *idles, action, key, timeout: self.timeout };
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
        self.carts[request.cart].pending.push(id);
        cluster.members[member].send(id, request);
        id
    }

    fn record(&mut self, response: Response<Outcome>) {
        let call = &mut self.calls[response.id];
        self.carts[call.request.cart].pending.retain(|&id| id != response.id);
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
        let mut cart = self.random_cart();
        for (at, member) in cluster.members.iter().enumerate() {
            if self.rng.below(4) == 0 {
                cart = self.random_cart();
            }
            if member.pending() < MAX_PENDING && self.rng.below(cluster.members.len()) < 2 {
                self.send_random(cluster, at, cart);
            }
        }
        let deadline = now() + self.interval;
        while let Some(response) = cluster.receive(deadline) {
            self.record(response);
        }
    }

    fn burst(&mut self, cluster: &Cluster, member: usize) {
        for cart in 0..self.carts.len() {
            self.send_random(cluster, member, cart);
        }
    }

    fn advance(&mut self, cluster: &Cluster, members: &[usize]) {
        self.reach_all(cluster, members, |clients, cart| {
            clients.write(cart, clients.carts[cart].last_seen.len() == CAPACITY)
        });
    }
}
