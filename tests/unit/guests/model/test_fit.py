"""Tests the one answer to "can this VM run on that node, and what would be lost?"."""

from __future__ import annotations

from dataclasses import replace

import pytest

from kvorum.core.findings import Finding
from kvorum.guests.model.fit import Node, Offer, ReplicaDisk, Run, Verdict, Way
from kvorum.guests.model.processor import Processor
from kvorum.guests.model.snapshot_tree import point_note
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.placement import offers
from kvorum.guests.placement.guest import Guest
from kvorum.guests.placement.rules import judge
from kvorum.storage.kinds.registry import entry_of
from kvorum.store import VALUE_BYTES

STORAGES = {
    "local": entry_of("dir", "local", {}),
    "nas": entry_of("dir", "nas", {"shared": "1"}),
    "rack": entry_of("dir", "rack", {"shared": "1", "nodes": "n1"}),
}
V2 = frozenset({"cx16", "lahf-lm", "popcnt", "pni", "sse4.1", "sse4.2", "ssse3", "aes"})
FILES = frozenset({"iso/", "snippets/", "iso/there.iso", "snippets/there"})
OFFER = Offer("kvm", "", Processor(V2), frozenset({"vmbr0"}), {"local": FILES})
COPY = "local:100/vm-100-replica-0.qcow2"
KNOWN = Node("n2", OFFER, {"scsi0": ReplicaDisk(COPY)}, machine_types=["pc"], has_spice=True)
DISK, SECOND = "local:100/vm-100-disk-0.qcow2", "local:100/vm-100-disk-1.qcow2"
LOCAL, SHARED = f"scsi0: {DISK},size=1G\n", "scsi0: nas:100/vm-100-disk-0.qcow2,size=1G\n"
CLOUD = "ide0: local:100/vm-100-cloudinit.qcow2,media=cdrom\n"
NIC = "net0: virtio=BC:24:11:00:00:01,bridge="

# Each outcome is a list of codes: an obstacle has "!", a loss "-", a warning "~" and an unknown fact "?".
TABLE = {
    "shared disk": (SHARED, "", "", ""),
    "replicated disk": (LOCAL, "", "", ""),
    "new disk": (f"{LOCAL}scsi1: {SECOND}\n", "", "", "!replica -replica"),
    "excluded disk": (f"{LOCAL}scsi1: {SECOND},replicate=0\n", "", "", "!not-replicated -not-replicated"),
    "pending disk": (f"{LOCAL}[PENDING]\nide1: {SECOND}\n", "", "", "-pending"),
    "pending disk beside shared ones": (f"{SHARED}[PENDING]\nide1: {SECOND}\n", "", "", "-pending"),
    "unused disk": (f"{LOCAL}unused0: {SECOND}\n", "", "", "-unused"),
    "foreign disk": (f"{SHARED}unused0: local:7/vm-7-disk-0.raw\n", "!foreign-volume", "!foreign-volume", ""),
    "missing storage": ("scsi0: rack:100/vm-100-disk-0.raw\n", "!storage", "!storage", "!storage"),
    "unused on it": (f"{SHARED}unused0: rack:100/vm-100-disk-0.raw\n", "!storage", "!storage", ""),
    "missing CD": (f"{LOCAL}ide2: local:iso/gone.iso,media=cdrom\n", "!cd", "!cd", "-cd"),
    "pending CD": (f"{LOCAL}[PENDING]\nide2: local:iso/gone.iso,media=cdrom\n", "!cd", "!cd", "-cd"),
    "missing CD, nothing to copy": (f"{SHARED}ide2: local:iso/gone.iso,media=cdrom\n", "!cd", "~cd", "-cd"),
    "copied CD": (f"{SHARED}ide2: local:iso/there.iso,media=cdrom\n", "", "", ""),
    "shared CD": (f"{SHARED}ide2: nas:iso/any.iso,media=cdrom\n", "", "", ""),
    "missing hook": ("hookscript: local:snippets/gone\n", "~snippet", "~snippet", "!snippet"),
    "copied hook": ("hookscript: local:snippets/there\n", "", "", ""),
    "cloud-init": (f"{CLOUD}cicustom: user=local:snippets/gone\n", "!snippet", "!snippet", "!snippet"),
    "snippet without a drive": ("cicustom: user=local:snippets/gone\n", "", "", ""),
    "bridge": (f"{NIC}vmbr0\n", "", "", ""),
    "missing bridge": (f"{LOCAL}{NIC}vmbr9\n", "!bridge", "!bridge", "!bridge"),
    "missing bridge, nothing to copy": (f"{SHARED}{NIC}vmbr9\n", "!bridge", "~bridge", "!bridge"),
    "pending bridge": (f"{NIC}vmbr0\n[PENDING]\n{NIC}vmbr9\n", "~bridge", "~bridge", "!bridge"),
    "bridge that goes": (f"{LOCAL}{NIC}vmbr9\n[PENDING]\ndelete: net0\n", "!bridge", "!bridge", ""),
    "USB": ("usb0: host=1234:5678\n", "!device", "?device", "?device"),
    "serial port": ("serial0: /dev/ttyS0\nserial1: socket\n", "!device", "?device", "?device"),
    "path": ("scsi0: /dev/sdb\n", "?path", "?path", "?path"),
    "newer level": ("cpu: x86-64-v3\n", "~processor", "~processor", "!processor"),
    "emulated level": ("cpu: x86-64-v3\nkvm: 0\n", "", "", ""),
    "named model": ("cpu: EPYC\n", "?processor", "?processor", "?processor"),
    "local snapshot": (f"{LOCAL}[a]\n{LOCAL}", "", "", "-snapshot"),
    "shared snapshot": (f"{SHARED}[a]\n{SHARED}", "", "", ""),
    "hibernated": (f"{LOCAL}vmstate: local:100/vm-100-state-a.raw\n", "", "", "-saved-memory"),
    "only memory local": (f"{SHARED}vmstate: local:100/vm-100-state-a.raw\n", "", "", "!saved-memory"),
}


