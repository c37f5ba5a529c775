"""Times each feature through each interface, beside a baseline, and prints the worst ratio first.

It needs Linux, kcat, confluent-kafka, aiohttp and Node.js. bench/README.md has the method.
"""

import argparse
import json
import math
import random
import shutil
import signal
import sys
import tempfile
import traceback
from pathlib import Path

# The package of this checkout is measured, and not one that is installed.
sys.path.insert(1, str(Path(__file__).resolve().parents[2] / "python"))

import report
import rows_backups
import rows_catalog
import rows_commands
import rows_console
import rows_http
import rows_kafka
import rows_python
from stage import Row
from turns import Plan, measure

TARGET = Path(__file__).resolve().parents[2] / "target"
ROWS = [
    *rows_commands.ROWS,
    *rows_backups.ROWS,
    *rows_catalog.ROWS,
    *rows_python.ROWS,
    *rows_http.ROWS,
    *rows_kafka.ROWS,
    *rows_console.ROWS,
]


def main() -> int:
    options = parse_options()
    selected = [row for row in ROWS if any(is_named(row, text) for text in options.rows)]
    if options.list:
        for row in selected:
            print(f"{row.name}  (beside {row.baseline.name})")
        return 0
    # As at Ctrl-C, the nodes stop and their directories go.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="tercet-bench-", dir=options.dir) as directory:
        plan = Plan(
            program=options.program.absolute(),
            directory=Path(directory).resolve(),
            seed=options.seed,
            scale=options.scale,
            runs=options.runs,
        )
        return run(selected, plan, options.json)


def run(selected: list[Row], plan: Plan, json_file: Path | None) -> int:
    print(f"--seed {plan.seed} --scale {plan.scale:g} --runs {plan.runs}", flush=True)
    results = []
    failed = []
    for number, row in enumerate(selected, 1):
        print(f"{number}/{len(selected)} {row.name}", end=": ", file=sys.stderr, flush=True)
        try:
            result = measure(row, plan)
        except Exception:  # noqa: BLE001 (the other rows are still worth their time)
            traceback.print_exc()
            failed.append(row.name)
        else:
            print(f"{result.ratio:.2f}", file=sys.stderr)
            results.append(result)
    print(report.table(results))
    for name in failed:
        print(f"failed: {name}")
    if json_file:
        json_file.write_text(json.dumps(report.document(plan, results, failed), indent=2) + "\n")
    return 1 if failed else 0


def is_named(row: Row, text: str) -> bool:
    return text.lower() in row.name.lower()


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 bench/interfaces", description=__doc__)
    add = parser.add_argument
    add("--program", type=Path, default=TARGET / "release/tercet", help="an optimised tercet")
    add("--rows", nargs="+", default=[""], metavar="TEXT", help="only rows with a text in the name")
    add("--list", action="store_true", help="print the rows, and measure nothing")
    add("--seed", type=int, default=random.randrange(10**9), help="chooses the records (random)")
    add("--scale", type=float, default=1.0, help="multiplies all counts of records (1)")
    add("--runs", type=int, default=3, help="the turns of each side that count (3)")
    add("--dir", type=Path, default=Path(), help="where the nodes have their data (here)")
    add("--json", type=Path, metavar="FILE", help="write the results there, too")
    options = parser.parse_args()
    for text in options.rows:
        if not any(is_named(row, text) for row in ROWS):
            parser.error(f"no row has {text!r} in its name: see --list")
    if options.list:
        return options
    if options.runs < 1 or not 0 < options.scale < math.inf:
        parser.error("--runs and --scale must be above 0")
    if not shutil.which(options.program.absolute()):
        parser.error(f"{options.program} is no program: build it, or name one with --program")
    if not shutil.which("kcat"):
        parser.error("kcat is not on the PATH")
    if not options.dir.is_dir() or report.file_system(options.dir) in ("tmpfs", "ramfs"):
        parser.error("--dir must be a directory on a disk, because a sync in memory costs nothing")
    if options.json and not options.json.parent.is_dir():
        parser.error(f"{options.json.parent} is no directory")
    return options


if __name__ == "__main__":
    sys.exit(main())
