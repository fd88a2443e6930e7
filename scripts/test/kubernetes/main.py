"""Runs the scenarios side by side, each in a new namespace of the cluster that POGO_KUBECONFIG names.

usage: main.py BUILD_DIRECTORY [SCENARIO...], in the root of the repository
"""

import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import traceback
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import scenarios
from image import USER, Image
from namespace import TENANTS, Namespace

SCENARIOS = {"agents": scenarios.agents, "gossip": scenarios.gossip, "postgres": scenarios.postgres}


def which(name: str) -> Path:
    return Path(shutil.which(name) or sys.exit(f"{name} is not in the PATH"))


def images(build: Path) -> Iterator[Image]:
    yield Image("pogo:local", build / "pogo")

    for tag, example in (("tenants:local", "tenants"), ("tenants:broken", "broken_tenants")):
        service = Image(tag, build / "examples" / example)
        service.files["/app/tenants.json"] = json.dumps({"tenants": TENANTS}).encode()
        service.add_program(which("bash"), "/bin/bash")
        yield service

    tools = Image("tools:local", which("bash"))
    tools.add_program(which("bash"), "/bin/sh")
    for program in (build / "pogo", which("curl"), which("sleep"), which("stat")):
        tools.add_program(program, f"/bin/{program.name}")
    add_postgres(tools)
    yield tools


def add_postgres(image: Image) -> None:
    """Adds the server from Debian's package."""
    root = max(Path("/usr/lib/postgresql").glob("*/bin/postgres")).parent.parent
    for name in ("bin/initdb", "bin/postgres", "lib/plpgsql.so", "lib/dict_snowball.so"):
        image.add_program(root / name, str(root / name))
    image.add_program(root / "bin/psql", "/bin/psql")
    image.add_program(which("locale"), "/bin/locale")

    image.add_directory(Path("/usr/share/postgresql", root.name))
    image.add_directory(Path("/usr/share/zoneinfo"))
    image.files["/etc/passwd"] = f"nobody:x:{USER}:{USER}::/app:/bin/sh\n".encode()


def passes(namespace: Namespace) -> bool:
    namespace.run(f"kubectl create namespace {namespace.name}")
    try:
        namespace.await_success("kubectl get serviceaccount default")
        SCENARIOS[namespace.scenario](namespace)
    except (AssertionError, subprocess.TimeoutExpired):
        print(f"{namespace.diagnostics()}{traceback.format_exc()}{namespace.scenario}: FAILED", flush=True)
        return False
    finally:
        namespace.run(f"kubectl delete namespace {namespace.name} --wait=false")

    print(f"{namespace.scenario}: passed", flush=True)
    return True


def main() -> None:
    # With an empty path, kubectl would use the current context.
    if not (os.environ.get("POGO_KUBECONFIG") and os.environ.get("POGO_LOAD_IMAGE")):
        sys.exit("set both POGO_KUBECONFIG and POGO_LOAD_IMAGE; see design/testing.md")
    build = Path(sys.argv[1]).absolute()
    os.environ["POGO"] = str(build / "pogo")
    os.environ["POGO_KUBECONFIG"] = str(Path(os.environ["POGO_KUBECONFIG"]).absolute())

    with tempfile.TemporaryDirectory() as directory, ThreadPoolExecutor() as threads:
        archive = Path(directory, "image.tar")
        for image in images(build):
            image.save(archive)
            subprocess.run([*shlex.split(os.environ["POGO_LOAD_IMAGE"]), archive], check=True)

        namespaces = [Namespace(name, Path(directory), which("kubectl")) for name in sys.argv[2:] or SCENARIOS]
        results = list(threads.map(passes, namespaces))

    print(f"summary: {sum(results)} of {len(results)} scenarios passed")
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
