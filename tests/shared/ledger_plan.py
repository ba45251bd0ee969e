"""Plans the steps of the ledger's walk (``ledger_walk.py``) from a seed, or from a script. Does no I/O.

Each seed leaves out a share of the operations. Operations that undo each other's work then don't always meet,
so the walk reaches deeper states. This is known as swarm testing.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from crossing_plan import Guest, Step

MAIN, PARTNER, CLONE = 781, 782, 783
"""The ids of the guests. The last one exists only as a clone."""
ALWAYS = {"replicate": 14, "fail-over": 9, "migrate": 7, "delete-copy": 3, "power": 2}
OPERATIONS = {
    **ALWAYS, "clone": 2, "make-template": 1, "destroy": 1, "update-image": 2, "add-disk": 3, "detach": 4,
    "attach": 3, "delete-disk": 2, "move-disk": 3, "give-disk": 4, "resize": 2, "rescan": 2, "free": 3,
    "clean-up": 2, "snapshot": 4, "delete-snapshot": 3, "keep-point": 2, "roll-back": 3, "back-up": 6,
    "prune-backups": 1, "restore": 3, "add-job": 2, "change-job": 2, "delete-job": 2, "verify": 1,
    "roll-back-to-point": 3, "recover": 4, "go-back": 6, "snapshot-job": 2, "ha-move": 1,
    "ha-fail-over": 2, "replace-storage": 1, "read-only": 2, "pin": 1, "test-backup": 2, "delete-backup": 1,
    "delete-backup-job": 1, "damage": 1, "repair": 1, "undamage": 2, "pass-time": 6, "set-clock": 2,
    "set-zone": 1, "switch-off": 3, "rescue": 2, "exclude": 2,
}  # fmt: skip
"""The weight of each operation. A script can also name the other methods of ``Operations``."""


def guests(*, are_containers: bool) -> list[Guest]:
    """Returns the walk's guests. Most steps concern one of them, so that its history grows long."""
    weights = {MAIN: 8, PARTNER: 1, CLONE: 1}
    return [Guest(vmid, 0, "local", (), weight=w, is_container=are_containers) for vmid, w in weights.items()]


class Aimed(NamedTuple):
    """One step of a script."""

    step: Step
    aims: dict[str, str]
    label: str
    may_be_refused: bool


def script(text: str, guests: Sequence[Guest]) -> list[Aimed]:
    """Returns the steps of a text such as ``create; first: snapshot; write; go-back? state=first keep=0``.

    A label names the states that its step makes. Only a step with ``?`` may be refused. ``guest=782`` takes
    another guest than the first.
    """
    found = []
    for line in filter(str.strip, text.replace("\n", ";").split(";")):
        label, _, rest = line.strip().rpartition(": ")
        name, *words = rest.split()
        aims = dict(word.split("=", 1) for word in words)
        [guest] = [each for each in guests if each.vmid == int(aims.get("guest", MAIN))]
        aims.pop("guest", None)
        found.append(Aimed(Step(name.rstrip("?"), guest, 0), aims, label, name.endswith("?")))
    return found


def steps(seed: int, guests: list[Guest]) -> Iterator[Step]:
    """Yields steps without end."""
    rng = random.Random(f"ledger {seed}")
    share = rng.choice((0.3, 0.5, 1.0))
    weights = {name: weight for name, weight in OPERATIONS.items() if rng.random() < share or name in ALWAYS}
    while True:
        [name], [guest] = (
            rng.choices([*weights], [*weights.values()]),
            rng.choices(guests, [g.weight for g in guests]),
        )
        yield Step(name, guest, rng.randrange(1 << 30))
