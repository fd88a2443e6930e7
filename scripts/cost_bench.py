#!/usr/bin/env python3
"""Measures the costs of ordinary operations on a PostgreSQL server that it starts, beside those of another release.

A build is a directory with the programs `pogo` and `costs`. The script needs Linux and PostgreSQL, and a machine on which
nothing else uses loopback. It prints a table of medians.
"""

import argparse
import json
import os
import secrets
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from kill_bench import Servers, start_servers

TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
GOSSIP = "gossip://127.0.0.1:0?quorum=2&preset=lan"
# 0.8.0 needs all of these parameters.
PARAMETERS = "new=yes&lossless=yes&calls=127.0.0.1:0"
PARTS = ["rows", "drain", "cron", "idle", "entities", "sharded", "rates", "failover"]

Results = Iterator[tuple[str, float]]


def cpu_ms(pid: int) -> tuple[float, float]:
    """Returns the CPU time of a process, and that of its children that have exited."""
    fields = Path(f"/proc/{pid}/stat").read_text().split()[13:17]
    user, system, children_user, children_system = (int(ticks) * 1000 / TICKS_PER_SECOND for ticks in fields)
    return user + system, children_user + children_system


def server_cpu_ms(servers: Servers) -> float:
    postmaster = int((servers.directory / "postgres/postmaster.pid").read_text().split()[0])
    total = sum(cpu_ms(postmaster))
    for child in Path(f"/proc/{postmaster}/task/{postmaster}/children").read_text().split():
        with suppress(FileNotFoundError, ProcessLookupError):
            total += sum(cpu_ms(int(child)))
    return total


def read_meters(servers: Servers, pid: int) -> dict[str, float]:
    """Returns the totals of the process `pid`, of loopback and of the server."""
    query = "SELECT pg_current_wal_insert_lsn() - '0/0', sum(xact_commit) FROM pg_stat_database WHERE datname LIKE 'bench%'"
    wal_bytes, transactions = sql(servers, query).split("|")
    own_ms, children_ms = cpu_ms(pid)

    return {
        "ms": time.monotonic() * 1000,
        "cpu_ms": own_ms,
        "command_cpu_ms": children_ms,
        "server_cpu_ms": server_cpu_ms(servers),
        "bytes": int(Path("/sys/class/net/lo/statistics/rx_bytes").read_text()),
        "wal_bytes": int(wal_bytes),
        "transactions": int(transactions or 0),
    }


def sql(servers: Servers, statement: str) -> str:
    return subprocess.run(servers.psql(statement), check=True, capture_output=True, text=True).stdout.strip()


@dataclass
class Build:
    directory: Path
    servers: Servers

    def new_database(self) -> str:
        url, _parameters = self.servers.new_cluster("postgres", 1)[0]
        return f"{url}?{PARAMETERS}"

    def workload(self, url: str, name: str, count: int, meters: list[str]) -> Results:
        """Runs a workload of `costs`, and yields the use of `meters` for one operation of each phase."""
        command = [f"{self.directory}/costs", url, name, str(count), f"{self.directory}/pogo"]
        # These members have no disks, and 0.8.0 refuses the waiver in a URL.
        environment = os.environ | ({"POGO_ACCEPT_LOSS": "yes"} if url == GOSSIP else {})

        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment) as program:
            assert program.stdin and program.stdout

            for line in program.stdout:
                phase, operations = line.split()
                before = read_meters(self.servers, program.pid)
                print(file=program.stdin, flush=True)
                program.stdout.readline()
                after = read_meters(self.servers, program.pid)

                for meter in meters:
                    yield f"{name} {count}: {phase}, {meter}", (after[meter] - before[meter]) / int(operations)
                if "transactions" in meters:
                    query = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pogo'"
                    yield f"{name} {count}: {phase}, connections", int(sql(self.servers, query))
                print(file=program.stdin, flush=True)

        if program.returncode != 0:
            sys.exit(f"the workload {name} of {self.directory} has failed")

    def scenario(self, name: str, *flags: str) -> Results:
        """Runs a scenario of `pogo bench`, and yields its numbers."""
        command = [f"{self.directory}/pogo", "bench", "--json", "--trials=1", "--backend", self.new_database()]
        output = subprocess.run([*command, "--scenario", name, *flags], check=True, stdout=subprocess.PIPE).stdout

        trial = json.loads(output)
        yield from ((f"{name}: {key}", trial[key]) for key in trial if key.endswith(("_per_s", "_ms")))
        for result in trial.get("results", []):
            yield f"{name}: {result['measure']}", result["sharded"]
            if result["against"] == "children":
                yield f"unsharded: {result['measure']}", result["baseline"]

    def run(self, part: str, size: int) -> Results:
        match part:
            case "rows":
                yield from self.workload(self.new_database(), "rows", size, ["bytes", "wal_bytes", "cpu_ms"])
            case "drain":
                for name in ("drain", "spread"):
                    yield from self.workload(self.new_database(), name, size, ["cpu_ms", "ms"])
            case "cron":
                for jobs in (1, size // 10):
                    yield from self.workload(GOSSIP, "idle", jobs, ["cpu_ms"])
            case "idle":
                yield from self.workload(self.new_database(), "idle", 2, ["transactions", "wal_bytes"])
            case "entities":
                # A vacuum after one phase would count as the work of the next.
                sql(self.servers, "ALTER SYSTEM SET autovacuum = off")
                sql(self.servers, "SELECT pg_reload_conf()")
                meters = ["cpu_ms", "server_cpu_ms", "command_cpu_ms"]
                yield from self.workload(self.new_database(), "entities", size * 3, meters)
            case "sharded":
                yield from self.scenario("sharded", "--only=calls", "--callers=64", f"--children={size // 2}", "--for=3s")
            case "rates":
                yield from self.scenario("entities", f"--children={size}")
            case "failover":
                for name in ("start", "failover"):
                    yield from self.scenario(name, f"--children={size}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("build", type=Path)
    parser.add_argument("baseline", type=Path)
    parser.add_argument("--only", choices=PARTS, nargs="+", default=PARTS)
    parser.add_argument("--size", type=int, default=10_000, help="the number of workers (default: 10000)")
    parser.add_argument("--trials", type=int, default=3, help="default: 3")
    options = parser.parse_args()
    os.environ["POGO_HTTP_TOKEN"] = secrets.token_hex(16)

    print(f"{'measure':70} {'build':>10} {'baseline':>10} {'ratio':>6}")
    for part in options.only:
        trials: dict[str, tuple[list[float], list[float]]] = defaultdict(lambda: ([], []))
        for _ in range(options.trials):
            for side, directory in enumerate([options.build, options.baseline]):
                # A new server has no vacuum or checkpoint of an earlier trial to do.
                with start_servers(["postgres"]) as servers:
                    for measure, value in Build(directory.resolve(), servers).run(part, options.size):
                        trials[measure][side].append(value)

        for measure, sides in trials.items():
            new, old = map(statistics.median, sides)
            if old:
                print(f"{measure:70} {new:10.5g} {old:10.5g} {new / old:6.2f}", flush=True)


if __name__ == "__main__":
    main()
