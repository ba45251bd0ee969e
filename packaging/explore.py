"""Looks for new faults (``make explore``): ``python explore.py MINUTES``.

Runs the soak's areas with new seeds, those first that have waited longest, and begins none after the given
time. tests/soak/last-passes.json records each area's last pass; commit that file.
"""

from __future__ import annotations

import datetime
import json
import random
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from release_check import REPOSITORY, Part, git, run, soak

SOAK = REPOSITORY / "tests/soak"
RECORD = SOAK / "last-passes.json"


def areas() -> list[str]:
    """Returns the names of the soak's areas."""
    return sorted({path.parent.name for path in SOAK.glob("*/test_*.py")})


def explore(
    parts: Mapping[str, Part], commit: str, record: Path, logs: Path, has_time: Callable[[], bool]
) -> list[str]:
    """Runs parts while there is time, records their passes, and returns the names of those that failed."""
    logs.mkdir(parents=True, exist_ok=True)
    passes = {name: each for name, each in json.loads(record.read_text()).items() if name in parts}
    failed = []
    for name in sorted(parts, key=lambda name: passes.get(name, {}).get("time", "")):
        if not has_time():
            break
        log = logs / f"{name}.log"
        print(f"{time.strftime('%H:%M')} {name} runs; its log is {log}", flush=True)
        has_passed, minutes = run(parts[name], log)
        print(f"{name} {'has passed' if has_passed else 'has FAILED'} in {minutes} min", flush=True)
        if not has_passed:
            failed.append(name)
            continue
        now = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
        passes[name] = {"time": now, "commit": commit, "minutes": minutes}
        record.write_text(json.dumps(passes, indent=2, sort_keys=True) + "\n")
    return failed


def main(arguments: Sequence[str]) -> int:
    """Explores for the given number of minutes. Returns the exit status."""
    if len(arguments) != 1 or not arguments[0].isdecimal():
        sys.exit("Give the time in whole minutes, such as: make explore MINUTES=120")
    end = time.monotonic() + 60 * int(arguments[0])
    parts = {area: soak(area, seed=random.randrange(10**6)) for area in areas()}
    commit, logs = git("rev-parse", "--short=9", "HEAD"), REPOSITORY / "build/explore"
    try:
        failed = explore(parts, commit, RECORD, logs, lambda: time.monotonic() < end)
    except KeyboardInterrupt:
        sys.exit("\nStopped. The same command goes on with this area.")
    if failed:
        print(f"These areas have failed: {', '.join(failed)}. Each log begins with its seeds and command.")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
