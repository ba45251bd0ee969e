"""Measures permission checks: ``python bench/rights.py``.

user.cfg has 1,000 ACL entries for 200 users, 20 groups and 100 pools. One user's privilege is checked on each
of 2,000 guests, first with an empty cache and then with a filled one. The baseline runs the same checks for
root@pam, who may do everything.

``resources_ms`` is the time to compute /cluster/resources with 2,000 guests, without HTTP. It is measured for
root, and for a user who may see a tenth of the guests.
"""

from __future__ import annotations

import asyncio
import sys
import time
from pathlib import Path

from api import FEW_RIGHTS, NODES, populate
from figures import median, ratio, show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared"))

GUESTS = range(100, 2100)
ROUNDS = 9


def user_cfg() -> str:
    lines = ["user:root@pam:1:0:::::", *(f"user:u{n}@pve:1:0:::::" for n in range(200))]
    for n in range(20):
        lines.append(f"group:g{n}:{','.join(f'u{user}@pve' for user in range(n, 200, 20))}::")
    for n in range(100):
        lines.append(f"pool:p{n}::{','.join(str(100 + n * 20 + guest) for guest in range(20))}::")
    lines += [f"acl:1:/pool/p{n % 100}:u{n % 200}@pve:PVEVMAdmin:" for n in range(500)]
    lines += [f"acl:1:/vms/{100 + n}:@g{n % 20}:PVEVMUser:" for n in range(500)]
    return "\n".join(lines) + "\n"


async def measure() -> None:
    from memory_store import MemoryStore

    from kvorum.api.access import AccessAuthority
    from kvorum.api.declaration import Identity

    store = MemoryStore("n1")
    await store.write("user.cfg", user_cfg())

    def check_us(user: str) -> tuple[float, float]:
        """Returns the microseconds for one check with an empty cache, and for one with a filled cache."""
        authority, identity = AccessAuthority(store), Identity(user)
        authority.allowed(identity, "/", "VM.Audit")  # parses the file
        took = []
        for _ in range(2):
            began = time.perf_counter()
            for vmid in GUESTS:
                authority.allowed(identity, f"/vms/{vmid}", "VM.Audit")
            took.append((time.perf_counter() - began) / len(GUESTS) * 1e6)
        return took[0], took[1]

    users, roots = zip(*((check_us("u7@pve"), check_us("root@pam")) for _ in range(ROUNDS)), strict=True)
    ours = {"first": median([first for first, _ in users]), "again": median([again for _, again in users])}
    baseline = median([again for _, again in roots])
    show(
        "rights",
        unit="µs",
        ours=ours,
        baseline=baseline,
        ratio=ratio(ours["again"], baseline),
        goal="< 50",
        resources_ms=await resources_ms(),
    )


async def resources_ms() -> dict[str, float]:
    """Returns the milliseconds that it takes to compute /cluster/resources, for each of two users."""
    from memory_store import MemoryStore

    from kvorum.api.access import AccessAuthority
    from kvorum.api.declaration import Context, Identity, Services
    from kvorum.node.methods.index import ResourceFilter, cluster_resources
    from kvorum.node.resource_rows import ResourceRows
    from kvorum.store import Member, Membership

    nodes = [f"n{number:02}" for number in range(1, NODES + 1)]
    members = tuple(Member(name, number, "127.0.0.1", True) for number, name in enumerate(nodes, 1))
    store, services = MemoryStore("n01", Membership("bench", members, True, 1)), Services()
    await populate(store, nodes)
    services.add(ResourceRows, ResourceRows(store))
    authority, took = AccessAuthority(store), dict[str, list[float]]()
    for _ in range(ROUNDS * 5):  # alternate, so that both see the same machine load
        for user in (FEW_RIGHTS, "root@pam"):
            context = Context(store, services, Identity(user), authority)
            began = time.perf_counter()
            await cluster_resources(context, ResourceFilter())
            took.setdefault(user, []).append((time.perf_counter() - began) * 1000)
    return {user: median(values) for user, values in took.items()}


if __name__ == "__main__":
    asyncio.run(measure())
