"""Three nodes in a store, with their offers and one VM under HA."""

from __future__ import annotations

import time
from collections.abc import Mapping
from pathlib import Path

from memory_store import MemoryStore

from kvorum.guests.model.fit import Offer
from kvorum.guests.model.processor import Processor
from kvorum.guests.model.registry import config_path
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.placement import offers
from kvorum.ha.daemons.crm import Crm
from kvorum.ha.manager.crm import Transaction
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.round import Decisions, Facts
from kvorum.ha.manager.sentences import sentence
from kvorum.ha.model import ManagerStatus, Mode, Node, NodeState, State, Status
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.settings import changes
from kvorum.ha.status.reports import LRM, LrmReport, encode
from kvorum.replication.records import announcement, contents
from kvorum.replication.records.contents import Announced
from kvorum.store import MakeDirectory, Member, Membership

NODES, SID = ("n1", "n2", "n3"), "vm:100"
STORAGES = "dir: local\n\tpath /a\n\ndir: nas\n\tpath /b\n\tshared 1\n"
V2 = frozenset({"cx16", "lahf-lm", "popcnt", "pni", "sse4.1", "sse4.2", "ssse3", "aes"})
V3 = V2 | {"avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "abm", "movbe", "xsave"}
SHARED, LOCAL = "scsi0: nas:100/vm-100-disk-0.raw\n", "scsi0: local:100/vm-100-disk-0.raw\n"
NIC, CD = "net0: virtio=BC:24:11:00:00:01,bridge=vmbr1\n", "ide2: local:iso/a.iso,media=cdrom\n"
HOOK, NEW_CPU = "hookscript: local:snippets/hook\n", "cpu: x86-64-v3\n"
NEW_DISK = "ide1: local:100/vm-100-disk-1.raw\n"


def offer(*lacks: str) -> Offer:
    """Returns the offer of a node that has everything, except what the settings in ``lacks`` need."""
    names = {"iso/", "snippets/"} | {
        n for s, n in ((CD, "iso/a.iso"), (HOOK, "snippets/hook")) if s not in lacks
    }
    bridges = frozenset(() if NIC in lacks else {"vmbr1"})
    return Offer("kvm", "", Processor(V2 if NEW_CPU in lacks else V3), bridges, {"local": frozenset(names)})


class Cluster(MemoryStore):
    """Three nodes, with VM 100 under HA on n1."""

    def __init__(self) -> None:
        members = tuple(Member(name, id, f"192.0.2.{id}", True, 1) for id, name in enumerate(NODES, 1))
        super().__init__("n2", Membership("home", members, True, 1))
        self.values: dict[str, dict[str, bytes]] = {}
        self.crm, self.log = Crm(self, Path("unused"), on_event=lambda event: None), ""

    def published(self, key: str) -> Mapping[str, bytes]:
        return self.values.get(key, {})

    async def set_up(self, text: str, offered: Mapping[str, Offer], replicas: tuple[str, ...] = ()) -> None:
        await self.transact([MakeDirectory(f"nodes/{node}/qemu-server") for node in ("n2", "n3")])
        await self.write(config_path("n1", 100), text)
        await self.write("storage.cfg", STORAGES)
        await self.write("ha/resources.cfg", "vm: 100\n")
        jobs = (f"local: 100-{number}\n\ttarget {node}\n\n" for number, node in enumerate(replicas))
        await self.write("replication.cfg", "".join(jobs))
        self.values[LRM] = dict.fromkeys(NODES, encode(LrmReport("active", Mode.ACTIVE, 1)))
        self.values[offers.KEY] = {node: offers.encode(each) for node, each in offered.items()}
        disks = {"scsi0": "local:100/vm-100-disk-0.raw"}
        identity = contents.identity(VmConfig.parse(100, text))
        copy = Announced(job="100-0", vmid=100, guest=identity, at=time.time(), disks=disks)
        self.values[announcement.KEY] = dict.fromkeys(replicas, announcement.encode([copy]))

    def outlook(self) -> str | None:
        return next(each for each in Prospects(self).outlooks() if each.node == "n1").moves.get(SID)

    async def lose_n1(self) -> Decisions:
        record = ManagerStatus({SID: Status(State.FENCE, "n1", seen=True)}, {"n1": NodeState.FENCE})
        nodes = {name: Node(name) for name in NODES} | {"n1": Node("n1", False, silent=True, fenced=True)}
        rules = changes.read(self).constraints(tuple(NODES))
        decisions = decide(record, Facts(nodes, self.crm._facts.resources(), rules))
        transaction = Transaction(decisions.status, owner_versions={SID: 1})
        operations, expect, events = self.crm._operations(transaction, decisions, None)
        await self.transact(operations, expect)
        self.log = "\n".join(map(sentence, events))
        return decisions

    def booted_on(self, node: str) -> VmConfig:
        file = self.read(config_path(node, 100))
        assert file is not None
        return VmConfig.parse(100, file.text).applied()
