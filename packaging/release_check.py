"""Runs the tests that a release must pass (``make release-check``): ``python release_check.py [PART...]``.

The check judges one state of the product, with fixed seeds; ``explore.py`` draws new ones. Each part's result
is recorded, and a later run leaves out what has passed, unless the product has changed. A part that is named
runs again.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parent.parent
PYTEST = (".venv/bin/pytest", "--timeout=14400")
ALL_CORES = ("--numprocesses", "auto", "--dist", "loadfile")
SEED = 100
SEED_VARIABLES = [
    f"KVORUM_{name}_SEED" for name in ("WALK", "KILL", "QDEVICE", "FIREWALL", "FAULTS", "VOTES")
]
PRODUCT = ("src", "ui", "packaging", "pyproject.toml", "requirements.txt")
"""A change of these paths voids all passes."""


@dataclass(frozen=True)
class Part:
    """One command of the check."""

    command: Sequence[str]
    environment: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Result:
    """What the record says about a part's last run."""

    passed: bool
    commit: str
    minutes: float
    product: str = ""
    """Git's ids of the paths in ``PRODUCT``."""


def soak(*paths: str, options: Sequence[str] = (), seed: int = SEED, **environment: str) -> Part:
    """Returns the part that runs these files or folders of tests/soak."""
    command = [*PYTEST, *options, *(f"tests/soak/{path}" for path in paths)]
    return Part(command, {"KVORUM_SOAK": "1", **dict.fromkeys(SEED_VARIABLES, str(seed)), **environment})


def parts() -> dict[str, Part]:
    """Returns the parts by name, the quick ones first."""
    areas = ("replication", "sync", "migration", "snapshots", "backup", "together")
    return {
        "clone-root": Part([".ci/fresh-clone", "root"]),
        "clone-user": Part([".ci/fresh-clone", "user-without-qemu"]),
        "clone-debian-13": Part([".ci/fresh-clone", "debian-13"]),
        "ledger": soak("ledger", KVORUM_WALK_SECONDS="600"),
        "upgrades": soak("upgrade"),
        "without-lab": soak(*areas, options=[*ALL_CORES, "-m", "not machines"]),
        "power-cuts": soak("cluster_cuts", "guest_cuts"),
        "qdevice": soak("qdevice", KVORUM_QDEVICE_SHARE="0.2"),
        "crossing": soak("crossing/test_crossing_walk.py", KVORUM_WALK_SEEDS="3"),
        "crossing-lab": soak("crossing_lab", options=["-k", "three_nodes"], KVORUM_WALK_SECONDS="600"),
        "ceph": soak("ceph/test_on_ceph.py", options=["-k", "guest_s_life or disks_move or stopped_disks"]),
        "lvm-and-zfs": soak("zfs/test_ledger_kernel.py"),
    }


def check(
    all_parts: Mapping[str, Part], again: Sequence[str], commit: str, product: str, folder: Path
) -> bool:
    """Runs the parts ``again``, or else those that have not passed. Returns whether all parts have passed."""
    folder.mkdir(parents=True, exist_ok=True)
    record = folder / "record.json"
    stored = json.loads(record.read_text()) if record.exists() else {}
    results = {name: Result(**fields) for name, fields in stored.items()}
    results = {name: each for name, each in results.items() if each.product == product and name in all_parts}

    def has_passed(name: str) -> bool:
        return name in results and results[name].passed

    for name in again or [name for name in all_parts if not has_passed(name)]:
        log = folder / f"{name}.log"
        print(f"{time.strftime('%H:%M')} {name} runs; its log is {log}", flush=True)
        passed, minutes = run(all_parts[name], log)
        results[name] = Result(passed, commit, minutes, product)
        unfinished = record.with_suffix(".unfinished")
        unfinished.write_text(json.dumps({key: asdict(each) for key, each in results.items()}, indent=2))
        unfinished.replace(record)
        print(_line(name, results[name]), flush=True)
    print("", *(_line(name, results.get(name)) for name in all_parts), sep="\n")
    print(f"{'together':16} {sum(each.minutes for each in results.values()):.0f} min")
    return all(map(has_passed, all_parts))


def run(part: Part, log: Path) -> tuple[bool, float]:
    """Runs a part. Returns whether it has passed, and its minutes."""
    start = time.monotonic()
    with log.open("w") as output:
        print(*(f"{key}={value}" for key, value in part.environment.items()), *part.command, file=output)
        output.flush()
        process = subprocess.Popen(
            part.command,
            env={**os.environ, **part.environment, "PYTHONUNBUFFERED": "1"},
            cwd=REPOSITORY,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
        )
        try:
            process.wait()
        except KeyboardInterrupt:
            process.wait()  # it has got the signal too, and takes its labs down
            raise
    return process.returncode == 0, round((time.monotonic() - start) / 60, 1)


def _line(name: str, result: Result | None) -> str:
    if result is None:
        return f"{name:16} not run"
    outcome = "passed" if result.passed else "FAILED"
    return f"{name:16} {outcome} at {result.commit[:9]} in {result.minutes} min"


def git(*arguments: str) -> str:
    """Returns the output of a git command in this clone."""
    return subprocess.check_output(["git", "-C", str(REPOSITORY), *arguments], text=True).strip()


def main(names: Sequence[str]) -> int:
    """Checks the present commit. Returns the exit status."""
    if git("status", "--porcelain"):
        sys.exit("The clone has uncommitted changes, so no commit would name what is checked. Commit them.")
    commit = git("rev-parse", "HEAD")
    product = git("rev-parse", *(f"HEAD:{path}" for path in PRODUCT))
    all_parts = parts()
    if unknown := [name for name in names if name not in all_parts]:
        sys.exit(f"There is no part '{unknown[0]}'. Set PARTS to some of: {' '.join(all_parts)}")
    version = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]["version"]
    try:
        folder = REPOSITORY / "build/release-check" / version
        return 0 if check(all_parts, names, commit, product, folder) else 1
    except KeyboardInterrupt:
        sys.exit("\nStopped. The same command goes on with this part.")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
