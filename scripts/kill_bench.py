#!/usr/bin/env python3
"""Measures the time from `kill -9` to a singleton's next work, on servers that it starts on loopback.

Each program is a build of the example `singleton_member`. The script needs Linux, etcd, Redis and PostgreSQL.
It prints one JSON line for each backend and scenario, with median times in seconds.
"""

import argparse
import json
import os
import secrets
import socket
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

TIMEOUT_SECONDS = 120
# How long a cluster runs before the kill. Each trial adds a step, so that it meets another phase of the lease.
WARM_UP_SECONDS = 5
WARM_UP_STEP_SECONDS = 1.1
# The number of members in each scenario. Only in `holder` does a member survive; the others restart all members at once.
SCENARIOS = {"holder": 3, "lone": 1, "all": 3}
# 0.8.0 needs these parameters for a singleton and for calls.
BASELINE_PARAMETERS = {
    "postgres": ["calls=auto", "lossless=yes"],
    "etcd": ["calls=auto"],
    "redis": ["calls=auto", "accept_best_effort_claims=yes"],
    "gossip": [],
}


def wait_until(description: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {description}")
        time.sleep(0.02)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


class Process:
    """A process that is killed with `stack`. It has worked once it prints a line that begins with `acts`."""

    def __init__(self, stack: ExitStack, command: list[str]) -> None:
        self.popen = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        stack.callback(self.popen.wait)
        stack.callback(self.popen.kill)

        self.has_joined = False
        self.work_times: list[float] = []
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for line in self.popen.stdout or []:
            self.has_joined |= "this member joined" in line
            if line.startswith("acts"):
                self.work_times.append(time.monotonic())


def kill_and_time(victims: list[Process], successors: Callable[[], list[Process]]) -> float:
    """Kills `victims`, and returns the time until one of `successors` works."""
    killed_at = time.monotonic()
    for victim in victims:
        victim.popen.kill()
    for victim in victims:
        victim.popen.wait()

    processes = successors()
    wait_until("the work continues", lambda: any(it.work_times[-1:] > [killed_at] for it in processes))
    return min(at for it in processes for at in it.work_times if at > killed_at) - killed_at


@dataclass
class Servers:
    directory: Path
    ports: dict[str, int]

    def psql(self, *statements: str) -> list[str]:
        url = f"postgres://bench@127.0.0.1:{self.ports['postgres']}/postgres"
        return ["psql", "-XAtq", url, *(f"--command={it}" for it in statements)]

    def new_cluster(self, backend: str, size: int) -> list[tuple[str, list[str]]]:
        """Returns each member's URL and its parameters."""
        name = f"bench{secrets.token_hex(4)}"
        if backend == "gossip":
            addresses = [f"127.0.0.1:{free_port()}" for _ in range(size)]
            common = ["preset=lan", "quorum=2", f"seeds={','.join(addresses)}"]
            return [(f"gossip://{it}", [*common, f"data={self.directory}/{name}-{it}"]) for it in addresses]

        if backend == "postgres":
            subprocess.run(self.psql(f"CREATE DATABASE {name}"), check=True)
        user = "bench@" if backend == "postgres" else ""
        return [(f"{backend}://{user}127.0.0.1:{self.ports[backend]}/{name}", [])] * size


@contextmanager
def start_servers(backends: list[str]) -> Iterator[Servers]:
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        servers = Servers(Path(directory), {name: free_port() for name in ("postgres", "etcd", "redis")})
        postgres = max(Path("/usr/lib/postgresql").glob("*/bin"), default=Path())
        # PostgreSQL refuses to run as root.
        unprivileged = "unshare --map-user=65534 --map-group=65534" if os.getuid() == 0 else ""
        initdb = f"{unprivileged} {postgres / 'initdb'} -D postgres -U bench -A trust -E UTF8 --no-locale"
        subprocess.run(initdb.split(), cwd=directory, stdout=subprocess.DEVNULL, check=True)

        etcd_url = f"http://127.0.0.1:{servers.ports['etcd']}"
        commands = {
            "postgres": f"{unprivileged} {postgres / 'postgres'} -D postgres -h 127.0.0.1 -p {servers.ports['postgres']} -k {directory}",
            "etcd": f"etcd --listen-client-urls {etcd_url} --advertise-client-urls {etcd_url} --listen-peer-urls http://127.0.0.1:0",
            "redis": f"redis-server --bind 127.0.0.1 --port {servers.ports['redis']} --appendonly yes --appendfsync always",
        }
        for backend in backends:
            server = subprocess.Popen(commands[backend].split(), cwd=directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            stack.callback(server.wait)
            stack.callback(server.terminate)

        # Members retry their first connection, but psql does not.
        probe = servers.psql("SELECT")
        wait_until("PostgreSQL runs", lambda: subprocess.run(probe, capture_output=True, check=False).returncode == 0)
        yield servers


@dataclass
class Scenario:
    servers: Servers
    backend: str
    name: str

    def time_singleton(self, program: str, parameters: list[str], trial: int) -> float:
        cluster = self.servers.new_cluster(self.backend, SCENARIOS[self.name])

        with ExitStack() as stack:

            def start(at: int, *first_start: str) -> Process:
                url, own = cluster[at]
                query = "&".join([*own, *parameters, *first_start])
                return Process(stack, [program, f"{url}?{query}" if query else url, f"m{at}", "child"])

            members = [start(0) if self.backend == "gossip" else start(0, "new=yes")]
            wait_until("the store is initialized", lambda: self.backend == "gossip" or members[0].has_joined)
            members += [start(at) for at in range(1, len(cluster))]
            wait_until("the singleton works", lambda: any(it.work_times for it in members))
            time.sleep(WARM_UP_SECONDS + trial * WARM_UP_STEP_SECONDS)

            if self.name != "holder":
                return kill_and_time(members, lambda: [start(at) for at in range(len(cluster))])
            holder = max(members, key=lambda it: it.work_times[-1:])
            return kill_and_time([holder], lambda: [it for it in members if it is not holder])

    def time_advisory_lock(self) -> float:
        key = secrets.randbits(31)
        command = [*self.servers.psql(f"SELECT 'acts', pg_advisory_lock({key})"), "--file=-"]

        with ExitStack() as stack:
            members = [Process(stack, command)]
            wait_until("the lock is held", lambda: bool(members[0].work_times))
            members += [Process(stack, command) for _ in range(1, SCENARIOS[self.name])]
            time.sleep(1)

            if self.name != "holder":
                return kill_and_time(members, lambda: [Process(stack, command) for _ in members])
            return kill_and_time(members[:1], lambda: members[1:])


def measure(servers: Servers, backend: str, program: str, baseline: str | None, trials: int) -> None:
    for name in ["holder"] if backend == "gossip" else SCENARIOS:
        scenario = Scenario(servers, backend, name)
        times: dict[str, list[float]] = {"seconds": [], "baseline": [], "advisory_lock": []}

        for trial in range(trials):
            times["seconds"].append(scenario.time_singleton(program, [], trial))
            if baseline:
                times["baseline"].append(scenario.time_singleton(baseline, BASELINE_PARAMETERS[backend], trial))
            if backend == "postgres":
                times["advisory_lock"].append(scenario.time_advisory_lock())

        medians = {key: statistics.median(values) for key, values in times.items() if values}
        if baseline:
            medians["ratio"] = medians["seconds"] / medians["baseline"]
        rounded = {key: round(value, 3) for key, value in medians.items()}
        print(json.dumps({"backend": backend, "scenario": name} | rounded), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--baseline", metavar="PROGRAM", help="a build of the same example against 0.8.0")
    parser.add_argument("--trials", type=int, default=5, help="default: 5")
    options = parser.parse_args()

    # The trials mostly wait, so the backends run side by side.
    with start_servers(["postgres", "etcd", "redis"]) as servers, ThreadPoolExecutor(len(BASELINE_PARAMETERS)) as threads:
        arguments = (options.program, options.baseline, options.trials)
        for result in [threads.submit(measure, servers, backend, *arguments) for backend in BASELINE_PARAMETERS]:
            result.result()


if __name__ == "__main__":
    main()
