//! The example with its tables in PostgreSQL. In the soak tier, all of Pogo's settings have their defaults.

use rustix::process::Signal;

use super::service::{Service, poll};
use crate::cluster::{Backend, Settings};

const WITH_DATABASE: Settings =
    Settings { flags: &["postgres://postgres@10.0.0.6/postgres"], ..Settings::VOTER };

impl Service {
    /// Adds tenants, each with more events than a test can process. Event `n` has `n` cents.
    fn add_tenants(&mut self, count: u32) {
        self.tenants = 0..count;
        self.execute(&format!(
            "INSERT INTO tenants SELECT 't' || n - 1 FROM generate_series(1, {count}) n;
             INSERT INTO events SELECT name, n, n FROM tenants, generate_series(1, 5000) n"
        ));
    }

    fn execute(&self, statements: &str) -> String {
        self.cluster.sql(statements).unwrap()
    }

    fn await_row(&self, query: &str) -> String {
        poll(query, || self.cluster.sql(query).ok().filter(|it| !it.is_empty()).ok_or(()))
    }

    /// Waits for a tenant's first write, which stays in flight. Returns its server process and its member.
    fn hold_first_write(&mut self) -> (String, usize) {
        self.execute(include_str!("held_writes.sql"));
        self.add_tenants(1);

        let row = self.await_row("SELECT pid, member FROM held ORDER BY query_start LIMIT 1");
        let (pid, member) = row.split_once('|').unwrap();
        (pid.to_owned(), member.parse().unwrap())
    }

    /// Lets a held write continue, and returns the number of rows that it changes.
    fn release(&self, pid: &str) -> String {
        self.execute(&format!("INSERT INTO released VALUES ({pid})"));
        self.await_row(&format!(
            "SELECT changed_rows FROM outcomes WHERE pid = {pid} ORDER BY id LIMIT 1"
        ))
    }

    fn assert_events_count_once(&self) {
        for at in self.cluster.all() {
            self.await_workers(at, |_| true);
        }

        let wrong =
            self.execute("SELECT * FROM offsets WHERE total <> position * (position + 1) / 2");
        assert_eq!(wrong, "");
    }
}

#[test]
fn fence_rejects_the_write_of_a_thawed_worker() {
    let mut service = Service::start_with(Backend::Postgres, WITH_DATABASE);
    let (write, member) = service.hold_first_write();

    service.cluster.members[member].signal(Signal::STOP);
    service.await_row(&format!("SELECT pid FROM held WHERE member <> {member}"));
    service.cluster.members[member].signal(Signal::CONT);

    // The successor's write is held too, so only the token can reject the old one.
    assert_eq!(service.release(&write), "0");
    assert_eq!(service.execute("SELECT position, total FROM offsets"), "0|0");

    service.execute("INSERT INTO released VALUES (0)");
    service.assert_events_count_once();
}

mod soak {
    use super::*;

    #[test]
    fn hung_worker_restarts_and_its_late_write_is_rejected() {
        let mut service = Service::start_with(Backend::Postgres, WITH_DATABASE);
        let (first, _) = service.hold_first_write();

        poll("the watchdog expires", || service.log_line("the watchdog expired").ok_or(()));
        let second = service.await_row(&format!(
            "SELECT pid FROM held WHERE pid <> {first} ORDER BY query_start DESC LIMIT 1"
        ));
        assert_eq!(service.release(&second), "1");
        assert_eq!(service.release(&first), "0");

        service.execute("INSERT INTO released VALUES (0)");
        service.assert_events_count_once();
    }

    #[test]
    fn workers_follow_the_tables_through_faults() {
        let mut service = Service::start_with(Backend::Postgres, WITH_DATABASE);
        service.add_tenants(12);
        service.assert_events_count_once();

        service.cluster.isolate(2);
        service.await_workers(0, |it| it.member != "m2");
        service.cluster.lan.heal();

        service.stop(1, Signal::KILL);
        service.await_workers(0, |it| it.member != "m1");
        service.cluster.restart(1);
        service.await_probe(1);

        service.cluster.crash_primary();
        service.await_row("UPDATE tenants SET batch = 5 RETURNING name");
        service.await_workers(0, |it| it.batch == 5);

        for at in service.cluster.all() {
            service.update(at);
        }
        service.assert_events_count_once();

        service.execute("DELETE FROM tenants WHERE name = 't0'");
        poll("the worker is gone", || match service.get(0, "/tenants/t0") {
            Err(response) if response.contains("no such tenant") => Ok(()),
            other => Err(other),
        });
    }
}
