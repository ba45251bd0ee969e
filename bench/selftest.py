"""Times ``pvecm selftest`` on three lab nodes, each with a local and a shared storage."""

from __future__ import annotations

import json
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

from lab_cluster import NODES, form, roots_of
from lab_selftest import Site

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

GOAL_S = 300


def measure(site: Site) -> dict[str, object]:
    """Returns the seconds of the first self-test after the daemons' start, and the count of each result."""
    begun = time.monotonic()
    site.cluster.run(site.nodes[0], "pvecm", "selftest", timeout_s=3 * GOAL_S)
    seconds, rows = round(time.monotonic() - begun, 1), site.rows()
    results = Counter(row["result"] for row in rows)
    return {"seconds": seconds, "goal_s": GOAL_S, **results, "faults_besides_kvm": sorted(rows.faults())}


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="kvorum-bench-", dir="/var/tmp") as directory:
        lab = Lab(Path(directory))
        try:
            lab.up(Plan(3), roots_of(Plan(3)), page_port=None)
            print(json.dumps(measure(Site(form(lab), NODES))))
        finally:
            lab.down()


if __name__ == "__main__":
    main()
