//! Tests the warning about accidental cluster merges.

use std::{
    fmt::{self, Write},
    sync::{Arc, Mutex},
    time::Duration,
};

use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    span,
};

use super::net::Net;

/// A tracing subscriber that records warnings.
#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<Vec<String>>>);

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN
    }
    fn event(&self, event: &Event<'_>) {
        let mut text = Text::default();
        event.record(&mut text);
        self.0.lock().unwrap().push(text.0);
    }
    fn new_span(&self, _span: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _span: &span::Id, _values: &span::Record<'_>) {}
    fn record_follows_from(&self, _span: &span::Id, _follows: &span::Id) {}
    fn enter(&self, _span: &span::Id) {}
    fn exit(&self, _span: &span::Id) {}
}

#[derive(Default)]
struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        write!(self.0, "{field}={value:?} ").unwrap();
    }
}

/// Runs `work` and returns the cluster-merge warnings that it logged.
fn met(work: impl FnOnce()) -> Vec<String> {
    let warnings = Warnings::default();
    tracing::subscriber::with_default(warnings.clone(), work);
    let all = warnings.0.lock().unwrap();
    all.iter().filter(|it| it.contains("another cluster")).cloned().collect()
}

/// Two clusters of two: m0 with m1, and m2 with m3.
fn two_clusters() -> Net {
    let mut net = Net::new(4);
    net.hosts[2].seeds = vec![];
    net.hosts[3].seeds = vec![2];
    for host in 0..4 {
        net.join(host, &format!("m{host}"));
        net.run(Duration::from_secs(1));
    }
    assert_eq!((net.sees(0).len(), net.sees(2).len()), (2, 2));
    net
}

#[test]
fn merging_clusters_warn_once_on_each_side() {
    let mut net = two_clusters();
    let warnings = met(|| {
        // The seed of m3 now resolves to a member of the other cluster.
        net.hosts[3].seeds = vec![0];
        net.kill(2);
        net.run(Duration::from_secs(20));
    });
    assert_eq!(net.sees(0).len(), 3);
    assert_eq!(warnings.len(), 2, "{warnings:#?}");
    for (name, addr) in [("m0", "10.0.0.1:7946"), ("m3", "10.0.0.3:7946")] {
        let said = warnings.iter().any(|it| it.contains(name) && it.contains(addr));
        assert!(said, "{name}: {warnings:#?}");
    }
    assert!(warnings.iter().all(|it| it.contains("`cluster` name") && it.contains("`key`")));
}

#[test]
fn member_with_seeds_in_two_clusters_warns() {
    let mut net = two_clusters();
    let mut newcomer = Net::new(1).hosts.pop().unwrap();
    newcomer.seeds = vec![0, 2];
    net.hosts.push(newcomer);
    let warnings = met(|| {
        net.join(4, "m4");
        net.run(Duration::from_secs(5));
    });
    assert_eq!(net.sees(0).len(), 5);
    assert_eq!(warnings.len(), 1, "{warnings:#?}");
}

#[test]
fn joins_restarts_and_healed_partitions_do_not_warn() {
    let warnings = met(|| {
        let mut net = Net::formed(4);
        net.kill(3);
        net.run(Duration::from_secs(5));
        net.join(3, "m3");
        net.run(Duration::from_secs(5));
        net.cut(&[0, 1], &[2, 3]);
        net.run(Duration::from_secs(60));
        net.heal();
        net.run(Duration::from_secs(20));
        for host in 0..4 {
            assert_eq!(net.sees(host).len(), 4, "host {host}");
        }
    });
    assert!(warnings.is_empty(), "{warnings:#?}");
}
