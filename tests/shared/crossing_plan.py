"""Plans the rounds of a crossing walk (``crossing_walk.py``) from a seed. Does no I/O.

A plan doesn't depend on what happens in the cluster. So a seed repeats the choices, but not the timing.
"""

from __future__ import annotations

import random
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Guest:
    """One guest of the walk. Nodes are given as indexes, and -1 is the last node."""

    vmid: int
    node: int
    storage: str
    formats: tuple[str, ...]
    """The format of each disk that the guest writes to."""
    targets: tuple[int, ...] = ()
    """The target of each replication job."""
    points: int = 1
    managed: bool = True
    is_sync: bool = False
    """Whether its job is synchronous. HA may then lose none of its writes."""
    weight: int = 3
    """How often an operation chooses it."""
    is_container: bool = False

    @property
    def keys(self) -> list[str]:
        """The keys of the disks that the guest writes to."""
        return [*(("rootfs", "mp0") if self.is_container else ("virtio0", "virtio1"))[: len(self.formats)]]

    @property
    def sid(self) -> str:
        """The id of its HA resource."""
        return f"{'ct' if self.is_container else 'vm'}:{self.vmid}"

    @property
    def type(self) -> str:
        """The name of its type in the API's paths."""
        return "lxc" if self.is_container else "qemu"


HOMEBOUND = Guest(771, 0, "local", ("qcow2",), targets=(1, -1))
"""A rule makes this guest prefer its first node."""
UNMANAGED = Guest(774, -1, "local", ("qcow2",), targets=(0,), managed=False, weight=2)
GUESTS = (
    HOMEBOUND,
    Guest(772, 1, "local", ("raw", "qcow2"), targets=(0,), points=2),
    Guest(773, -1, "shared", ("qcow2",), weight=1),
    UNMANAGED,
)
SYNCHRONOUS = Guest(775, 0, "local", ("qcow2", "raw"), targets=(1,), is_sync=True, weight=4)
"""This guest joins the long walks. It needs QEMU 10."""
SHARED_CONTAINER = Guest(777, 0, "shared", ("raw",), is_container=True)
CONTAINERS = (Guest(776, 1, "local", ("qcow2", "qcow2"), (0,), weight=5, is_container=True), SHARED_CONTAINER)
"""These guests join the long walks on the lab."""

OPERATIONS = {
    "migrate": 5, "relocate": 2, "stop": 3, "restart": 2, "snapshot": 3, "backup": 3, "restore": 1,
    "restore-over": 2, "resize": 1, "move-disk": 2, "extra-disk": 3, "replicate": 2, "disable-job": 2,
    "replace-job": 2, "maintenance": 3, "policy": 1,
}  # fmt: skip
"""The weight of each operation."""
FAULTS = {
    "cut": 6, "two-cuts": 1, "partition": 3, "daemon": 2, "full": 2, "poweroff": 3, "reboot": 2,
    "shutdown-all": 2, "freeze": 3, "outage": 4,
}  # fmt: skip
"""The weight of each fault."""
INCIDENTS = ("move-config", "damage", "dying-disk", "system-disk", "keep-replica", "cuts-in-turn", "adopt")
"""What may happen to a replicated guest between two rounds."""
_ONLY_REPLICATED = ("replicate", "disable-job", "replace-job")


@dataclass(frozen=True, slots=True)
class Step:
    """An operation on a guest, or a fault on the guest's node."""

    name: str
    guest: Guest
    dice: int
    """A random number for the step's own choices."""

    def __str__(self) -> str:
        return f"{self.name} {self.guest.vmid}"


@dataclass(frozen=True, slots=True)
class Round:
    """Operations that run at the same time, and perhaps a fault."""

    operations: tuple[Step, ...]
    fault: Step | None
    interrupt: float | None
    """How far into the operations the fault comes, from -1 (before them) to 1. With ``None``, it comes once
    the cluster is at rest again."""


def label(vmid: int) -> str:
    """Returns a guest's name in messages."""
    return f"CT {vmid}" if any(guest.vmid == vmid for guest in CONTAINERS) else f"VM {vmid}"


def rounds(seed: int, faults: Collection[str], guests: Sequence[Guest] = GUESTS) -> Iterator[Round]:
    """Yields rounds without end. They use only the given kinds of faults."""
    rng = random.Random(seed)

    def step(weights: dict[str, int], guest: Guest) -> Step:
        return Step(rng.choices(list(weights), list(weights.values()))[0], guest, rng.randrange(1 << 30))

    while True:
        operations: list[Step] = []
        for guest in rng.choices(guests, [guest.weight for guest in guests], k=rng.randint(1, 3)):
            new = step({name: w for name, w in OPERATIONS.items() if _applies(name, guest)}, guest)
            if not any(_exclude_each_other(new, other) for other in operations):
                operations.append(new)
        favourites = [guest for guest in guests if guest.is_sync] * 3
        victim = rng.choice([*(operation.guest for operation in operations * 2), *guests, *favourites])
        fault = step({name: weight for name, weight in FAULTS.items() if name in faults}, victim)
        interrupt = rng.choice((*[None] * 5, *[rng.random() ** 2] * 3, -rng.random()))
        if fault.name in ("two-cuts", "full"):
            interrupt = None if fault.name == "two-cuts" else rng.uniform(-1, 0.3)
        yield Round(tuple(operations), fault if rng.random() < 0.85 else None, interrupt)


def incidents(seed: int, names: Collection[str], guests: Sequence[Guest] = GUESTS) -> Iterator[Step]:
    """Yields incidents without end, unless there are no ``names``. All come once before any comes again."""
    rng = random.Random(f"incidents {seed}")
    while names:
        for name in rng.sample(sorted(names), len(names)):
            victims = [g for g in guests if g.targets and not (name == "dying-disk" and g.is_container)]
            yield Step(name, rng.choice(victims), rng.randrange(1 << 30))


def _applies(operation: str, guest: Guest) -> bool:
    if operation in _ONLY_REPLICATED:
        return bool(guest.targets)
    return guest.managed or operation != "relocate"


def _exclude_each_other(one: Step, other: Step) -> bool:
    if "restore-over" in (one.name, other.name) and one.guest == other.guest:
        return True  # a start between its backup and its restore would lose writes by right
    return one.name == other.name and one.name in ("restore", "maintenance")
