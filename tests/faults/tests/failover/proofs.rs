//! With default settings, a kill gives a proof of death, and no fault of a live member does (R53).

use std::process::Command;

use super::{transparent_proxy::TransparentProxy, *};

/// The members' URLs have no further parameter.
const DEFAULTS: [&str; 3] = [""; 3];

impl Service<'_> {
    /// Kills the proxy of the member that runs the singleton, which keeps running until its lease ends.
    fn kill_transparent_proxy(&mut self) {
        let all = self.cluster.all();
        let _rules = [0, 1, 2].map(|at| TransparentProxy::intercept(self.cluster, at));
        let mut proxies = [0, 1, 2].map(|at| Some(TransparentProxy::start(self.cluster, at)));
        fault::restart(self.cluster, self.clients, &all, Signal::TERM);

        let holder = self.settle();
        let proofs = self.proofs();
        self.cluster.record(format!("the proxy of m{holder} dies"));
        self.clients.burst(self.cluster, holder);
        proxies[holder] = None;
        self.run_for(CUT);

        proxies[holder] = Some(TransparentProxy::start(self.cluster, holder));
        self.settle();
        self.jobs().assert_no_overlap();
        assert_eq!(self.proofs(), proofs, "the proxy's death has counted as the member's");
    }

    /// Destroys the TCP sockets of the member that runs the singleton, as an operator can. It reconnects under `rule`, if any.
    fn destroy_sockets(&mut self, rule: Option<&str>) {
        let holder = self.settle();
        let proofs = self.proofs();
        self.cluster.record(format!("the sockets of m{holder} are destroyed, with {rule:?}"));

        let machine = self.cluster.lan.machine(holder);
        let _rule = rule.map(|rule| machine.firewall(rule));
        let arguments = ["--kill", "--tcp", "--no-header", "state", "established"];
        let output = machine.inside(move || Command::new("ss").args(arguments).output().unwrap());
        assert!(!output.stdout.is_empty(), "the kernel has destroyed no socket: {output:?}");

        self.run_for(CUT);
        self.settle();
        assert_eq!(self.proofs(), proofs, "a live member has been proved dead");
    }
}

#[test]
#[expect(clippy::redundant_closure_for_method_calls, reason = "the method fits only one lifetime")]
fn transparent_proxy_that_dies_proves_nothing() {
    run(Backend::Redis, DEFAULTS, 12, first_seed(), |service| service.kill_transparent_proxy());
}

mod soak {
    use super::*;

    on_backends!(
        only_a_kill_is_proved_on,
        only_a_kill_is_proved,
        [gossip: Gossip, etcd: Etcd, redis: Redis, postgres: Postgres]
    );

    fn only_a_kill_is_proved(backend: Backend) {
        for seed in seeds() {
            run(backend, DEFAULTS, by_tier(12, 150), seed, |service| {
                service.fail(Failure::Freeze);
                service.fail(Failure::Rejection);
                service.destroy_sockets(None);

                let proofs = service.proofs();
                service.fail(Failure::Kill);
                assert!(service.proofs() > proofs, "the kill has not been proved");

                service.destroy_sockets(Some("POSTROUTING -t nat -p tcp -j MASQUERADE --random"));
                service.kill_transparent_proxy();
            });
        }
    }
}
