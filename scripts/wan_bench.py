#!/usr/bin/env python3
"""Replaces every member of a cluster in three simulated regions, and rotates its key meanwhile.

Prints progress to stderr and one JSON line per backend to stdout. Exits with 1 if a child was lost or ran twice, a
member was declared failed or did not exit cleanly, or the old key still works. The agents' logs are then kept.
Needs Linux and permission to create network namespaces.
"""

import argparse
import json
import math
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from wan_network import (
    MAX_HOSTS,
    PROGRAMS,
    REGIONS,
    BenchError,
    Host,
    Network,
    run,
    wait_until,
)

KEY_PARAMETER = {"gossip": "key", "libp2p": "psk"}
FAILURE_COUNTS = ["lost", "duplicates", "false_deaths", "unclean_exits", "joins_with_old_key"]


@dataclass
class Agent:
    """A running or stopped agent. Its files are named `base` plus an extension."""

    base: Path
    host: Host
    process: subprocess.Popen[bytes]
    key_changes: int = 0

    def read(self, extension: str) -> str:
        return self.base.with_suffix(extension).read_text()

    def has_exited(self) -> bool:
        return self.process.poll() is not None

    def is_ready(self) -> bool:
        return bool(self.read(".out"))

    def has_reloaded(self) -> bool:
        return self.read(".log").count("reloaded the key file") >= self.key_changes


class Runs:
    """The start and end of every run, which the agents record with the machine's monotonic clock."""

    def __init__(self) -> None:
        self.offsets: dict[Path, int] = {}
        self.by_child: dict[str, dict[tuple[Path, int], list[float]]] = defaultdict(dict)

    def update(self, agents: list[Agent]) -> None:
        for agent in agents:
            with agent.base.with_suffix(".spans").open("rb") as file:
                file.seek(self.offsets.get(agent.base, 0))
                *lines, incomplete = file.read().split(b"\n")
                self.offsets[agent.base] = file.tell() - len(incomplete)
            for record in map(json.loads, lines):
                span = self.by_child[record["child"]].setdefault((agent.base, record["run"]), [0, math.inf])
                span[record["event"] == "end"] = record["at_ns"] / 1e9

    def running(self, agents: list[Agent]) -> set[str]:
        """Returns the children that are running on one of the agents."""
        self.update(agents)
        live = {agent.base for agent in agents}
        return {
            child
            for child, spans in self.by_child.items()
            if any(end == math.inf and base in live for (base, _), (_, end) in spans.items())
        }

    def gaps(self) -> list[float]:
        """Returns each child's downtime before each later run, in seconds. A negative gap is a duplicate."""
        gaps = []
        for spans in self.by_child.values():
            (_, last_end), *later = sorted(spans.values())
            for begin, end in later:
                gaps.append(begin - last_end)
                last_end = max(last_end, end)
        return gaps


