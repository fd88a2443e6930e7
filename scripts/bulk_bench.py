#!/usr/bin/env python3
"""Measures bulk changes and garbage collection on two agents. Needs Linux. Prints one JSON line per result."""

import argparse
import json
import re
import secrets
import statistics
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

BATCH = 10_000
TOKEN = secrets.token_hex(16)
ENVIRONMENT = {"POGO_LOG": "error", "POGO_ACCEPT_LOSS": "yes", "POGO_HTTP_TOKEN": TOKEN}
TIMEOUT_SECONDS = 600


@dataclass
class Agent:
    pid: int
    http: str

    def get(self, path: str) -> str:
        """Returns the response body, or an empty string for status 404."""
        try:
            request = urllib.request.Request(f"http://{self.http}{path}", headers={"Authorization": f"Bearer {TOKEN}"})
            with urllib.request.urlopen(request) as response:
                return str(response.read().decode())
        except urllib.error.HTTPError as error:
            if error.code != 404:
                raise
            return ""

    def runs_exactly(self, count: int) -> bool:
        statuses = re.findall(r'^pogo_children\{status="(\w+)"\} ([1-9]\d*)', self.get("/metrics"), re.MULTILINE)
        return statuses == [("running", str(count))]

    def remembers(self, child: str) -> bool:
        return "terminated" in self.get(f"/v1/children/{child}/ending")

    def memory_mib(self) -> float:
        status = Path(f"/proc/{self.pid}/status").read_text()
        return round(int(status.split("VmRSS:")[1].split()[0]) / 1024, 1)


@dataclass
class Cluster:
    pogo: str
    directory: Path
    agents: list[Agent]

    def apply(self, ids: list[str], restart: str = "permanent") -> float:
        """Makes these the only children and waits until they run. Returns the seconds that `pogo apply` took."""
        file = self.directory / "specs.json"
        # `--prune` refuses an empty list.
        file.write_text(json.dumps([{"id": it, "kind": "idle", "restart": restart} for it in ["always", *ids]]))
        began = time.monotonic()
        command = [self.pogo, "apply", "--prune", "--http", self.agents[0].http, str(file)]
        subprocess.run(command, stdout=subprocess.DEVNULL, env=ENVIRONMENT, check=True)
        seconds = time.monotonic() - began
        self.wait("the children run", lambda agent: agent.runs_exactly(len(ids) + 1))
        return seconds

    def wait(self, what: str, condition: Callable[[Agent], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not all(condition(agent) for agent in self.agents):
            if time.monotonic() > deadline:
                raise SystemExit(f"timed out waiting until {what}")
            time.sleep(0.05)

    def wait_until_forgotten(self, child: str) -> None:
        self.wait(f"{child} is collected", lambda agent: not agent.remembers(child))

    def memory_mib(self) -> float:
        return max(agent.memory_mib() for agent in self.agents)


def start_cluster(stack: ExitStack, pogo: str, backend: str, retention: str) -> Cluster:
    """Starts two agents, which stop when `stack` closes their standard input."""
    cluster = Cluster(pogo, Path(stack.enter_context(tempfile.TemporaryDirectory())), [])
    settings = cluster.directory / "pogo.toml"
    settings.write_text(f'[children]\nretention = "{retention}"\n')
    for name in ("a", "b"):
        command = [pogo, "agent", "--json", "--until-stdin-closes", "--name", name, "--backend", backend]
        command += ["--http", "127.0.0.1:0", "--config", str(settings)]
        pipe = subprocess.PIPE
        process = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe, env=ENVIRONMENT))
        line = process.stdout.readline() if process.stdout else b""
        if not line:
            raise SystemExit(f"agent {name} did not start")
        ready = json.loads(line)
        cluster.agents.append(Agent(process.pid, ready["http"]))
        if backend.startswith("gossip://"):
            backend = "gossip://127.0.0.1:0?seeds=" + ready["backend"].removeprefix("gossip://").split("?")[0]
    return cluster


def measure_changes(cluster: Cluster) -> dict[str, float]:
    """Returns the median seconds to create, change and prune one batch."""
    trials = []
    for trial in range(5):
        ids = [f"{trial}-{number}" for number in range(BATCH)]
        trials.append((cluster.apply(ids), cluster.apply(ids, "transient"), cluster.apply([])))
    medians = [round(statistics.median(column), 3) for column in zip(*trials, strict=True)]
    return dict(zip(("create_s", "change_s", "prune_s"), medians, strict=True))


def measure_round(cluster: Cluster, prefix: str, count: int) -> dict[str, float]:
    """Starts and stops `count` unique children, then waits until the agents have forgotten them."""
    ids = [f"{prefix}-{number}" for number in range(count)]
    before = cluster.memory_mib()
    for first in range(0, count, 2_000):
        cluster.apply(ids[first : first + 2_000])
    cluster.apply([])
    stopped, began = cluster.memory_mib(), time.monotonic()
    if not all(agent.remembers(ids[0]) for agent in cluster.agents):
        raise SystemExit("the retention ended during the round: pass a longer --retention")
    for child in ids[::-997]:
        cluster.wait_until_forgotten(child)
    seconds = round(time.monotonic() - began)
    return {"before_mib": before, "stopped_mib": stopped, "collected_mib": cluster.memory_mib(), "collected_s": seconds}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pogo", help="the path of the pogo program")
    parser.add_argument("scenario", choices=["changes", "retention"])
    parser.add_argument("--backend", default="gossip://127.0.0.1:0", help="an etcd or Redis URL (default: gossip)")
    parser.add_argument("--ids", type=int, default=200_000, help="unique ids per round (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--retention", default="60s", help="default: %(default)s")
    args = parser.parse_args()
    with ExitStack() as stack:
        cluster = start_cluster(stack, args.pogo, args.backend, args.retention)
        if json.loads(cluster.agents[0].get("/v1/specs")):
            raise SystemExit("the cluster has children, which the benchmark would stop: use another cluster name")
        if args.scenario == "changes":
            print(json.dumps(measure_changes(cluster)))
        else:
            for number in range(1, args.rounds + 1):
                print(json.dumps({"round": number, **measure_round(cluster, f"r{number}", args.ids)}), flush=True)


if __name__ == "__main__":
    main()
