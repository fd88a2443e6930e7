#!/usr/bin/env python3
"""Makes the tables of docs/production/benchmarks.md from runs of `pogo bench`, on a machine that does nothing else."""

import argparse
import json
import math
import statistics
import subprocess
import sys

# What each row shows: its words, scenario, children, processes, and the field of the bench.
BESIDE = [
    ("1,000 children visible everywhere, ms", "start", 1_000, 3, "all_visible_ms"),
    ("10,000 visible everywhere, ms", "start", 10_000, 3, "all_visible_ms"),
    ("1,000 visible on 30 processes, ms", "start", 1_000, 30, "all_visible_ms"),
    ("kill -9 at 1,000: last child again, ms", "failover", 1_000, 3, "all_running_ms"),
    ("kill -9 at 10,000, ms", "failover", 10_000, 3, "all_running_ms"),
    ("a third joins at 1,000: longest gap, ms", "join", 1_000, 3, "max_gap_ms"),
    ("a third joins at 10,000, ms", "join", 10_000, 3, "max_gap_ms"),
    ("idle with 10,000: memory, MB", "idle", 10_000, 3, "rss_mb_per_node"),
    ("idle with 10,000: CPU, %", "idle", 10_000, 3, "cpu_percent_per_node"),
    ("idle with 10,000: sent, B/s", "idle", 10_000, 3, "bytes_per_s_per_node"),
]
GROWTH = [
    ("start, ms", "start", "all_visible_ms"),
    ("failover, ms", "failover", "all_running_ms"),
    ("idle CPU, %", "idle", "cpu_percent_per_node"),
    ("memory, MB", "idle", "rss_mb_per_node"),
    ("idle sent, B/s", "idle", "bytes_per_s_per_node"),
]
# Two ways to grow, each with its sizes as (children, processes) and which of the two changes.
SERIES = [
    ("children on 3 processes", [(1_000, 3), (10_000, 3), (100_000, 3)], 0),
    ("processes with 1,000 children", [(1_000, 3), (1_000, 10), (1_000, 30)], 1),
]
PANEL_WIDTH, PANEL_HEIGHT, MARGIN = 190, 170, 34


def trial(pogo, agents, scenario, children, processes):
    """The figures of one trial; one that loses or doubles a child ends the script."""
    print(f"{scenario}, {children} children, {processes} processes of {agents}", file=sys.stderr)
    command = [pogo, "bench", "--json", "--trials", "1", "--for", "10s", "--program", agents, "--scenario", scenario]
    command += ["--children", str(children), "--nodes", str(processes)]
    ran = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    if ran.returncode != 0:
        sys.exit(f"failed: {' '.join(command)}")
    return json.loads(ran.stdout)


def measure(args, builds, cases):
    """The trials of each build in each case. They take turns, so that a slow minute of the machine is everybody's."""
    trials = {}
    for _ in range(args.trials):
        for case in dict.fromkeys(cases):
            for build in builds:
                trials.setdefault((build, *case), []).append(trial(args.pogo, build, *case))
    return lambda build, field, *case: statistics.median(it[field] for it in trials[(build, *case)])


def number(value):
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def print_table(head, rows):
    for row in [head, ["---"] * len(head), *rows]:
        print("| " + " | ".join(row) + " |")


def beside(args):
    median = measure(args, [args.other, args.pogo], [row[1:4] for row in BESIDE])
    rows = []
    for words, *case, field in BESIDE:
        other, this = (median(build, field, *case) for build in (args.other, args.pogo))
        rows.append([words, number(other), number(this), f"{other / this:.1f}"])
    print_table(["", "the other", "this build", "ratio"], rows)


def growth(args):
    sizes = list(dict.fromkeys(size for _, series, _ in SERIES for size in series))
    median = measure(args, [args.pogo], [(scenario, *size) for size in sizes for _, scenario, _ in GROWTH])
    values = {size: [median(args.pogo, field, scenario, *size) for _, scenario, field in GROWTH] for size in sizes}
    rows = [[f"{size[0]:,}", str(size[1]), *map(number, values[size])] for size in sizes]
    print_table(["children", "processes", *(words for words, _, _ in GROWTH)], rows)
    with open(args.plot, "w", encoding="utf-8") as plot:
        plot.write(picture(values))


def picture(values):
    """A row of panels for each way to grow; a tenfold rise is as steep in all of them."""
    width, height = PANEL_WIDTH * len(GROWTH), (PANEL_HEIGHT + MARGIN) * len(SERIES)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" font-family="sans-serif" '
        'font-size="12" text-anchor="middle">',
        f'<rect width="{width}" height="{height}" fill="white"/>',
    ]
    for row, (title, sizes, changes) in enumerate(SERIES):
        top = row * (PANEL_HEIGHT + MARGIN) + MARGIN
        parts.append(f'<text x="{width // 2}" y="{top - 12}" font-weight="bold">{title} (logarithmic)</text>')
        for column, (words, _, _) in enumerate(GROWTH):
            points = [(size[changes], values[size][column]) for size in sizes]
            parts += panel(words, points, column * PANEL_WIDTH, top)
    return "\n".join([*parts, "</svg>", ""])


def panel(words, points, left, top):
    floor, least = top + PANEL_HEIGHT - 24, min(value for _, value in points)
    span = math.log10(points[-1][0] / points[0][0])
    parts = [
        f'<text x="{left + PANEL_WIDTH // 2}" y="{top + 8}">{words}</text>',
        f'<path d="M{left + 16} {floor}h{PANEL_WIDTH - 32}" stroke="#999"/>',
    ]
    line = []
    for size, value in points:
        x = round(left + MARGIN + (PANEL_WIDTH - 2 * MARGIN) * math.log10(size / points[0][0]) / span)
        y = round(floor - 10 - 48 * math.log10(value / least))
        line.append(f"{x},{y}")
        parts.append(f'<circle cx="{x}" cy="{y}" r="3" fill="#1f6feb"/>')
        parts.append(f'<text x="{x - 6}" y="{y - 9}">{number(value)}</text>')
        parts.append(f'<text x="{x}" y="{floor + 15}" fill="#666">{size:,}</text>')
    return [*parts, f'<polyline points="{" ".join(line)}" fill="none" stroke="#1f6feb"/>']


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pogo", default="target/release/pogo", help="this build (default: %(default)s)")
    parser.add_argument("--trials", type=int, default=5, help="of which the median counts (default: %(default)s)")
    tables = parser.add_subparsers(required=True, metavar="TABLE")
    table = tables.add_parser("beside", help="this build and another, in turn")
    table.add_argument("other", help="the program of the other build")
    table.set_defaults(make=beside)
    table = tables.add_parser("growth", help="more children, and more processes")
    table.add_argument("--plot", default="docs/production/growth.svg", help="where the plot goes (default: %(default)s)")
    table.set_defaults(make=growth)
    args = parser.parse_args()
    if args.trials < 1:
        parser.error("--trials must be 1 at least")
    try:
        args.make(args)
    except OSError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
