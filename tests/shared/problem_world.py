"""A store whose nodes report problems, for the tests of the list of problems."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec
from memory_store import MemoryStore

import kvorum
from kvorum.api.access import AccessAuthority
from kvorum.api.declaration import Context, Identity, Services
from kvorum.api.declaration.encode import plain
from kvorum.core.features import NODE_RECORD_KEY, Advertised, own_advertised
from kvorum.core.problems import Problem
from kvorum.monitoring.problems import report
from kvorum.monitoring.problems.methods import ProblemFilter, list_problems
from kvorum.store import Member, Membership

USERS = """user:anna@pve:1:0::::::
user:nina@pve:1:0::::::
user:nobody@pve:1:0::::::
token:anna@pve!narrow:0:1::
token:anna@pve!full:0:0::
pool:shop::300::
acl:1:/vms/100:anna@pve,anna@pve!narrow:PVEAuditor:
acl:1:/vms/200:anna@pve!narrow:PVEAuditor:
acl:1:/pool/shop:anna@pve:PVEAuditor:
acl:1:/storage/nas:anna@pve:PVEAuditor:
acl:1:/nodes/n2:nina@pve:PVEAuditor:
"""
ROOT, ANNA = Identity("root@pam"), Identity("anna@pve")


class Cluster(MemoryStore):
    """The store of n1 in a cluster whose nodes are all online and report no problems."""

    def __init__(self, size: int = 3) -> None:
        super().__init__("n1")
        self.all = [f"n{number}" for number in range(1, size + 1)]
        self.values: dict[str, dict[str, bytes]] = {}
        self.lose()
        for node in self.all:
            self.runs(node, own_advertised(kvorum.__version__))
            self.reports(node)

    def published(self, key: str) -> Mapping[str, bytes]:
        return self.values.setdefault(key, {})

    def put(self, key: str, node: str, value: bytes) -> None:
        self.values.setdefault(key, {})[node] = value

    def lose(self, *offline: str, reason: str = "") -> None:
        members = tuple(Member(name, i, "", name not in offline) for i, name in enumerate(self.all, 1))
        self.set_membership(Membership("lab", members, not reason, 1, reason))

    def runs(self, node: str, version: Advertised) -> None:
        self.put(NODE_RECORD_KEY, node, msgspec.msgpack.encode(version._asdict()))

    def reports(self, node: str, *problems: Problem) -> None:
        self.put(report.KEY, node, report.encode(node, problems))


async def rows(store: MemoryStore, who: Identity = ROOT, node: str | None = None) -> Any:
    context = Context(store, Services(), who, AccessAuthority(store))
    return plain(await list_problems(context, ProblemFilter(node=node)))


async def with_guests() -> Cluster:
    """Returns a cluster with users, two storages, and one guest on each node."""
    store = Cluster()
    await store.write("user.cfg", USERS)
    await store.write("storage.cfg", "dir: nas\n\tpath /nas\n\tnodes n1,n3\n\ndir: other\n\tpath /other\n")
    for node, vmid in (("n1", 100), ("n2", 200), ("n3", 300)):
        await store.write(f"nodes/{node}/qemu-server/{vmid}.conf", "memory: 64\n")
    return store
