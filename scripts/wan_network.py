"""Simulated regions for wan_bench.py, built from anonymous network namespaces.

Each region is a bridge. Its uplink to a backbone bridge passes through VDE's wirefilter, which delays and drops packets
in user space, so the kernel needs no netem. Nothing is connected to the machine's own network.
"""

import ctypes
import os
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

REGIONS = 3
MAX_HOSTS = 250
PROGRAMS = {
    "ip": "iproute2",
    "unshare": "util-linux",
    "nsenter": "util-linux",
    "vde_switch": "vde-switch",
    "wirefilter": "vde-wirefilter",
}
CLONE_NEWNET = 0x40000000

# Prints the shortest time in which a closed TCP port refuses a connection.
ROUND_TRIP_PROBE = """
import socket, sys, timeit
print(min(timeit.repeat(lambda: socket.socket().connect_ex((sys.argv[1], 1)), number=1, repeat=3)))
"""


class BenchError(Exception):
    """The benchmark cannot continue."""


def wait_until(condition: Callable[[], bool], seconds: float) -> bool:
    """Polls the condition. Returns False if it is still false after the given time."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)
    return True


def run(command: list[str], stdin: str = "") -> str:
    """Runs a command and returns its output."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False, timeout=600)
    if done.returncode != 0:
        raise BenchError(f"`{' '.join(command)}` failed: {(done.stderr or done.stdout)[-1000:].strip()}")
    return done.stdout


def address(number: int) -> str:
    return f"10.77.0.{number + 1}"


def mac(number: int) -> str:
    return f"02:00:00:00:00:{number + 1:02x}"


@dataclass
class Host:
    """A machine in a region. Its namespace exists as long as `holder` or another process runs in it."""

    address: str
    region: int
    holder: subprocess.Popen[bytes]

    def command(self, *words: str) -> list[str]:
        return ["nsenter", "--target", str(self.holder.pid), "--net", *words]

    def round_trip_ms(self, other: "Host") -> int:
        return round(1000 * float(run(self.command(sys.executable, "-c", ROUND_TRIP_PROBE, other.address))))


class Network:
    """Moves this process into a new network namespace and builds the regions there."""

    def __init__(self, cleanup: ExitStack, directory: Path, round_trip_ms: float, loss_percent: float) -> None:
        if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
            reason = os.strerror(ctypes.get_errno())
            raise BenchError(f"cannot create a network namespace ({reason}): run as root or under `unshare -r`")
        self.cleanup = cleanup
        self.directory = directory
        self.hosts = 0
        run(["ip", "link", "add", "backbone", "up", "type", "bridge"])
        for region in range(REGIONS):
            # A packet crosses two uplinks, and a round trip crosses four.
            self.add_region(region, round_trip_ms / 4, loss_percent / 2)

    def spawn(self, name: str, command: list[str]) -> subprocess.Popen[bytes]:
        """Starts a process that writes to NAME.out and NAME.log. Its input closes if this process dies."""
        with (self.directory / f"{name}.out").open("w") as out, (self.directory / f"{name}.log").open("w") as log:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=out, stderr=log)
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.kill)
        return process

    def add_region(self, region: int, delay_ms: float, loss_percent: float) -> None:
        commands = [f"link add region{region} up type bridge"]
        for tap, bridge in [(f"inner{region}", f"region{region}"), (f"outer{region}", "backbone")]:
            commands += [f"tuntap add {tap} mode tap", f"link set {tap} master {bridge} txqueuelen 10000 up"]
        run(["ip", "-batch", "-"], "\n".join(commands))
        # The hub drops packets if its socket's queue is full. This setting applies only to the new namespace.
        queue = Path("/proc/sys/net/unix/max_dgram_qlen")
        if os.access(queue, os.W_OK):
            queue.write_text("10000")
        hub = self.directory / f"hub{region}"
        switch = self.spawn(hub.name, ["vde_switch", "--hub", "--tap", f"inner{region}", "--sock", str(hub)])
        if not wait_until((hub / "ctl").exists, 60):
            raise BenchError(f"vde_switch did not start: see {hub}.log")
        faults = ["-d", f"{delay_ms}+{delay_ms / 10}", "-l", str(loss_percent)]
        uplink = self.spawn(f"uplink{region}", ["wirefilter", "-v", f"{hub}:tap://outer{region}", *faults])
        # Without priority, busy agents would lengthen the round trip. The hub drops bursts that the filter does not
        # read in time, so the filter preempts it on the same CPU.
        cpus = sorted(os.sched_getaffinity(0))
        with suppress(PermissionError):
            for process, priority in [(switch, 1), (uplink, 2)]:
                os.sched_setaffinity(process.pid, [cpus[region % len(cpus)]])
                os.sched_setscheduler(process.pid, os.SCHED_RR, os.sched_param(priority))

    def add_host(self, region: int) -> Host:
        number, self.hosts = self.hosts, self.hosts + 1
        holder = self.spawn("host", ["unshare", "--net", "cat"])
        ours = os.readlink("/proc/self/ns/net")
        if not wait_until(lambda: os.readlink(f"/proc/{holder.pid}/ns/net") != ours, 60):
            raise BenchError("unshare did not create a network namespace")
        host = Host(address(number), region, holder)
        link = f"link add host{number} up master region{region} type veth peer name eth0 netns {holder.pid}"
        run(["ip", *link.split()])
        commands = [
            "link set lo up",
            f"link set eth0 address {mac(number)} up",
            f"address add {host.address}/24 dev eth0",
            # CUBIC is Linux's default. BBR would hide most of the effect of packet loss.
            "route replace 10.77.0.0/24 dev eth0 congctl cubic",
            # On a real network, ARP does not cross a slow link.
            *(f"neighbour add {address(other)} lladdr {mac(other)} dev eth0" for other in range(MAX_HOSTS)),
        ]
        run(host.command("ip", "-batch", "-"), "\n".join(commands))
        return host