def verdict(text: str, way: Way, node: Node = KNOWN) -> Verdict:
    config = VmConfig.parse(100, text)
    assert not config.faults
    return judge(Guest(config, "n1", STORAGES, Run("tcg", machine="pc")), node, way)


def findings(result: Verdict) -> list[tuple[str, Finding]]:
    kinds = {"!": result.obstacles, "-": result.lost, "~": result.warnings, "?": result.unknown}
    return [(mark, found) for mark, each in kinds.items() for found in each]


@pytest.mark.parametrize("case", TABLE)
def test_each_need_has_its_outcome_on_each_way(case: str) -> None:
    text, *expected = TABLE[case]
    results = [findings(verdict(text, way)) for way in (Way.LIVE, Way.OFFLINE, Way.FAILOVER)]
    assert [" ".join(f"{mark}{found.code}" for mark, found in each) for each in results] == expected
    assert all(found.message and found.remedy for each in results for _, found in each)


@pytest.mark.parametrize("way", Way)
@pytest.mark.parametrize(
    "case", ["missing CD", "missing hook", "cloud-init", "missing bridge", "pending bridge", "newer level"]
)
def test_an_unknown_fact_is_neither_an_obstacle_nor_an_ok(case: str, way: Way) -> None:
    result = verdict(TABLE[case][0], way, replace(KNOWN, offer=Offer()))
    assert not result.obstacles and (result.unknown or result.lost)


def test_a_failover_keeps_pending_options_and_drops_pending_disks() -> None:
    text = f"{LOCAL}[PENDING]\nide1: {SECOND}\nmemory: 64\nscsi0: {DISK},cache=none,size=1G\n"
    booted = verdict(text, Way.FAILOVER).config.applied()
    assert {key: str(disk) for key, disk in booted.disks.items()} == {"scsi0": f"{COPY},cache=none,size=1G"}
    assert booted.memory_mib == 64 and not booted.unused


def test_a_failover_tells_a_lost_earlier_replica_from_a_lost_snapshot() -> None:
    name = f"replica-{'a' * 16}"
    text = f"{LOCAL}[mine]\n{LOCAL}[{name}]\n#{point_note('100-0', expires=True)}\n{LOCAL}"
    lost = {found.value: found for found in verdict(text, Way.FAILOVER).lost}
    assert (lost["mine"].code, lost[name].code) == ("snapshot", "earlier-replica")
    assert lost[name].message.startswith(f"the earlier replica '{name}'")


def test_a_replica_volume_may_have_the_name_of_another_disk() -> None:
    node = replace(KNOWN, replica={"scsi0": ReplicaDisk(SECOND), "scsi1": ReplicaDisk(DISK)})
    disks = verdict(f"{LOCAL}scsi1: {SECOND}\n", Way.FAILOVER, node).config.disks
    assert (disks["scsi0"].file, disks["scsi1"].file) == (SECOND, DISK)


def test_a_long_list_of_files_becomes_unknown_and_the_other_facts_stay() -> None:
    many = frozenset(f"iso/{number * 0x9E3779B97F4A7C15 % 2**64:x}" for number in range(VALUE_BYTES // 4))
    large = Offer("kvm", bridges=frozenset({"vmbr0"}), files={"local": many})
    published = {"n1": offers.encode(OFFER), "n2": offers.encode(large), "n3": b"later"}
    assert offers.decode(published) == {"n1": OFFER, "n2": Offer("kvm", bridges=frozenset({"vmbr0"}))}
