"""The results as a table and as JSON, with the worst ratio first."""

import os
import platform
import re
import time
from dataclasses import asdict
from pathlib import Path
from typing import Any

import confluent_kafka
import tercet
from shell import output_of
from stopwatch import Cost
from turns import Plan, Result

LEGEND = """\
The ratio is the wall time of the row to that of its baseline. Each pair is row/baseline.
`client` and `nodes` are processor times, and `read` is what the nodes have read from files.
"""
HEADINGS = ["ratio", "wall ms", "client ms", "nodes ms", "read MB", "records", "row", "baseline"]
NUMERIC_COLUMNS = 6


def table(results: list[Result]) -> str:
    lines = [HEADINGS, *map(_cells, _worst_first(results))]
    widths = [max(map(len, column)) for column in zip(*lines)]
    text = LEGEND
    for line in lines:
        cells = [
            cell.rjust(width) if column < NUMERIC_COLUMNS else cell.ljust(width)
            for column, (cell, width) in enumerate(zip(line, widths))
        ]
        text += "\n" + "  ".join(cells).rstrip()
    return text


def document(plan: Plan, results: list[Result], failed: list[str]) -> dict[str, Any]:
    return {
        "date": time.strftime("%F"),
        "machine": _machine(plan.directory),
        "versions": _versions(plan.program),
        "seed": plan.seed,
        "scale": plan.scale,
        "runs": plan.runs,
        "rows": [_row(result) for result in _worst_first(results)],
        "failed": failed,
    }


def file_system(directory: Path) -> str:
    return output_of(["df", "--output=fstype", directory]).decode().split()[-1]


def _worst_first(results: list[Result]) -> list[Result]:
    return sorted(results, key=lambda result: result.ratio, reverse=True)


def _cells(result: Result) -> list[str]:
    work = Cost.median(result.work)
    baseline = Cost.median(result.baseline)
    return [
        f"{result.ratio:.2f}",
        _pair(work.wall_seconds, baseline.wall_seconds, unit=1e-3),
        _pair(work.client_cpu_seconds, baseline.client_cpu_seconds, unit=1e-3),
        _pair(work.nodes_cpu_seconds, baseline.nodes_cpu_seconds, unit=1e-3),
        _pair(work.nodes_read_bytes, baseline.nodes_read_bytes, unit=1e6),
        f"{result.records:,}",
        result.row.name,
        result.row.baseline.name,
    ]


def _pair(work: float, baseline: float, unit: float) -> str:
    decimals = 1 if min(work, baseline) < 10 * unit else 0
    return f"{work / unit:.{decimals}f}/{baseline / unit:.{decimals}f}"


def _row(result: Result) -> dict[str, Any]:
    return {
        "name": result.row.name,
        "baseline": result.row.baseline.name,
        "records": result.records,
        "value_bytes": result.value_bytes,
        "partitions": result.row.shape.partitions,
        "ratio": round(result.ratio, 3),
        "times": _times(result.work),
        "baseline_times": _times(result.baseline),
    }


def _times(costs: list[Cost]) -> dict[str, Any]:
    medians = {name: round(value, 5) for name, value in asdict(Cost.median(costs)).items()}
    return {**medians, "wall_seconds_of_runs": [round(cost.wall_seconds, 5) for cost in costs]}


def _machine(directory: Path) -> dict[str, Any]:
    return {
        "processor": _field(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text()),
        "cores": os.process_cpu_count(),
        "memory": _field(r"MemTotal:\s*(.*)", Path("/proc/meminfo").read_text()),
        "system": platform.platform(),
        "file_system": file_system(directory),
    }


def _versions(program: Path) -> dict[str, str]:
    kcat = output_of(["kcat", "-V"]).decode()
    return {
        "tercet": output_of([program, "--version"]).decode().strip(),
        "package": tercet.__version__,
        "python": platform.python_version(),
        "librdkafka": confluent_kafka.libversion()[0],
        "kcat": _field(r"Version (\S+)", kcat),
        "librdkafka_of_kcat": _field(r"librdkafka (\S+)", kcat),
    }


def _field(pattern: str, text: str) -> str:
    found = re.search(pattern, text)
    return found[1] if found else "unknown"
