#!/usr/bin/env python3
"""Fails if an operation costs more than 12 times as much with 10 times as many children. Needs valgrind.

It counts instructions, requests and written bytes, which do not depend on the load of the machine.
"""

import argparse
import itertools
import os
import re
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

MODES = ["available", "strict", "quorum"]
PLACEMENTS = ["none", "max-load", "costs", "require", "prefer", "spread", "spread-by", "replicas", "colocate"]
# The whole table takes minutes. This case has the most rules.
QUICK_CASES = [("strict", "spread")]
UNITS = ["instructions", "requests", "bytes"]
LINEAR = 12.0
# A change of a few children may cost only this much more.
CONSTANT = 2.0

Counts = dict[str, list[int]]


def count(program: Path, children: int, mode: str, placement: str) -> Counts:
    """Returns the instructions, requests and bytes of each step."""
    with tempfile.TemporaryDirectory() as folder:
        options = ["--quiet", "--tool=callgrind", "--dump-after=*end_of_step*", f"--callgrind-out-file={folder}/out"]
        command = ["valgrind", *options, str(program), str(children), mode, placement]
        lines = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()

        counts = {}
        for number, line in enumerate(lines, start=1):
            step, requests, written = line.split()
            instructions = re.findall(r"^totals: (\d+)", Path(f"{folder}/out.{number}").read_text(), re.MULTILINE)[0]
            counts[step] = [int(instructions), int(requests), int(written)]
    del counts["setup"]
    return counts


def compare(case: str, few: Counts, many: Counts) -> int:
    """Prints the ratios of one case, and returns how many are above their limit."""
    above = 0
    for step, small in few.items():
        limit = CONSTANT if step == "change" else LINEAR
        ratios = [large / max(base, 1) for base, large in zip(small, many[step], strict=True)]
        excess = sum(ratio > limit for ratio in ratios)
        cells = ", ".join(f"{ratio:5.1f} x {unit}" for ratio, unit in zip(ratios, UNITS, strict=True))
        print(f"{case:20} {step:9} {cells}{f'  ABOVE {limit:g}' if excess else ''}", flush=True)
        above += excess
    return above


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the example `growth` of pogo-tests")
    parser.add_argument("--children", type=int, default=80, help="the smaller number of children")
    parser.add_argument("--all", action="store_true", help="cross every mode with every placement")
    arguments = parser.parse_args()

    cases = list(itertools.product(MODES, PLACEMENTS)) if arguments.all else QUICK_CASES
    sizes = [arguments.children, arguments.children * 10]
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        runs = [[pool.submit(count, arguments.program, size, *case) for size in sizes] for case in cases]
        above = sum(
            compare(" ".join(case), few.result(), many.result()) for case, (few, many) in zip(cases, runs, strict=True)
        )

    print(f"growth: {above} ratios above their limits in {len(cases)} cases")
    return 1 if above else 0


if __name__ == "__main__":
    sys.exit(main())
