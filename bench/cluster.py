"""Measures how fast a cluster forms, applies an edit, and detects a dead node. Needs root.

    python bench/cluster.py [ROUNDS]

``forming.py`` measures how fast a cluster forms, in its own lab. The other measurements are:

- ``edit_in_force_s``: the time from starting an editor that changes /etc/pve/corosync.conf until every
  Corosync runs the new version.
- ``node_death_seen_s``: the time from killing a node's Corosync until all survivors have the new membership.
  It is measured with our totem settings. The baseline uses Debian's defaults (token 3000,
  token_coefficient 650).
- ``node_death_seen_qdevice_s`` and ``written_after_death_qdevice_s``: the time from a power cut until the
  survivor has the new membership, and until it can write. These use a lab of two nodes and a QDevice
  (``qdevice_death.py``).

The first two use three real corosync processes in network namespaces. For the edit, each of these nodes also
runs our store, mounts /etc/pve, and applies changes of corosync.conf (``tests/shared/lab/followed_ring.py``).
"""

from __future__ import annotations

import re
import select
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from figures import median, ratio, show
from forming import forming

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

from corosync_ring import Ring, corosync_ring, unavailable
from followed_ring import followed_ring
from qdevice_death import deaths as deaths_with_qdevice

from kvorum.store.corosync import Quorum

ROUNDS = 5
NODES = (1, 2, 3)
GOALS_S = {"votes": 2.0, "death": 3.0, "death_qdevice": 6.0}
DEBIAN = {"token": "3000", "token_coefficient": "650"}


def edits(rounds: int) -> list[float]:
    """Returns the seconds from each edit until all nodes run the new version."""
    took = []
    with tempfile.TemporaryDirectory() as directory, followed_ring(Path(directory), len(NODES)) as ring:
        for round_ in range(rounds):
            started = time.monotonic()
            result = ring.edit(1, "n1", 2 - round_ % 2)
            if result.returncode:
                raise SystemExit(f"the edit was refused: {result.stderr}")
            ring.wait_for_version(NODES, round_ + 2)
            took.append(time.monotonic() - started)
            time.sleep(1.0)  # the next edit is checked against the versions that the nodes publish
    return took


def deaths(rounds: int, totem: dict[str, str]) -> list[float]:
    """Returns the seconds from each death of a node until all survivors have the new membership."""
    with corosync_ring(len(NODES), start=False) as ring:
        for node in ring.nodes.values():
            path = node.directory / "etc" / "corosync.conf"
            text = path.read_text()
            for key, value in totem.items():
                text = re.sub(rf"(\b{key}: )\d+", rf"\g<1>{value}", text)
            path.write_text(text)
        for number in NODES:
            ring.start(number)
        for number in NODES:
            ring.wait_members(number, NODES)
        return [_death(ring) for _ in range(rounds)]


def _death(ring: Ring) -> float:
    survivors = NODES[:2]
    members: dict[int, tuple[int, ...]] = {}
    with ExitStack() as stack:
        trackers = {}
        for number in survivors:
            with ring.inside(number):
                quorum = stack.enter_context(
                    Quorum(on_quorum_change=lambda _q, _ring, nodes, n=number: members.update({n: nodes}))  # type: ignore[misc]
                )
            quorum.track()
            trackers[quorum.fileno] = quorum
        started = time.monotonic()
        ring.kill(NODES[-1])
        while any(NODES[-1] in members.get(number, NODES) for number in survivors):
            for ready in select.select(list(trackers), [], [], 30)[0]:
                trackers[ready].dispatch()
        took = time.monotonic() - started
    ring.start(NODES[-1])
    for number in NODES:
        ring.wait_members(number, NODES)
    return took


def main() -> None:
    """Run the measurements, and print the figures as one JSON object."""
    if reason := unavailable():
        raise SystemExit(reason)
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else ROUNDS
    edit_times, ours, debian = edits(rounds), deaths(rounds, {}), deaths(rounds, DEBIAN)
    seen, written = deaths_with_qdevice(rounds)
    show(
        "cluster",
        rounds=rounds,
        edit_in_force_s={"median": median(edit_times), "max": round(max(edit_times), 3)},
        node_death_seen_s={"median": median(ours), "max": round(max(ours), 3)},
        node_death_seen_debian_s={"median": median(debian), "max": round(max(debian), 3)},
        node_death_seen_qdevice_s={"median": median(seen), "max": round(max(seen), 3)},
        written_after_death_qdevice_s={"median": median(written), "max": round(max(written), 3)},
        death_ratio=ratio(median(ours), median(debian)),
        goals_s=GOALS_S,
        **forming(),
    )


if __name__ == "__main__":
    main()
