"""A Kubernetes namespace in which one scenario runs."""

import json
import os
import re
import secrets
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

TIMEOUT_SECONDS = 300
TIMEOUT = f"--timeout={TIMEOUT_SECONDS}s"
TENANTS = [f"t{number}" for number in range(24)]
# An entry in the log of the pod `caller`: the response, the tenant and the HTTP status.
CALL = re.compile(r"(.*?)<- \S+/(t\d+) (\d+)\n", re.DOTALL)


def eventually(description: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out: {description}"
        time.sleep(3)


class Namespace:
    """Runs commands for which `kubectl` and `pogo` refer to this namespace."""

    def __init__(self, scenario: str, directory: Path, kubectl: Path) -> None:
        self.scenario = scenario
        self.name = f"pogo-test-{scenario}-{secrets.token_hex(3)}"
        self.directory = directory / scenario
        self.directory.mkdir()
        self.checked_calls = 0
        self.offsets: dict[str, int] = {}

        commands = {
            "kubectl": f'"{kubectl}" --kubeconfig "$POGO_KUBECONFIG" --namespace {self.name}',
            "pogo": "kubectl exec operator -- pogo",
        }
        for name, command in commands.items():
            (self.directory / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
            (self.directory / name).chmod(0o755)

    def attempt(self, command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a shell command that may fail. $FILES is a directory for its files."""
        environment = os.environ | {"PATH": f"{self.directory}:{os.environ['PATH']}", "FILES": str(self.directory)}
        shell = ["bash", "-euo", "pipefail", "-c", command]
        return subprocess.run(
            shell, input=stdin, env=environment, capture_output=True, text=True, check=False, timeout=3 * TIMEOUT_SECONDS
        )

    def run(self, command: str, stdin: str = "") -> str:
        result = self.attempt(command, stdin)
        assert result.returncode == 0, f"{command}\n{result.stdout}{result.stderr}"
        return result.stdout.strip()

    def await_success(self, command: str) -> None:
        eventually(command, lambda: self.attempt(command).returncode == 0)

    def start_fixture(self, name: str) -> None:
        self.run(f"kubectl apply --filename scripts/test/kubernetes/fixtures.yaml --selector fixture={name}")
        self.await_pod(name)

    def await_pod(self, name: str) -> None:
        self.run(f"kubectl wait --for=create pod/{name} {TIMEOUT}")
        self.run(f"kubectl wait --for=condition=Ready pod/{name} {TIMEOUT}")

    def await_rollout(self, workload: str) -> None:
        self.run(f"kubectl rollout status {workload} {TIMEOUT}")

    def pods(self, image: str) -> dict[str, bool]:
        """Returns whether each pod with this image is ready."""
        pods = json.loads(self.run("kubectl get pods --output json"))["items"]
        return {
            pod["metadata"]["name"]: any(status["ready"] for status in pod["status"].get("containerStatuses", []))
            for pod in pods
            if pod["spec"]["containers"][0]["image"] == image
        }

    def await_pods(self, count: int) -> None:
        """Waits until the good release has exactly `count` pods, and all of them are ready."""
        eventually(f"{count} ready pods", lambda: list(self.pods("tenants:local").values()) == [True] * count)

    def calls(self) -> list[tuple[str, str, str]]:
        return CALL.findall(self.run("kubectl logs caller") + "\n")

    @contextmanager
    def step(self, description: str, calls_may_fail: bool = False) -> Iterator[None]:
        """Checks the calls during a step, and that every worker responds after it."""
        began = time.monotonic()
        yield

        end = len(self.calls())
        eventually(
            "every worker responds",
            lambda: {tenant for _, tenant, status in self.calls()[end:] if status == "200"} == set(TENANTS),
        )

        calls = self.calls()[self.checked_calls :]
        self.checked_calls += len(calls)
        failed = [call for call in calls if call[2] != "200"]
        assert calls_may_fail or not failed, f"{description}: {len(failed)} calls failed: {failed[:5]}"

        for response, tenant, status in calls:
            assert "register the kind" not in response, f"{description}: misleading advice: {response}"
            if status == "200":
                offset = json.loads(response)["offset"]
                assert offset >= self.offsets.get(tenant, 0), f"{description}: the offset of {tenant} decreased"
                self.offsets[tenant] = offset

        seconds = time.monotonic() - began
        print(f"{self.scenario}: {description}: {len(calls)} calls, {len(failed)} failed, {seconds:.0f} s", flush=True)

    def diagnostics(self) -> str:
        command = """set +e; exec 2>&1; kubectl get pods; pogo status
            for pod in $(kubectl get pods --output name); do kubectl logs --prefix --tail 15 "$pod"; done"""
        return self.attempt(command).stdout