class Trial:
    """The benchmark on one backend."""

    def __init__(self, options: argparse.Namespace, backend: str, network: Network) -> None:
        self.options, self.backend, self.network = options, backend, network
        self.began = time.monotonic()
        self.old_key, self.new_key = (run([options.pogo, "keygen"]) for _ in range(2))
        self.keys = self.old_key
        self.live: list[Agent] = []
        self.stopped: list[Agent] = []
        self.children = {f"service/{number}" for number in range(options.children)}
        self.runs = Runs()
        self.longest_join = 0.0

    def progress(self, text: str) -> None:
        print(f"{self.backend} {time.monotonic() - self.began:4.0f} s: {text}", file=sys.stderr)

    def wait_for(self, what: str, condition: Callable[[], bool]) -> None:
        def check() -> bool:
            for agent in self.live:
                if agent.has_exited():
                    raise BenchError(f"{agent.base.name} exited: {agent.read('.log')[-500:].strip()}")
            return condition()

        if not wait_until(check, self.options.timeout):
            raise BenchError(f"timed out waiting for {what}")

    def spawn(self, region: int, keys: str) -> Agent:
        host = self.network.add_host(region)
        base = self.network.directory / f"region{region}-{self.network.hosts}"
        base.with_suffix(".key").write_text(keys)
        url = f"{self.backend}://0.0.0.0?{KEY_PARAMETER[self.backend]}={base}.key&preset=wan&accept_loss=yes"
        if self.live:
            url += "&form=never&seeds=" + ",".join(agent.host.address for agent in self.live[-REGIONS:])
        command = host.command(self.options.pogo, "agent", "--name", base.name, "--backend", url)
        command += ["--spans", f"{base}.spans", "--until-stdin-closes"]
        return Agent(base, host, self.network.spawn(base.name, command))

    def join(self, regions: list[int]) -> None:
        began = time.monotonic()
        self.live += [self.spawn(region, self.keys) for region in regions]
        self.wait_for("new members to join", lambda: all(agent.is_ready() for agent in self.live))
        self.longest_join = max(self.longest_join, time.monotonic() - began)

    def leave(self, agents: list[Agent]) -> None:
        for agent in agents:
            self.live.remove(agent)
            self.stopped.append(agent)
            agent.process.terminate()
        self.wait_for("old members to exit", lambda: all(agent.has_exited() for agent in agents))
        for agent in agents:
            agent.host.holder.kill()

    def client(self, agent: Agent, *words: str, stdin: str = "") -> str:
        return run(agent.host.command(self.options.pogo, *words), stdin)

    def all_children_run(self) -> bool:
        return self.runs.running(self.live) == self.children

    def start_cluster(self) -> None:
        self.join([0])
        while (count := len(self.live)) < self.options.agents:
            self.join([number % REGIONS for number in range(count, min(count + REGIONS, self.options.agents))])
            self.progress(f"{len(self.live)} members have joined")
        specs = (
            json.dumps({"id": child, "kind": "idle", "args": {"http": f"http://example.invalid/{child}/health"}})
            for child in sorted(self.children)
        )
        self.client(self.live[0], "start", "--file", "-", stdin="\n".join(specs))
        self.wait_for("the children to start", self.all_children_run)
        self.progress(f"{len(self.children)} children are running")

    def replace_and_rotate(self) -> None:
        """Performs one step of the rotation while the first members of each third of the cluster are replaced."""
        original = list(self.live)
        for step, keys in enumerate([self.old_key + self.new_key, self.new_key + self.old_key, self.new_key]):
            self.keys = keys
            for agent in self.live:
                agent.base.with_suffix(".key").write_text(keys)
                agent.key_changes += 1
            third = original[len(original) * step // 3 : len(original) * (step + 1) // 3]
            for first in range(0, len(third), self.options.batch):
                batch = third[first : first + self.options.batch]
                self.join([agent.host.region for agent in batch])
                self.leave(batch)
                self.progress(f"{len(self.stopped)} of {len(original)} members replaced; key step {step + 1} of 3")
            self.wait_for("the key files to be reloaded", lambda: all(agent.has_reloaded() for agent in self.live))

    def old_key_joins(self) -> bool:
        agent = self.spawn(0, self.old_key)
        self.wait_for("the old key to be rejected", lambda: agent.has_exited() or agent.is_ready())
        if not agent.is_ready() and not re.search("another (pre-shared )?key", agent.read(".log")):
            raise BenchError(f"the member with the old key failed for another reason: {agent.read('.log')}")
        return agent.is_ready()

    def lost_children(self) -> set[str]:
        """Returns the children that are not running, or that some member does not list."""
        wait_until(self.all_children_run, self.options.timeout)
        lost = self.children - self.runs.running(self.live)
        for agent in self.live:
            lost |= self.children - set(self.client(agent, "children").split())
        return lost

    def measure(self) -> dict[str, object]:
        self.start_cluster()
        self.replace_and_rotate()
        round_trip_ms = self.live[0].host.round_trip_ms(self.live[1].host)
        observe_until = time.monotonic() + self.options.observe
        old_key_joins = self.old_key_joins()
        self.progress("watching for late failures")
        time.sleep(max(0, observe_until - time.monotonic()))
        lost = self.lost_children()
        agents = self.stopped + self.live
        self.runs.update(agents)
        gaps = self.runs.gaps()
        # No member crashes, so every reported failure is false.
        logs = "".join(agent.read(".log") for agent in agents)
        failed = set(re.findall(r"a member (?:failed|restarted after a failure) member=(\S+)", logs))
        return {
            "backend": self.backend,
            "agents": len(self.live),
            "children": len(self.children),
            "round_trip_ms": round_trip_ms,
            "lost": len(lost),
            "duplicates": sum(gap < 0 for gap in gaps),
            "false_deaths": len(failed),
            "unclean_exits": sum(agent.process.returncode != 0 for agent in self.stopped),
            "joins_with_old_key": int(old_key_joins),
            "moves": len(gaps),
            "longest_downtime_seconds": round(max(gaps, default=0), 1),
            "longest_join_seconds": round(self.longest_join, 1),
            "seconds": round(time.monotonic() - self.began),
        }


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("pogo", help="path of the pogo program")
    parser.add_argument("--backend", choices=[*KEY_PARAMETER, "both"], default="both", help="backend to measure")
    numbers: list[tuple[str, type, int, int, int, str]] = [
        ("agents", int, 30, REGIONS, (MAX_HOSTS - 1) // 2, "number of members"),
        ("children", int, 5000, 1, 1_000_000, "number of children"),
        ("batch", int, 1, 1, MAX_HOSTS, "number of members replaced at once"),
        ("rtt", float, 200, 0, 10_000, "round trip between regions, in milliseconds"),
        ("loss", float, 1, 0, 50, "packet loss between regions in each direction, in percent"),
        ("observe", float, 20, 0, 3600, "seconds to watch for failures after the last replacement"),
        ("timeout", float, 180, 1, 3600, "seconds allowed for each step"),
    ]
    for name, kind, default, _, _, text in numbers:
        parser.add_argument(f"--{name}", type=kind, default=default, metavar="N", help=text)
    options = parser.parse_args()
    for name, _, _, low, high, _ in numbers:
        if not low <= getattr(options, name) <= high:
            parser.error(f"--{name} must be between {low} and {high}")
    if not shutil.which(options.pogo):
        parser.error(f"{options.pogo} is not an executable file")
    for program, package in PROGRAMS.items():
        if not shutil.which(program):
            parser.error(f"{program} is missing: install {package}")
    return options


def passes(options: argparse.Namespace, backend: str) -> bool:
    directory = Path(tempfile.mkdtemp(prefix=f"pogo-wan-{backend}-"))
    try:
        with ExitStack() as cleanup:
            result = Trial(options, backend, Network(cleanup, directory, options.rtt, options.loss)).measure()
        print(json.dumps(result), flush=True)
        if failures := [f"{name} is {result[name]}" for name in FAILURE_COUNTS if result[name]]:
            raise BenchError(", ".join(failures))
    except (BenchError, subprocess.TimeoutExpired) as error:
        print(f"{backend}: {error}\n{backend}: the logs are in {directory}", file=sys.stderr)
        return False
    shutil.rmtree(directory)
    return True


def main() -> int:
    options = parse_options()
    # The counts rely on the agent's default settings and log level.
    for variable in [name for name in os.environ if name.startswith(("POGO_", "OTEL_", "RUST_LOG"))]:
        del os.environ[variable]
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda received, _frame: sys.exit(128 + received))
    results = [passes(options, backend) for backend in KEY_PARAMETER if options.backend in (backend, "both")]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
